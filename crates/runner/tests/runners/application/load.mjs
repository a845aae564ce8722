// The users of the shop. They call all the time, retry as the guide to idempotency keys advises, and note each outcome.
import { PATIENCE_MS, sleep, until } from "../lib/checks.mjs";
import { TOKENS } from "./services.mjs";

export const DRIVERS = ["pg-transaction", "pg", "postgres.js", "node-redis", "ioredis"];
/** The unit of the time between two calls of a user. It leaves processor time for other suites. */
const PAUSE_MS = 1000;

// The kinds of calls. A call leaves *facts*: its id and a word, stored in an actor or outside.
//   leaves   the facts that must exist once it is acknowledged
//   later    those that must follow, at least once
export const ORDER = { type: "customer", path: "action/order", hasDriver: true, leaves: ["ordered", "paid", "billed", "shipped", "closed"] };
const MOVED = ["taken", "checked", "packed"];
const JOB = { key: "main", hasDriver: true, later: ["sent", "delivered"] };
const USERS = [
	{ ...ORDER, key: "ada" },
	{ ...ORDER, key: "bo" },
	{ ...ORDER, key: "bo", isWeb: true },
	{ type: "customer", key: "cy", path: "action/reserve", callee: "stock/main", leaves: ["wanted", ...MOVED] },
	{ type: "stock", key: "main", path: "action/move", args: [true], expected: "user.sold_out", leaves: ["checked"] },
	{ type: "stock", key: "main", path: "action/count", leaves: ["counted"] },
	{ type: "assistant", key: "main", path: "action/ask", leaves: ["asked", "prompted", "traced", ...TOKENS] },
	{ ...JOB, type: "mailer", path: "action/plan" },
	{ ...JOB, type: "mailer", path: "queue/jobs" },
	{ ...JOB, type: "courier", path: "queue/jobs" },
];

export class Load {
	/** Each has the fields of its kind, `id`, `began`, `attempts`, the `node` of the latest one, and at its end `ended` and `isAcknowledged`. */
	calls = [];
	/** The tokens that a WebSocket client has received. */
	events = [];
	#kinds;
	#users = [];
	#isStopped = false;

	constructor(cluster, fleet, random) {
		Object.assign(this, { cluster, fleet, random });
		// Without the preload, RivetKit 3.0.0 hangs an actor for a minute if a schedule becomes due during a save.
		this.#kinds = USERS.filter(({ path }) => !fleet.isPlain || path !== "action/plan");
		// OpenTelemetry instruments only the `fetch` of Node.js.
		if (!fleet.isOnNode) this.#kinds = this.#kinds.map((kind) => ({ ...kind, leaves: kind.leaves?.filter((word) => word !== "traced") ?? [] }));
	}

	async start(rivetkit) {
		const { createClient } = await import(`rivetkit-${rivetkit}/client`);
		const connection = createClient({ endpoint: this.cluster.gateway.url }).assistant.getOrCreate(["main"]).connect();
		connection.on("token", (token) => this.events.push(token));
		this.#users = this.#kinds.map(async (kind, user) => {
			for (let round = user; !this.#isStopped; round++) {
				await this.fleet.pause;
				const began = Date.now();
				await this.call({ ...kind, user }, kind.hasDriver ? [DRIVERS[round % DRIVERS.length]] : (kind.args ?? []));
				// A slow machine gets fewer calls.
				await sleep(this.random.below(PAUSE_MS) + Math.min(8 * (Date.now() - began), 3 * PAUSE_MS));
			}
		});
		await until("a token on the WebSocket", () => this.events.length > 0);
	}

	async call(kind, args) {
		const call = { expected: "ok", leaves: [], later: [], ...kind, id: `call-${this.calls.length}`, args, began: Date.now(), attempts: [] };
		this.calls.push(call);
		// The web route passes no key on, and a plain runner ignores it.
		const mayRetry = () => !call.isWeb && !this.fleet.isPlain && Date.now() < call.began + PATIENCE_MS;
		for (;;) {
			const attempt = await this.#attempt(call);
			call.attempts.push(attempt);
			call.isAcknowledged = attempt.outcome === call.expected;
			if (!/^(50[234]|no response)/.test(attempt.outcome) || !mayRetry()) break;
			await sleep(500);
		}
		call.ended = Date.now();
	}

	async #attempt(call) {
		const { id, type, key, path, args, isWeb } = call;
		const runner = isWeb ? this.random.pick(this.fleet.runners.filter((one) => !one.node.isOutOfRotation)) : undefined;
		const node = runner?.node ?? this.random.pick(this.cluster.nodes.filter((one) => !one.isOutOfRotation));
		call.node = node;
		const json = { [path.startsWith("queue") ? "body" : "args"]: [id, ...args] };
		const request = (
			isWeb
				? runner.web.request("POST", `/customers/${key}/orders`, json)
				: node.gateway.request("POST", node.gateway.path(type, key, path), json, { "idempotency-key": id })
		).catch((error) => ({ outcome: "no response", text: `${error.cause ?? error}` }));
		runner?.requests.add(request);
		const answer = await request;
		runner?.requests.delete(request);
		// RivetKit chooses the status of an error of the program.
		return { ...answer, outcome: answer.outcome.replace(/^\d+ user\./, "user."), node, runner, ended: Date.now() };
	}

	/** Waits until each user that is `wanted` has made a new call with success. */
	async progress(wanted = () => true) {
		const from = this.calls.length;
		await until("answers for all users", () => {
			const served = new Set(this.calls.slice(from).filter((call) => call.isAcknowledged).map((call) => call.user));
			const user = this.#kinds.findIndex((kind, index) => wanted(kind, index) && !served.has(index));
			if (user >= 0) throw new Error(describe(this.calls.findLast((call) => call.user === user)));
			return true;
		});
	}

	async stop() {
		this.#isStopped = true;
		await Promise.all(this.#users);
	}
}

export const actorOf = ({ type, key }) => `${type}/${key}`;

export function describe(call) {
	const attempts = call.attempts.map(({ outcome, node, text }) => `${outcome} at node ${node.id}${outcome === "ok" ? "" : ` ${text.slice(0, 200)}`}`);
	const route = `${call.isWeb ? "web route to " : ""}${actorOf(call)}/${call.path}`;
	return `${call.id} (${new Date(call.began).toISOString()}, ${route} [${call.args}]: ${[...new Set(attempts)].join(", then ") || "in flight"})`;
}
