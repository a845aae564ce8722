// Scoped tokens with RivetKit's client, and the inspector in RivetKit's test mode. `cart` is a TypeScript actor, `counter` a Rust one.
import { createClient } from "rivetkit-3.0.0/client";
import { assert, soon, unique, until } from "../lib/checks.mjs";
import { Socket, dialAsRunner } from "../lib/sockets.mjs";

const INSUFFICIENT = "auth.insufficient_permissions";

async function start(cluster) {
	await cluster.up();
	// RivetKit's test mode sets this variable.
	await cluster.startRunner(cluster.node(1), { actors: "api", variables: { _RIVET_TEST_INSPECTOR_TOKEN: "token" } });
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
