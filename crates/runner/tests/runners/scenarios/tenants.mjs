// A cluster with tokens, and two tenants. Each has a namespace and a runner; both runners are at node 1.
import { createHash } from "node:crypto";
import { once } from "node:events";
import { createServer } from "node:http";
import { assert, unique, until } from "../lib/checks.mjs";
import { Socket, askForData, connectAsRunner, dialAsRunner } from "../lib/sockets.mjs";

const TENANTS = ["red", "blue"];
const KINDS = ["publishable", "secret", "runner"];
const FORBIDDEN = /^403 \w+\.forbidden$/;

const as = (cluster, namespace, kind) => cluster.gateway.with({ namespace, token: `${kind}-of-${namespace}` });
const asAdmin = (cluster) => cluster.gateway.with({ token: "admin" });

async function start(cluster) {
	const hash = (token) => `sha256 = "${createHash("sha256").update(token).digest("hex")}"`;
	const tokens = TENANTS.flatMap((name) => KINDS.map((kind) => `{ kind = "${kind}", namespace = "${name}", ${hash(`${kind}-of-${name}`)} }`));
	await cluster.up({ settings: [`tokens = [{ kind = "admin", ${hash("admin")} }, ${tokens.join(", ")}]`] });
	for (const name of TENANTS) {
		const { namespace } = await asAdmin(cluster).must("POST", "/namespaces", { name, display_name: name });
		assert.equal(namespace.name, name, "the new namespace");
		for (const gateway of cluster.gateways) {
			await until("the namespace at each node", () => gateway.with({ namespace: name, token: "admin" }).runners());
		}
		await cluster.startRunner(cluster.node(1), { namespace: name, token: `runner-of-${name}` });
	}
}

const scenarios = {
	async "each tenant has its own actors and runners"({ cluster }) {
		const key = unique();
		for (const [index, name] of TENANTS.entries()) {
			const [client, runner] = [as(cluster, name, "publishable"), cluster.runners[index]];
			assert.equal(await client.call("counter", key, "increment", 1), 1, `the count of ${name}`);
			assert.equal((await client.call("counter", key, "servedBy")).pid, runner.process.pid, `the runner of ${name}`);
			for (const list of ["runners", "envoys"]) {
				const listed = await as(cluster, name, "secret").must("GET", `/${list}?namespace=${name}`);
				assert.equal(listed[list].map(({ key }) => key), [runner.key], `/${list} of ${name}`);
			}
		}
	},

	async "no token of a tenant reaches anything of the other"({ cluster }) {
		const [key, blue] = [unique(), as(cluster, "blue", "secret")];
		await blue.call("counter", key, "increment", 7);
		const id = await blue.idOf("counter", key);
		const blueRunner = cluster.runners[1].key;
		for (const red of KINDS.map((kind) => as(cluster, "red", kind))) {
			for (const [method, path, json] of [
				["POST", blue.path("counter", key, "action/increment"), { args: [1] }],
				["POST", `/gateway/${id}/action/increment`, { args: [1] }],
				["GET", `/gateway/${id}/inspector/state`],
				["GET", `/actors/${id}/kv/keys/Aw==?namespace=red`],
				["DELETE", `/actors/${id}?namespace=red`],
				["DELETE", `/actors/${id}?namespace=blue`],
				["GET", "/actors?namespace=blue&name=counter"],
				["GET", "/actors/names?namespace=blue"],
				["GET", "/runners?namespace=blue"],
				["GET", "/envoys?namespace=blue"],
				["GET", "/pools?namespace=blue"],
				["PUT", "/pools/default?namespace=blue", { drain_on_version_upgrade: false }],
				["POST", `/runners/${blueRunner}/drain?namespace=blue`],
				["POST", `/runners/${blueRunner}/drain?namespace=red`],
				["POST", "/namespaces", { name: "green" }],
			]) {
				const { outcome, text } = await red.request(method, path, json);
				assert.ok(/^4\d\d \w+\.(forbidden|unauthorized|not_found)$/.test(outcome), `${red.token}: ${method} ${path}: ${outcome} ${text}`);
			}
			for (const path of ["/runners", "/envoys", `/actors?namespace=red&actor_ids=${id}`]) {
				const { text } = await red.request("GET", path);
				assert.ok(!text.includes(blueRunner) && !text.includes(key), `${red.token}: GET ${path}: ${text}`);
			}
		}
		assert.equal(await blue.call("counter", key, "increment", 1), 8, "the count");
	},

	async "a runner reaches nothing of another namespace"(t) {
		const [key, blue] = [unique(), as(t.cluster, "blue", "secret")];
		await blue.call("counter", key, "increment", 7);
		const red = t.cluster.node(1).gateway.with({ namespace: "red", token: "runner-of-red" });
		const foreign = await dialAsRunner(red.with({ namespace: "blue" }));
		assert.match((await foreign.untilClosed()).reason, /^\w+\.forbidden#/, "the reason for a socket in the other namespace");
		const socket = await connectAsRunner(red);
		t.defer(() => socket.ws.terminate());
		const answers = await askForData(socket, await blue.idOf("counter", key));
		assert.equal(answers, { pagesAreRefused: true, kvIsRefused: true }, "requests for the data of the other's actor");
		assert.equal(await blue.call("counter", key, "increment", 1), 8, "the count");
	},

	async "a secret or publishable token cannot be a runner"({ cluster }) {
		for (const gateway of [as(cluster, "red", "secret"), as(cluster, "red", "publishable")]) {
			const socket = await dialAsRunner(gateway);
			assert.match((await socket.untilClosed()).reason, /^\w+\.forbidden#.*`runner`/, `the reason for ${gateway.token}`);
			const { outcome } = await gateway.request("PUT", "/pools/default?namespace=red", { drain_on_version_upgrade: false });
			assert.match(outcome, FORBIDDEN, `PUT /pools with ${gateway.token}`);
		}
		const socket = await dialAsRunner(cluster.gateway.with({ namespace: "red" }));
		assert.match((await socket.untilClosed()).reason, /^\w+\.unauthorized#/, "the reason without a token");
	},

	async "the WebSocket of the inspector needs a secret token of the namespace, or the token of the actor"(t) {
		const [key, blue] = [unique(), as(t.cluster, "blue", "secret")];
		await blue.call("counter", key, "increment", 7);
		const id = await blue.idOf("counter", key);
		const open = async (token) => {
			const protocols = token ? [`rivet_inspector_token.${token}`] : [];
			const socket = await Socket.open(as(t.cluster, "blue", "publishable"), `/gateway/${id}/inspector/connect`, { protocols });
			t.defer(() => socket.ws.terminate());
			return socket;
		};
		const own = atob((await blue.must("GET", `/actors/${id}/kv/keys/Aw==?namespace=blue`)).value);
		for (const token of [blue.token, own]) await (await open(token)).next((message) => message.includes("count\x07"));
		for (const token of [undefined, "publishable-of-blue", "secret-of-red"]) {
			const socket = await open(token);
			assert.match((await socket.untilClosed()).reason, /unauthorized|not_found/, `the reason for ${token}`);
			assert.ok(!socket.messages.some((message) => message.includes("count")), `${token} has seen the state`);
		}
	},

	async "`clinch runner` says what is wrong with its endpoint, token or namespace"({ cluster }) {
		const { url } = cluster.gateway;
		for (const [expected, endpoint, ...options] of [
			[/admits runners of namespace red/, url, "--namespace", "red", "--token", "runner-of-red"],
			[/admits runners of namespace red/, url.replace("//", "//red:runner-of-red@")],
			[/refuses the token/, url, "--namespace", "red"],
			[/refuses the token.*`runner`/, url, "--namespace", "red", "--token", "secret-of-red"],
			[/refuses the token/, url, "--namespace", "blue", "--token", "runner-of-red"],
			[/refuses the namespace/, url, "--namespace", "green", "--token", "admin"],
			[/does not serve.*refused/, `http://127.0.0.1:${cluster.port + 8}`],
		]) {
			// A busy machine may miss the timeout of the check.
			const check = () => cluster.checkOfRunner("--endpoint", endpoint, ...options).then((said) => !/timeout after/.test(said) && said);
			const said = await until("a check in time", check);
			assert.match(said, expected, options.join(" "));
			assert.ok(!said.includes("-of-red"), `a token is shown: ${said}`);
		}
	},

	async "only an admin sets a serverless URL"(t) {
		const { cluster } = t;
		let requests = 0;
		const server = createServer((_, response) => {
			requests++;
			response.end(JSON.stringify({ runtime: "rivetkit", version: "2.3.19", actorNames: {}, envoyProtocolVersion: 8 }));
		});
		await once(server.listen(cluster.port + 9, "127.0.0.1"), "listening");
		t.defer(() => server.close().closeAllConnections());
		const serverless = { url: `http://127.0.0.1:${cluster.port + 9}/api/rivet`, headers: { "x-key": "not-to-be-shown" }, request_lifespan: 300 };
		const forms = [
			["/pools/web?namespace=red", { serverless }],
			["/runner-configs/web?namespace=red", { datacenters: { "us-west-1": { serverless } } }],
		];
		for (const [path, json] of forms) {
			for (const kind of KINDS) {
				assert.match((await as(cluster, "red", kind).request("PUT", path, json)).outcome, FORBIDDEN, `${kind}: ${path}`);
			}
		}
		assert.equal(requests, 0, "requests to the URL");
		for (const [path, json] of forms) await asAdmin(cluster).must("PUT", path, json);
		await until("a request to the URL", () => requests > 0);
		// A runner says this at each start.
		await as(cluster, "red", "runner").must("PUT", "/runner-configs/web?namespace=red", { datacenters: { default: { normal: {} } } });
		const { body, text } = await as(cluster, "red", "secret").request("GET", "/pools/web?namespace=red");
		assert.equal(body.pool.serverless?.url, serverless.url, "the URL of the pool");
		assert.ok(!text.includes("not-to-be-shown"), `a tenant sees the headers of the pool: ${text}`);
	},

	async "a revoked token loses its sockets and its runner, and a removed namespace its actors"(t) {
		const { cluster } = t;
		const admin = cluster.node(1).gateway.with({ namespace: "green", token: "admin" });
		const create = async () => {
			await admin.must("POST", "/namespaces", { name: "green" });
			const made = await admin.must("POST", "/cluster/tokens", { kind: "runner", namespace: "green" });
			await cluster.startRunner(cluster.node(1), { namespace: "green", token: made.token });
			return made;
		};
		const open = async (gateway, path, options) => {
			const socket = await Socket.open(gateway, path, options);
			t.defer(() => socket.ws.terminate());
			await socket.next();
			return socket;
		};
		const [key, runner] = [unique(), await create()];
		assert.equal(await admin.call("counter", key, "increment", 7), 7, "the count");
		const id = await admin.idOf("counter", key);
		const client = await admin.must("POST", "/cluster/tokens", { kind: "publishable", allNamespaces: true });
		const server = await admin.must("POST", "/cluster/tokens", { kind: "secret", namespace: "green" });
		const inspect = async (gateway) => {
			const own = atob((await gateway.must("GET", `/actors/${id}/kv/keys/Aw==?namespace=green`)).value);
			return open(admin, `/gateway/${id}/inspector/connect`, { protocols: [`rivet_inspector_token.${own}`] });
		};
		const connect = (gateway) => open(gateway, `/gateway/${id}/connect`, { protocols: ["rivet_encoding.json"] });
		for (const [revoked, socket] of [
			[client.id, await connect(admin.with({ token: client.token }))],
			[server.id, await inspect(admin.with({ token: server.token }))],
			["inspectors", await inspect(admin)],
		]) {
			assert.ok(!socket.closed, `the socket of ${revoked} is closed early`);
			await admin.must("DELETE", `/cluster/tokens/${revoked}`);
			assert.equal(await socket.untilClosed(), { code: 1008, reason: "auth.invalid_token" }, `the close for ${revoked}`);
		}
		await admin.must("DELETE", `/cluster/tokens/${runner.id}`);
		await until("the end of the runner", async () => (await admin.runners()).length === 0);

		await create();
		assert.equal(await until("an answer", () => admin.call("counter", key, "increment", 0)), 7, "the count at the next runner");
		const socket = await connect(admin);
		await until("the removal", async () => (await admin.must("DELETE", "/namespaces/green")).state === "removed");
		await socket.untilClosed();
		await create();
		assert.match((await admin.request("POST", `/gateway/${id}/action/increment`, { args: [1] })).outcome, /not_found/, "the old actor");
		assert.equal(await admin.call("counter", key, "increment", 1), 1, "the count in the new namespace");
	},
};

export default { name: "tenants", start, scenarios };
