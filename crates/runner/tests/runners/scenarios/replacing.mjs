// Runners are replaced without harm: after a blocked event loop, in a deploy, and when their node stops.
import { setTimeout as delay } from "node:timers/promises";
import { assert, unique, until } from "../lib/checks.mjs";

const actors = "as-on-rivet";

/** Blocks the first of two runners. Returns it when its other actor answers again. */
async function block(t, options) {
	const [{ cluster }, key] = [t, unique()];
	await cluster.untilRunners(0);
	const runner = await t.runner(1, { actors, ...options });
	await cluster.gateway.call("thing", key, "key");
	(await t.client(cluster.gateway)).thing.getOrCreate([key]).connect().block().catch(() => {});
	const other = await t.runner(2, { actors });
	await until("the actor on the other runner", async () => (await cluster.runnerOf("thing", key)) === other);
	return runner;
}

const endsItself = (runtime) => async (t) => {
	const runner = await block(t, { runtime, variables: { CLINCH_BLOCKED_SECONDS: "4" } });
	await until("the end of the runner", () => !runner.process.isAlive);
	assert.match(t.cluster.log(runner.log), /event loop has been blocked for 4 s/, "its log");
};

const scenarios = {
	"a blocked runner ends itself": endsItself(),

	"a blocked runner ends itself on Bun": endsItself(["bun"]),

	"a blocked runner ends itself on Deno": endsItself(["deno", "run", "--allow-all"]),

	async "a blocked plain runner becomes a reserve"(t) {
		await block(t, { isPlain: true });
		await until("its status", async () => (await t.cluster.gateway.runners()).some(({ status }) => status === "reserve"));
	},

	async "running actors are spread in a deploy, and not for an added runner"(t) {
		const { gateway } = t.cluster;
		await t.cluster.untilRunners(0);
		await t.runner(1, { actors });
		await Promise.all(Array.from({ length: 30 }, () => gateway.call("thing", unique(), "key")));
		await t.runner(2, { actors });
		await delay(4000);
		assert.ok((await gateway.runners()).some((runner) => runner.actors >= 30), "actors have moved");
		const next = { actors, variables: { RIVET_NODE_VERSION: "2" } };
		const loads = async () => (await gateway.runners()).filter(({ version }) => version === 2).map((runner) => runner.actors);
		await t.runner(1, next);
		await until("moved actors", async () => (await loads())[0] >= 30);
		await Promise.all([2, 3].map((node) => t.runner(node, next)));
		await until("spread actors", async () => (await loads()).every((load) => load >= 6));
	},

	async "the start of a runner keeps the settings of its pool"(t) {
		const { cluster } = t;
		const drains = async () => (await cluster.gateway.must("GET", "/pools/kept")).pool.drain_on_version_upgrade;
		await cluster.command("pools", "set", "kept", "--drain-on-upgrade", "false");
		await Promise.all(["3.0.0", "2.3.19"].map((rivetkit) => t.runner(1, { actors, rivetkit, pool: "kept" })));
		assert.equal(await drains(), false, "after the starts");
		await cluster.command("pools", "set", "kept", "--drain-on-upgrade", "true");
		assert.equal(await drains(), true, "after the command");
	},

	async "actors stay on a runner that stops for the delay of their pool"(t) {
		const [{ gateway }, key] = [t.cluster, unique()];
		await t.cluster.untilRunners(0);
		const runner = await t.runner(1, { actors, rivetkit: "2.3.19" });
		await gateway.call("thing", key, "key");
		assert.equal((await gateway.must("PUT", "/pools/default", { actor_eviction_delay: 4 })).pool.actor_eviction_delay, 4, "the setting");
		const began = Date.now();
		await runner.process.end("SIGTERM");
		assert.ok(Date.now() - began >= 4000, "the actors have left early");
	},

	async "a node that stops waits for the actions of its runner and of its gateway"(t) {
		const [{ cluster }, keys] = [t, [unique(), unique()]];
		await cluster.untilRunners(0);
		await t.runner(1, { actors });
		for (const [index, node] of [cluster.node(3), cluster.node(1)].entries()) {
			// The longer one outlasts the default grace period.
			const answer = cluster.gateway.attempt("thing", keys[index], "work", t.isThorough ? 30_000 : 12_000);
			await cluster.untilSeen(keys[index], "works");
			await node.process.end("SIGTERM");
			assert.equal((await answer).body, { output: "done" }, `the answer after the stop of node ${node.id}`);
			await cluster.restart(node);
		}
	},
};

export default { name: "replacing", start: (cluster) => cluster.up(), scenarios };
