// What a pool admits by default: no plain runner, and no actor before its first runner.
import { execFile } from "node:child_process";
import { mkdirSync, writeFileSync } from "node:fs";
import { dirname, join } from "node:path";
import { promisify } from "node:util";
import { PATIENCE_MS, assert, unique, until } from "../lib/checks.mjs";
import { program } from "../lib/cluster.mjs";

const inPool = async ({ gateway }, pool) => (await gateway.runners()).filter(({ name }) => name === pool);
const untilIn = (cluster, pool) => until(`a runner in pool ${pool}`, async () => (await inPool(cluster, pool))[0]);
const increment = ({ gateway }, key, pool) =>
	gateway.request("POST", gateway.path("counter", key, "action/increment").replace("runner=default", `runner=${pool}`), { args: [1] });

/** Starts a command for as long as the scenario lasts. */
function launch(t, pool, command, variables) {
	const child = t.cluster.launch(pool, command, { RIVET_ENDPOINT: t.cluster.gateway.url, RIVET_POOL: pool, ...variables });
	t.defer(() => child.end("SIGKILL"));
}

/** Starts a runner without `clinch runner`, and waits until it is refused. */
async function refuses(t, pool) {
	launch(t, pool, program(), { RIVET_ENGINE_BINARY_PATH: "/dev/null", RIVET_RUN_SERVICES: "0" });
	const remedies = new RegExp(`a runner is refused.*clinch runner --.*clinch pools set ${pool} --allow-plain`);
	await until("the refusal", () => remedies.test(t.cluster.log("dev")));
	assert.equal(await inPool(t.cluster, pool), [], "the runners");
}

const scenarios = {
	async "a plain runner is refused until its pool allows it"(t) {
		const { cluster } = t;
		await refuses(t, "bare");
		await cluster.command("pools", "set", "bare", "--allow-plain");
		assert.equal((await untilIn(cluster, "bare")).durable, false, "durable");
		const allows = async () => (await cluster.gateway.must("GET", "/pools/bare")).pool.allow_plain;
		await cluster.command("pools", "set", "bare");
		assert.equal(await allows(), true, "the setting after another change");
		await cluster.command("pools", "set", "bare", "--no-allow-plain");
		assert.equal(await allows(), false, "the setting");
	},

	async "--no-preload admits its own runner, and no other"(t) {
		await t.runner(1, { pool: "meant", isPlain: true });
		const { durable, rivetkit } = await untilIn(t.cluster, "meant");
		assert.equal([durable, rivetkit], [false, "3.0.0"], "the runner");
		assert.equal((await t.cluster.gateway.must("GET", "/pools/meant")).pool.allow_plain, false, "the setting");
	},

	async "a script that replaces NODE_OPTIONS keeps the preload"(t) {
		const { clinch, dir } = t.cluster;
		const [node, ...rest] = program();
		const variables = { HOME: join(dir, "home"), PATH: `${dirname(node)}:${process.env.PATH}` };
		mkdirSync(variables.HOME, { mode: 0o700 });
		writeFileSync(join(dir, "start.sh"), 'export NODE_OPTIONS=--max-old-space-size=512\nexec node "$@"\n');
		launch(t, "script", [clinch, "runner", "--", "sh", "start.sh", ...rest], variables);
		assert.equal((await untilIn(t.cluster, "script")).durable, true, "durable");
	},

	async "the command fails if its program loses the preload"(t) {
		const { clinch, dir, gateway } = t.cluster;
		const [node] = program();
		// As Yarn does, a process with the preload runs a script whose `node` is not that of the PATH.
		const manager = `require("node:child_process").spawn("env", ["NODE_OPTIONS=", ...process.argv.slice(1)], { stdio: "inherit" })
			.on("exit", (code) => process.exit(code))`;
		const options = { cwd: dir, env: { PATH: process.env.PATH }, timeout: PATIENCE_MS };
		const args = ["runner", "--endpoint", gateway.url, "--pool", "lost", "--", node, "-e", manager, ...program()];
		const { code, stderr } = await promisify(execFile)(clinch, args, options).catch((error) => error);
		assert.equal(code, 1, "its exit code");
		assert.match(stderr, /has lost the preload, because NODE_OPTIONS/, "its error");
	},

	async "an actor that has never started leaves an unknown pool"(t) {
		const [{ cluster }, key] = [t, unique()];
		await t.runner(1, { pool: "right" });
		await cluster.command("pools", "set", "removed");
		await cluster.gateway.must("PUT", "/actors", { name: "counter", key, pool: "removed" });
		await cluster.command("pools", "rm", "removed");
		assert.equal((await increment(cluster, key, "right")).body.output, 1, "the count");
	},

	async "a call waits for the first runner of its pool, and otherwise creates nothing"(t) {
		const [{ cluster }, key, other] = [t, unique(), unique()];
		await t.runner(1);
		const wrong = [increment(cluster, key, "defualt"), cluster.gateway.request("PUT", "/actors", { name: "counter", key, pool: "defualt" })];
		const early = increment(cluster, other, "late");
		await t.runner(1, { pool: "late" });
		assert.equal((await early).body.output, 1, "the count of the early call");
		assert.equal((await increment(cluster, other, "defualt")).body.output, 2, "the count of an actor that exists");
		for (const { outcome, body } of await Promise.all(wrong)) {
			assert.equal(outcome, "503 guard.no_runner", "a call with an unknown pool");
			assert.match(body.message, /clinch pools set defualt/, "its message");
			assert.match(body.message, /NODE_OPTIONS.*--allow-plain/, "its hint at refused runners");
		}
		assert.equal(await cluster.gateway.idOf("counter", key), undefined, "the actor");
		assert.equal((await increment(cluster, key, "default")).body.output, 1, "the count");
	},
};

export default { name: "pools", start: (cluster) => cluster.dev(), scenarios };
