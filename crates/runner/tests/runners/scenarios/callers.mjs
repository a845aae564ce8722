// Callers that leave or are refused. The runner is at node 1, and the nodes run the example `with_typescript`.
import { dirname, join } from "node:path";
import { setTimeout as delay } from "node:timers/promises";
import { assert, unique, until } from "../lib/checks.mjs";

/** A call is dropped only after it has waited for a second. */
const LEAVE_MS = 1500;

async function start(cluster) {
	cluster.clinch = join(dirname(cluster.clinch), "examples/with_typescript");
	await cluster.up();
	await cluster.startRunner(cluster.node(1), { actors: "callers" });
}

/** Opens a transaction. Returns the function that ends it. */
async function block(cluster, key) {
	const blocking = cluster.gateway.call("counter", key, "block");
	await cluster.untilSeen(key, "blocks");
	return () => (cluster.tell(key, "goes on"), blocking);
}

/** The id of a new actor that has started, and is on no runner. */
async function sleeper(cluster, key) {
	await cluster.gateway.call("counter", key, "sleep");
	await cluster.untilSeen(key, "sleeps");
	return cluster.gateway.idOf("counter", key);
}

async function needsFlag(cluster, key, id) {
	assert.match(await cluster.command("actors", "destroy", id).catch(({ stderr }) => stderr), /--skip-hook/, "the refusal");
	assert.equal(await cluster.gateway.idOf("counter", key), id, "the actor after the refusal");
	await cluster.command("actors", "destroy", id, "--skip-hook");
	assert.equal([await cluster.gateway.idOf("counter", key), cluster.seen(key, "destroyed")], [undefined, 0], "the actor, and the runs of its hook");
}

const scenarios = {
	async "a call does not begin after its caller has left any node"({ cluster }) {
		const key = unique();
		const release = await block(cluster, key);
		const staying = cluster.gateway.call("counter", key, "wait");
		await delay(LEAVE_MS / 3);
		const leave = (gateway) => gateway.fetch(gateway.path("counter", key, "action/wait"), { method: "POST", body: '{"args":[]}', signal: AbortSignal.timeout(LEAVE_MS) });
		await Promise.allSettled(cluster.gateways.map(leave));
		await delay(LEAVE_MS / 3);
		await Promise.all([release(), staying]);
		await cluster.gateway.call("counter", key, "wait");
		assert.equal(cluster.seen(key, "has waited"), 2, "the transactions");
	},

	async "a send waits for an overloaded actor"(t) {
		const [{ cluster }, { gateway }, key] = [t, t.cluster, unique()];
		const release = await block(cluster, key);
		const connection = (await t.client(gateway)).counter.getOrCreate([key]).connect();
		const refusal = await Promise.race(Array.from({ length: 1100 }, () => connection.wait().catch((error) => error)));
		assert.equal(refusal.code, "actor_overloaded", "the refusal");
		await gateway.call("report", key, "countLater", key);
		const { status } = await until("the send in the list", async () => (await gateway.must("GET", "/cluster/sends")).sends[0]);
		assert.equal(status, "waiting", "the send");
		await connection.dispose();
		await release();
		await until("the send", async () => (await gateway.call("counter", key, "increment", 0)) > 0);
		assert.equal(await gateway.call("counter", key, "increment", 0), 1, "the count");
	},

	async "an action that passes on a refusal does not run again for its key"({ cluster: { gateway } }) {
		for (const action of ["passOnRefusal", "passOnRefusalInHook"]) {
			const key = unique();
			for (let attempt = 0; attempt < 2; attempt++) {
				const { body } = await gateway.request("POST", gateway.path("counter", key, `action/${action}`), { args: [] }, { "idempotency-key": "one" });
				assert.equal([body.code, body.message], ["actor_overloaded", "an inner call was refused"], `the error of ${action}`);
			}
			assert.equal(await gateway.call("counter", key, "increment", 0), 1, `the count after ${action}`);
		}
	},

	async "each way into an undeclared queue stores its message or refuses it"({ cluster: { gateway } }) {
		const key = unique();
		await gateway.call("counter", key, "increment", 0);
		const id = await gateway.idOf("counter", key);
		for (const path of [gateway.path("counter", key, "queue/other"), `/gateway/${id}/queue/other`]) {
			assert.equal((await gateway.request("POST", path, { name: "other", body: 1 })).body.code, "queue_not_declared", path);
		}
		await gateway.call("counter", key, "sendToSelf", "other", "own");
		assert.equal(await gateway.call("counter", key, "take", "other"), "own", "the actor's own message");
		await gateway.must("POST", `/gateway/${id}/inspector/queue`, { name: "other", body: "inspector" });
		assert.equal(await gateway.call("counter", key, "take", "other"), "inspector", "the inspector's message");
	},

	async "the hook of an actor that cannot start is skipped only with the flag"({ cluster }) {
		const key = unique();
		const id = await sleeper(cluster, key);
		cluster.tell(key, "is broken");
		await needsFlag(cluster, key, id);
	},

	async "the hook of a paused actor is skipped only with the flag"({ cluster }) {
		const key = unique();
		const id = await sleeper(cluster, key);
		await cluster.command("actors", "pause", id);
		await needsFlag(cluster, key, id);
	},

	async "headers and parameters have one limit in both languages"({ cluster: { gateway } }) {
		const headersOf = (bytes) => ({ cookie: "c".repeat(bytes), "x-rivet-conn-params": JSON.stringify("p".repeat(bytes)) });
		for (const [name, action, args] of [["counter", "increment", [1]], ["report", "rename", ["a"]]]) {
			const statusOf = async (bytes) => (await gateway.request("POST", gateway.path(name, unique(), `action/${action}`), { args }, headersOf(bytes))).status;
			assert.equal([await statusOf(30_000), await statusOf(33_000)], [200, 431], name);
		}
	},

	async "a destruction waits for a runner that has the type of its actor"(t) {
		const [{ cluster }, key] = [t, unique()];
		const id = await sleeper(cluster, key);
		await t.runner(2, { actors: "patches" });
		await cluster.runners[0].process.end("SIGTERM");
		const destroying = cluster.gateway.must("DELETE", `/actors/${id}?namespace=default`);
		await Promise.all([destroying, cluster.startRunner(cluster.node(1), { actors: "callers" })]);
		assert.equal(cluster.seen(key, "destroyed"), 1, "runs of onDestroy");
	},
};

export default { name: "callers", start, scenarios };
