// Increments actors all the time, notes the outcome of each call, and compares that with what the actors have kept.
import { assert, sleep, unique, until } from "./checks.mjs";

/** The only error after which a call may have had an effect. */
export const UNKNOWN = "504 guard.request_timeout";
/** The gateway was killed during the call. */
const NO_RESPONSE = "no response";
const CALLERS_OF_AN_ACTOR = 2;
/** Between two calls of a caller. It leaves processor time for other suites. */
const PAUSE_MS = 40;

export class Ledger {
	/** Each has `key`, `id` and `outcome`, and after an answer `position`, `pid` and `start`. */
	calls = [];
	#callers = [];
	#isStopped = false;

	constructor(cluster, actors = 4) {
		this.cluster = cluster;
		this.keys = Array.from({ length: actors }, () => unique());
	}

	/** Makes one increment, through the next gateway. */
	async add(key, action = "add", ...more) {
		const { gateways } = this.cluster;
		const call = { key, id: String(this.calls.length) };
		const gateway = gateways[this.calls.push(call) % gateways.length];
		const { outcome, text, body } = await gateway.attempt("ledger", key, action, call.id, ...more).catch(async (error) => {
			// The connections of a process close a moment before it has ended.
			await sleep(500);
			return { outcome: this.cluster.gateways.includes(gateway) ? `${error.cause ?? error}` : NO_RESPONSE };
		});
		return Object.assign(call, { outcome, text }, body?.output);
	}

	/** Starts the load, and returns when all actors have answered. */
	async start() {
		const caller = async (key) => {
			while (!this.#isStopped) {
				await this.add(key);
				await sleep(PAUSE_MS * 2 * Math.random());
			}
		};
		this.#callers = this.keys.flatMap((key) => Array.from({ length: CALLERS_OF_AN_ACTOR }, () => caller(key)));
		await this.progress();
	}

	/** Waits until each actor has answered three new calls that are `wanted`. */
	async progress(what = "answers of all actors", wanted = () => true) {
		const from = this.calls.length;
		const answers = (key) => this.calls.slice(from).filter((call) => call.key === key && call.outcome === "ok" && wanted(call));
		await until(what, () => this.keys.every((key) => answers(key).length >= 3), 20).catch((error) => {
			const last = this.calls.findLast(({ outcome }) => outcome && outcome !== "ok");
			throw new Error(`${error.message}; ${this.#summary()}; last error: ${last?.text}`);
		});
	}

	/** Makes no more calls. The promise is for those in flight. */
	stop() {
		this.#isStopped = true;
		return Promise.all(this.#callers);
	}

	/** Ends the load, and checks that nothing is lost or doubled. `allowed` are the errors that calls may have had. Returns a summary. */
	async verify(allowed = []) {
		await this.stop();
		for (const key of this.keys) {
			const state = await until("the state of an actor", () => this.cluster.gateway.call("ledger", key, "read"));
			const entries = state.entries.split(" ").slice(0, -1);
			const calls = new Map(this.calls.filter((call) => call.key === key).map((call) => [call.id, call]));
			assert.equal(state.count, entries.length, "the count");
			assert.equal(entries.filter((id, index) => entries.indexOf(id) !== index), [], "doubled increments");
			const lost = [...calls.values()].filter(({ outcome, position, id }) => outcome === "ok" && entries[position - 1] !== id);
			assert.equal(lost.map(({ id }) => id), [], "answered increments that are lost");
			const refused = entries.filter((id) => !["ok", UNKNOWN, NO_RESPONSE].includes(calls.get(id)?.outcome));
			assert.equal(refused.map((id) => calls.get(id) ?? id), [], "increments of calls that were refused, or never made");
		}
		const failed = this.calls.find(({ outcome }) => outcome !== "ok" && !allowed.includes(outcome));
		assert.ok(!failed, `a call has failed with ${failed?.outcome}: ${failed?.text}; ${this.#summary()}`);
		return this.#summary();
	}

	#summary() {
		const groups = Map.groupBy(this.calls, ({ outcome }) => outcome ?? "in flight");
		return Array.from(groups, ([outcome, calls]) => `${calls.length} × ${outcome}`).join(", ");
	}
}

/** What a call may end with when a runner is killed, and when a node is. */
export const AFTER_RUNNER_KILL = [UNKNOWN];
export const AFTER_NODE_KILL = [UNKNOWN, NO_RESPONSE, "503 guard.service_unavailable"];
