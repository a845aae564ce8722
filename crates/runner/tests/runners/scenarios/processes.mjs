// How the process of a runner starts and ends: on each runtime, before its node, and during long work.
import { existsSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { assert, unique, until } from "../lib/checks.mjs";
import { program } from "../lib/cluster.mjs";

const isDurableOn = (runtime) => async (t) => {
	const key = unique();
	for (const counts of [[1, 2, 3], [4]]) {
		await t.cluster.untilRunners(0);
		const runner = await t.runner(1, { runtime });
		assert.ok((await t.cluster.gateway.runners())[0].durable, "the runner is plain");
		for (const count of counts) assert.equal(await t.cluster.gateway.call("counter", key, "increment", 1), count, "the count");
		await runner.process.end("SIGKILL");
	}
};

const scenarios = {
	"Bun is durable": isDurableOn(["bun"]),

	"Deno is durable, also behind a shell": isDurableOn(["sh", "-c", 'exec deno run --allow-all "$@"', "sh"]),

	"Node.js is durable in a command that names Deno": isDurableOn(["env", "OTHER=deno", process.execPath]),

	async "a program keeps a path of the engine that names no file, as WebAssembly needs"({ cluster }) {
		const command = [cluster.clinch, "runner", "--endpoint", cluster.gateway.url, "--", "printenv", "RIVET_ENGINE_BINARY"];
		await cluster.launch("variable", command, { RIVET_ENGINE_BINARY: "no-engine" }).exit;
		assert.match(cluster.log("variable"), /^no-engine$/m, "the variable");
	},

	async "runners before their node wait for it, and start no other engine"({ cluster }) {
		await cluster.stop();
		const engine = join(cluster.dir, "engine");
		writeFileSync(engine, '#!/bin/sh\ntouch "$0.started"\n', { mode: 0o755 });
		const variables = { RIVET_ENGINE_BINARY: engine, RIVET_ENGINE_BINARY_PATH: engine, RIVET_RUN_ENGINE_PORT: `${cluster.port}` };
		const spawn = (options) => cluster.spawnRunner(cluster.node(1), { rivetkit: "2.3.19", variables, ...options });
		const [plain, ...durable] = [{ isPlain: true }, {}, {}, { rivetkit: "3.0.0" }].map(spawn);
		for (const { log } of durable) await until("a runner that waits", () => cluster.log(log).includes("waits until a node serves"));
		await durable[0].process.end("SIGTERM");
		await until("the plain runner to give up", () => cluster.log(plain.log).includes("serve errored"));
		await cluster.dev();
		await cluster.untilRunners(2);
		assert.ok(!existsSync(`${engine}.started`), "the other engine was started");
	},
};

export const starts = { name: "starts", start: (cluster) => cluster.dev(), scenarios };

const agents = (cluster) => cluster.dev("--", ...program({ actors: "lasting" })).then(() => cluster.untilRunners(1));

export const stops = {
	name: "stops",
	start: agents,
	scenarios: {
		async "SIGTERM waits for a call and a schedule within the grace period of their actors"({ cluster, isThorough }) {
			const [called, planned] = [unique(), unique()];
			await cluster.gateway.call("agent", planned, "plan", isThorough ? 75_000 : 38_000);
			const answer = cluster.gateway.attempt("agent", called, "think", 38_000);
			for (const key of [called, planned]) await cluster.untilSeen(key, "thinks");
			await cluster.stop();
			assert.equal((await answer).body, { output: 1 }, "the answer");
			await agents(cluster);
			for (const key of [called, planned]) {
				assert.equal([await cluster.gateway.call("agent", key, "thoughts"), cluster.seen(key, "thinks")], [1, 1], "ended and begun runs");
			}
		},

		async "SIGTERM ends a runner whose node is gone"(t) {
			const runner = await t.runner(1);
			await t.cluster.gateway.call("counter", unique(), "increment", 1);
			await t.cluster.node(1).process.end("SIGKILL");
			await runner.process.end("SIGTERM");
		},
	},
};
