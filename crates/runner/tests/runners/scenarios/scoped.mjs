// Scoped tokens with RivetKit's client, and the inspector in RivetKit's test mode. `cart` is a TypeScript actor, `counter` a Rust one.
import { createClient } from "rivetkit-3.0.0/client";
import { assert, soon, unique, until } from "../lib/checks.mjs";
import { Socket, dialAsRunner } from "../lib/sockets.mjs";

const INSUFFICIENT = "auth.insufficient_permissions";

const grantOf = (id, fields) => ({ resource: "actor_gateway", target: { id }, operations: ["read"], ...fields });
const outcomeOf = (call) => call.then(() => "ok", (error) => `${error.group}.${error.code}`);

async function start(cluster) {
	await cluster.up();
	// RivetKit's test mode sets this variable.
	await cluster.startRunner(cluster.node(1), { actors: "scoped", variables: { _RIVET_TEST_INSPECTOR_TOKEN: "token" } });
}

const scenarios = {
	async "the client renews its token and connects again, at each gateway"(t) {
		const backend = await t.client(t.cluster.gateway);
		const browse = async (name, gateway) => {
			const key = [unique()];
			const own = backend[name].getOrCreate(key);
			const browser = { name, tokens: 0, opened: 0 };
			await own.increment(1);
			const getToken = async () => (await own.issueToken({ subject: "ada", expiresIn: browser.tokens++ === 0 ? 6 : 600 })).token;
			const client = createClient({ endpoint: gateway.url, getToken });
			t.defer(() => void client.dispose());
			const handle = gateway === t.cluster.gateway ? client[name].getOrCreate(key) : client[name].getForId(await own.resolve());
			browser.connection = handle.connect();
			browser.connection.onOpen(() => (browser.opened = browser.tokens));
			await until(`${name} at ${gateway.url} after the expiry`, () => browser.opened >= 2);
			return browser;
		};
		const browsers = await Promise.all(["cart", "counter"].flatMap((name) => t.cluster.gateways.map((gateway) => browse(name, gateway))));
		const before = browsers.map(({ opened }) => opened);
		await t.cluster.command("tokens", "revoke", "--issued");
		await until("all connections after the revocation", () => browsers.every(({ opened }, index) => opened > before[index]));
		for (const { name, connection } of browsers) {
			assert.equal(await soon("a call", connection.increment(1)), 2, `the count of ${name}`);
			if (name === "cart") assert.equal(await connection.subject(), "ada", "the subject of the connection");
		}
	},

	async "a TypeScript actor gets the subject and no token, and others stay closed"(t) {
		const [{ gateway }, key, otherKey] = [t.cluster, unique(), unique()];
		const backend = await t.client(gateway);
		const [id, other] = await Promise.all([key, otherKey].map((one) => backend.cart.getOrCreate([one]).resolve()));
		const holder = async (options) => gateway.with(await backend.cart.getForId(id).issueToken(options));
		const ada = await holder({ subject: "ada" });
		const act = (as, action, headers) => as.request("POST", as.path("cart", key, `action/${action}`), { args: [1] }, headers);
		for (const [as, subject] of [[ada, "ada"], [await holder(), null], [gateway, null]]) {
			assert.equal((await act(as, "subject", { "x-clinch-subject": "root" })).body.output, subject, "the subject");
		}
		const { text } = await ada.request("GET", `/gateway/${id}@${ada.token}/request/`);
		assert.ok(text.includes('["x-clinch-subject","ada"]') && !text.includes("eyJ"), text);

		const keyed = async (as) => (await act(as, "increment", { "idempotency-key": key })).body;
		assert.equal([await keyed(ada), await keyed(await holder({ subject: "ada", expiresIn: 99 }))], [{ output: 1 }, { output: 1 }], "a renewed token");
		assert.equal((await keyed(await holder({ subject: "bob" }))).code, "key_reused", "another subject");

		for (const path of [`/gateway/${other}/request/`, ada.path("cart", otherKey, "request/"), ada.path("cart", "new", "request/"), `/gateway/${id}/inspector/state`]) {
			assert.equal((await ada.request("GET", path)).outcome, `403 ${INSUFFICIENT}`, path);
		}
		assert.equal(await gateway.idOf("cart", "new"), undefined, "the actor that the token may not create");
		const paths = [`${other}/connect`, `${other}/websocket/`, `${id}/inspector/connect`];
		for (const socket of await Promise.all([...paths.map((path) => Socket.open(ada, `/gateway/${path}`)), dialAsRunner(ada)])) {
			assert.equal((await socket.untilClosed()).reason.split("#")[0], INSUFFICIENT, socket.ws.url);
		}

		await gateway.must("POST", "/namespaces", { name: "shop" });
		const grants = [{ resource: "actor_gateway", target: { id }, operations: ["read"] }];
		const foreign = gateway.with(await gateway.must("POST", "/auth/tokens", { namespace: "shop", grants }));
		assert.equal((await foreign.request("GET", `/gateway/${id}/request/`)).outcome, "404 actor.not_found", "a token of another namespace");
	},

	async "a token that names its actions opens no others, in both languages and each encoding"(t) {
		const { gateway } = t.cluster;
		const backend = await t.client(gateway);
		for (const [name, closed] of [["cart", "subject"], ["counter", "getCount"]]) {
			const id = await backend[name].getOrCreate([unique()]).resolve();
			const { token } = await backend.auth.issueToken({ grants: [grantOf(id, { actions: ["increment"] })] });
			let count = 0;
			for (const encoding of ["json", "cbor", "bare"]) {
				const client = createClient({ endpoint: gateway.url, encoding, getToken: async () => token });
				t.defer(() => void client.dispose());
				const handle = client[name].getForId(id);
				for (const way of [handle, handle.connect()]) {
					assert.equal(await soon("a refusal", outcomeOf(way[closed]())), INSUFFICIENT, `${name} in ${encoding}`);
					assert.equal(await soon("a call", way.increment(1)), ++count, `the count of ${name} in ${encoding}`);
				}
			}
		}
	},

	async "a narrowed token hears the events of a TypeScript actor, and finds its other doors closed"(t) {
		const { gateway } = t.cluster;
		const cart = (await t.client(gateway)).cart.getOrCreate([unique()]);
		const id = await cart.resolve();
		const holder = async (fields) => gateway.with(await gateway.must("POST", "/auth/tokens", { grants: [grantOf(id, fields)] }));
		const [named, reader] = [await holder({ actions: ["increment"], queues: ["jobs"] }), await holder({ read_only: true })];
		const post = async (as, path) => (await as.request("POST", `/gateway/${id}/${path}`, { args: [1], body: 1, name: "others" })).outcome;
		assert.equal(await post(named, "queue/jobs"), "ok", "its queue");
		for (const path of ["queue/others", "queue", "request/", "request/action/subject", "action/subjec%74", "action/increment/subject"]) {
			assert.equal(await post(named, path), `403 ${INSUFFICIENT}`, path);
		}
		assert.equal(await post(reader, "action/subject"), `403 ${INSUFFICIENT}`, "a read-only token");
		assert.equal((await (await Socket.open(named, `/gateway/${id}/websocket/`)).untilClosed()).reason, INSUFFICIENT, "a raw WebSocket");

		// Of two names, the gateway checks the one that the runner takes.
		const socket = await Socket.open(named, `/gateway/${id}/connect`, { protocols: ["rivet_encoding.json"] });
		await socket.next();
		for (const [first, last, answer] of [["increment", "subject", "insufficient_permissions"], ["subject", "increment", '"output":7']]) {
			socket.ws.send(`{"body":{"tag":"ActionRequest","val":{"id":1,"name":"${first}","name":"${last}","args":[7]}}}`);
			assert.ok(String(await socket.next()).includes(answer), `the answer to ${first} and ${last}`);
		}
		socket.ws.send(Buffer.from([4, 0, 0, 1, 7, ...Buffer.from("subject"), 1, 0x80]));
		assert.equal((await socket.untilClosed()).reason, "actor.invalid_request", "a frame in another encoding");

		const client = createClient({ endpoint: gateway.url, encoding: "cbor", getToken: async () => reader.token });
		t.defer(() => void client.dispose());
		const [connection, heard] = [client.cart.getForId(id).connect(), []];
		connection.on("announced", (text) => heard.push(text));
		assert.equal(await soon("a refusal", outcomeOf(connection.subject())), INSUFFICIENT, "a read-only connection");
		await until("the event", async () => (await cart.announce("hello"), heard.includes("hello")));
	},

	async "an SQL error in a hook of a connection names no table"(t) {
		const { gateway } = t.cluster;
		const backend = await t.client(gateway);
		const check = async (hook, fate) => {
			const id = await backend.payroll.getOrCreate([hook, fate]).resolve();
			const socket = await Socket.open(gateway, `/gateway/${id}/connect`, { protocols: ["rivet_encoding.json"] });
			const { message, metadata } = JSON.parse(await socket.next()).body.val;
			assert.equal([message, metadata], [fate === "explained" ? "not today" : "An internal error occurred", undefined], `${fate} in ${hook}`);
		};
		await Promise.all(["onBeforeConnect", "createConnState", "onConnect"].flatMap((hook) => ["thrown", "wrapped", "explained"].map((fate) => check(hook, fate))));
	},

	async "the inspector answers in RivetKit's test mode"({ cluster: { gateway } }) {
		const key = unique();
		await gateway.call("cart", key, "increment", 3);
		const id = await gateway.idOf("cart", key);
		const own = atob((await gateway.must("GET", `/actors/${id}/kv/keys/Aw==`)).value);
		for (const token of ["token", own, undefined]) {
			assert.equal((await gateway.with({ token }).must("GET", `/gateway/${id}/inspector/state`)).state, { count: 3 }, `the state with ${token}`);
		}
		const socket = await Socket.open(gateway, `/gateway/${id}/inspector/connect`, { protocols: ["rivet_inspector_token.token"] });
		await socket.next();
		socket.ws.close();
	},
};

export default { name: "scoped", start, scenarios };
