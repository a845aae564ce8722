// Keys, sizes, inputs and options that work on Rivet's engine. The runner is at another node than the gateway.
import { once } from "node:events";
import { assert, unique } from "../lib/checks.mjs";

const KEYS = [["corp\\ada"], ["corp\\\\ada"], ["\\\\files\\plans"], ["C:\\", "bob"], ["\\0"], [`https://example.com/${"x".repeat(800)}`]];

const scenariosOf = (version) => ({
	async "each key reaches its own actor, by action, connection and raw request"(t) {
		const { thing } = await t.client(t.cluster.gateway, version);
		for (const ask of [(handle) => handle.key(), (handle) => handle.connect().key(), async (handle) => (await handle.fetch("/")).json()]) {
			const first = unique();
			for (const key of KEYS.map((rest) => [first, ...rest])) {
				assert.equal([await ask(thing.getOrCreate(key)), await ask(thing.get(key))], [key, key], "the key");
			}
		}
		assert.equal(await t.cluster.gateway.call("thing", "a\\\\b", "key"), ["a\\b"], "the key of a client that is not RivetKit");
	},

	async "messages follow the limit of the program"(t) {
		const [{ gateway }, key] = [t.cluster, unique()];
		assert.equal(await gateway.call("thing", key, "measure", "x".repeat(17 << 20)), 17 << 20, "a long action");
		assert.match((await gateway.attempt("thing", key, "measure", "x".repeat(20 << 20))).text, /at most 20971520/, "the limit");
		const socket = await (await t.client(gateway, version)).thing.getOrCreate([key]).webSocket("/");
		if (socket.readyState === 0) await once(socket, "open");
		socket.send("x".repeat(32 << 20));
		const [{ data, reason }] = await Promise.race([once(socket, "message"), once(socket, "close")]);
		assert.equal(data?.length ?? reason, 32 << 20, "the echo");
		socket.close();
	},

	async "a refused input leaves its key to the next one"(t) {
		const { table } = await t.client(t.cluster.gateway, version);
		const open = (key, seats) => table.getOrCreate(key, { createWithInput: seats });
		const create = (key, input) => table.create(key, { input });
		const seatsOf = (handle) => Promise.resolve(handle).then((one) => one.seats()).catch((error) => error.code);
		for (const again of [open, create, async (key, seats) => table.getForId(await open(key, seats).resolve())]) {
			const key = [unique()];
			assert.equal([await seatsOf(again(key, 1)), await seatsOf(again(key, 4)), await seatsOf(open(key, 5))], ["actor_wake_retries_exceeded", 4, 4], "the seats");
		}
		const key = [unique()];
		assert.equal([await seatsOf(open(key, 13)), await seatsOf(create(key, 4))], ["actor_wake_retries_exceeded", "duplicate_key"], "an actor with a state");
	},

	async "skipReadyWait reaches an actor in its grace period"(t) {
		const key = unique();
		const handle = (await t.client(t.cluster.gateway, version)).sleeper.getOrCreate([key]);
		await handle.sleep();
		await t.cluster.untilSeen(key, "sleeps");
		const answers = [{}, { skipReadyWait: true }].map(async (options) => (await handle.fetch("/", options)).text());
		assert.equal(await Promise.all(answers), ["running", "stopping"], "the answers");
	},

	async "a full queue is not the answer of an idempotency key"({ cluster: { gateway } }) {
		const { createClient } = await import(`rivetkit-${version}/client`);
		for (const encoding of ["json", "cbor", "bare"]) {
			const key = unique();
			const send = (body) => createClient({ endpoint: gateway.url, encoding, headers: { "idempotency-key": body } }).thing.getOrCreate([key]).send("jobs", body);
			await send("first");
			assert.equal(await send("second").catch((error) => error.code), "full", "the refusal");
			await gateway.call("thing", key, "take");
			await send("second");
			assert.equal(await gateway.call("thing", key, "take"), "second", "the message");
		}
	},

	async "an undeclared queue is not the answer of an idempotency key"({ cluster: { gateway } }) {
		const { createClient } = await import(`rivetkit-${version}/client`);
		for (const encoding of ["json", "cbor", "bare"]) {
			const handle = createClient({ endpoint: gateway.url, encoding, headers: { "idempotency-key": "one" } }).thing.getOrCreate([unique()]);
			assert.equal(await handle.send("job", 1).catch((error) => error.code), "queue_not_declared", "the refusal");
			// A recorded refusal would make this a reuse of the key.
			await handle.send("jobs", 1);
		}
	},

	async "the encoding plain is refused, because its arguments would be lost"({ cluster: { gateway } }) {
		for (const inner of ["action/key", "queue/jobs"]) {
			const { outcome } = await gateway.request("POST", gateway.path("thing", unique(), inner), { text: "a" }, { "x-rivet-encoding": "plain;text" });
			assert.equal(outcome, "400 encoding.invalid", inner);
		}
	},

	async "the state is shown with its Map, Set and BigInt"({ cluster: { gateway } }) {
		const key = unique();
		const after = (action) => gateway.call("thing", key, action).then(() => gateway.must("GET", gateway.path("thing", key, "inspector/state")));
		assert.equal((await after("collect")).state, { stock: { 7: "left" }, tags: ["red"], none: {} }, "the collections");
		assert.equal(await after("count"), { isStateEnabled: true, state: { big: ["$BigInt", `${2n ** 70n}`] } }, "the integer");
	},

	async "the token of a destroyed actor is renewed, and one with the wrong key is not"({ cluster: { gateway } }) {
		const key = unique();
		await gateway.call("thing", key, "key");
		const id = await gateway.idOf("thing", key);
		const { token } = await gateway.must("POST", "/auth/tokens?namespace=default", { grants: [{ resource: "actor_gateway", target: { id }, operations: ["read"] }] });
		const outcome = async (asked) => (await gateway.with({ token }).attempt("thing", asked, "key")).outcome;
		assert.equal([await outcome(key), await outcome("other")], ["ok", "403 auth.insufficient_permissions"], "while it lives");
		await gateway.must("DELETE", `/actors/${id}`);
		await gateway.call("thing", key, "key");
		assert.equal(await outcome(key), "401 auth.invalid_token", "afterwards");
	},
});

export default ["3.0.0", "2.3.19"].map((rivetkit) => ({
	name: `as-on-rivet-${rivetkit}`,
	async start(cluster) {
		await cluster.up();
		await cluster.startRunner(cluster.node(1), { actors: "as-on-rivet", rivetkit });
	},
	scenarios: scenariosOf(rivetkit),
}));
