// Compares what the users were told with what the actors, the databases and the mock have. It runs while the load goes on.
import { assert, until } from "../lib/checks.mjs";
import { actorOf, describe } from "./load.mjs";
import { TOKENS } from "./services.mjs";

/** The facts in `c.state`, which a plain runner may lose. */
const IN_STATE = ["paid", "closed", "wanted", "asked", "delivered", ...TOKENS];
/** An output, and the change that must be committed before it: by an immediate save, a `fetch`, and a call to an actor. */
const CAUSES = { shipped: "paid", prompted: "asked", packed: "wanted" };

export class Invariants {
	#reported = new Set();

	constructor({ cluster, services, fleet, load, faults }) {
		Object.assign(this, { cluster, services, fleet, load, faults });
	}

	/** How often each fact exists. Outputs are read before their causes, so the stock comes before the customers. */
	async #facts() {
		const facts = [await this.services.effects()];
		const read = (actor) => until(`the data of ${actor}`, () => this.cluster.gateway.call(...actor.split("/"), "read"));
		facts.push(await read("stock/main"));
		const others = new Set(this.load.calls.filter(({ type }) => type !== "stock").map(actorOf));
		facts.push(...(await Promise.all([...others].map(read))));
		const groups = Map.groupBy(facts.flat(), (fact) => fact);
		return (...words) => groups.get(words.join(" "))?.length ?? 0;
	}

	/** Whether a fault has struck a process that the call needed. */
	#wasStruck(call, pids) {
		return this.faults.some(({ began, ended = Infinity, runner, node, owned }) => {
			if (call.ended < began || call.began > ended) return false;
			const isOnRoute = call.attempts.some((attempt) => attempt.node === node || attempt.runner === runner);
			// A call that has not begun may have been on its way to that runner.
			const hasBegun = pids.length >= (call.callee ? 2 : 1);
			return isOnRoute || !hasBegun || pids.includes(runner.process.pid) || owned.includes(actorOf(call)) || owned.includes(call.callee);
		});
	}

	*#violationsOf(call, count, runs) {
		const { isPlain } = this.fleet;
		const times = (word) => count(call.id, word);
		for (const word of call.leaves) {
			if (times(word) > 1) yield ["a call has two effects", word];
			if (isPlain && IN_STATE.includes(word)) continue;
			if (call.isAcknowledged && !times(word)) yield ["an acknowledged write is lost", word];
			if (!isPlain && CAUSES[word] && times(word) && !times(CAUSES[word])) yield ["an output has left without a commit", word];
		}
		if (times("taken") !== times("packed")) yield ["a part of a transaction is stored", "taken"];
		if (new Set(runs.map(([, , action]) => action)).size < runs.length) yield ["a call has run twice", "action"];
		const { outcome, body } = call.attempts.at(-1);
		if (outcome === "ok" && call.path.startsWith("action") && body.output !== call.id) yield ["a call has a wrong result", body.output];
		// Where a retry has run says nothing about the first attempt.
		const pids = runs.filter((run) => Number(run.at(-1)) <= call.attempts[0].ended).map(([, , , pid]) => Number(pid));
		if (call.attempts[0].outcome !== call.expected && !this.#wasStruck(call, pids)) yield ["a call has failed without a fault of its own", `run at ${pids}`];
	}

	/** Fails with the violations that no earlier check has reported, also those of the `naive` part, and with the `error` of the step before. */
	async check(error, naive) {
		const { fleet, load } = this;
		const [calls, events] = [load.calls.filter((call) => call.ended), [...load.events]];
		const [count, ofNaive = []] = await Promise.all([this.#facts(), naive?.violations()]);
		const runs = Map.groupBy(fleet.witnessed("(\\S+) runs (\\w+) at (\\d+) since (\\d+)"), ([, id]) => id);
		const ofCall = (call) => [...this.#violationsOf(call, count, runs.get(call.id) ?? [])].map(([law, what]) => [law, `${what} of ${describe(call)}`]);
		const found = [
			...calls.flatMap(ofCall),
			...events.filter((token) => !fleet.isPlain && !count(token)).map((token) => ["an event has left without a commit", token]),
			...fleet.crashes.map((text) => ["a runner has crashed", text]),
			...fleet.failedChecks.map((text) => ["/health has failed or stalled", text]),
			...fleet.witnessed("driver error: (.*)").map(([, text]) => ["a shared client has failed", text]),
			...ofNaive,
		].filter((violation) => !this.#reported.has(`${violation}`));
		for (const violation of found) this.#reported.add(`${violation}`);
		const lines = Array.from(Map.groupBy(found, ([law]) => law), ([law, all]) => `${law} (${all.length} ×): ${all[0][1].slice(0, 600)}`);
		if (error) lines.push(error.message);
		assert.ok(lines.length === 0, lines.join("\n     "));
	}

	/** Waits for new spans of each runner. Its exporter may have started in the context of an actor that has since failed. */
	async untilTraced() {
		const spansOf = (runner) => this.services.spans.get(`health of ${runner.process.pid}`) ?? 0;
		for (const [runner, before] of this.fleet.runners.map((runner) => [runner, spansOf(runner)])) {
			await until(`new spans of ${runner.log}`, () => spansOf(runner) > before || !runner.process.isAlive);
		}
	}

	/** Waits until each acknowledged schedule, message and job of a workflow has run. */
	async untilWorkIsDone() {
		const accepted = this.load.calls.filter((call) => call.isAcknowledged);
		const isDone = async () => {
			const count = await this.#facts();
			const missing = accepted.flatMap((call) => call.later.filter((word) => !count(call.id, word)).map((word) => `${word} of ${describe(call)}`));
			assert.ok(missing.length === 0, `${missing.length} facts are missing: ${missing.slice(0, 4).join("; ")}`);
			return true;
		};
		await until("the end of all accepted work", isDone, 1000);
	}
}
