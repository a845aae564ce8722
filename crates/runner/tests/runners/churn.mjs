// Light load on live data of a constant size: three nodes with a durable runner and automatic backups. Memory, descriptors and disk must
// level off. Writes its samples to DIR/samples.jsonl.
//   node churn.mjs --clinch FILE --dir DIR [--port N] [--minutes N]
import { execFileSync, spawnSync } from "node:child_process";
import { randomBytes } from "node:crypto";
import { appendFileSync, readFileSync, readdirSync } from "node:fs";
import { join, resolve } from "node:path";
import { parseArgs } from "node:util";
import { createClient } from "rivetkit-3.0.0/client";
import { Score, assert, sleep, soon, until } from "./lib/checks.mjs";
import { Cluster } from "./lib/cluster.mjs";

const { values: opt } = parseArgs({
	options: {
		clinch: { type: "string" },
		dir: { type: "string" },
		port: { type: "string", default: "17590" },
		minutes: { type: "string", default: "120" },
	},
});
assert.ok(opt.minutes >= 1, `--minutes is ${opt.minutes}: give a number of at least 1`);
const DURATION_MS = opt.minutes * 60_000;
const SAMPLES = 120;
/** The default of `storage.log-mib`. */
const LOG_MIB = 2048;

const cluster = new Cluster({ clinch: resolve(opt.clinch), dir: resolve(opt.dir), port: Number(opt.port) });
const backups = join(cluster.dir, "backups");
await cluster.up();
await cluster.command("set", "backup", backups);
const runner = await cluster.startRunner(cluster.node(1), { actors: "churn" });
const clients = cluster.gateways.map(({ url }) => createClient({ endpoint: url }));
const end = Date.now() + DURATION_MS;
const text = (length) => randomBytes(length / 2).toString("hex");

/** Calls some actors in turns. Each must answer with the number of its calls. */
const counting = (name, actors, action, argument) => async (gateway, round) => {
	assert.equal(await gateway.call(name, `kept-${round % actors}`, action, argument()), Math.floor(round / actors) + 1);
};

/** Creates an actor, and destroys the one of 20 rounds ago. */
const replacing = (name, action, argument) => async (gateway, round) => {
	await gateway.call(name, `new-${round}`, action, argument());
	if (round >= 20) await gateway.must("DELETE", `/actors/${await gateway.idOf(name, `new-${round - 20}`)}?namespace=default`);
};

const connecting = (name, action, argument) => async (_, round) => {
	const connection = clients[round % clients.length].getOrCreate(name, ["room"]).connect();
	assert.equal(await soon("the answer on a connection", connection[action](argument())), round + 1);
	await connection.dispose();
};

/** The milliseconds between rounds, and one round. */
const LOADS = {
	"Rust states": [200, counting("counter", 200, "increment", () => 1)],
	"Rust KV": [200, (gateway, round) => gateway.call("kvStore", round % 25, "put", String(round % 1000), text(5000))],
	"new Rust actors with SQL": [1000, replacing("tenant", "add", () => text(200))],
	"new Rust actors with workflows": [1000, replacing("purchase", "start", () => 500)],
	"connections to Rust": [1000, connecting("counter", "increment", () => 1)],
	"TypeScript states, SQL and schedules": [1000, counting("journal", 10, "write", () => text(1000))],
	"new TypeScript actors": [4000, replacing("journal", "write", () => text(1000))],
	"connections to TypeScript": [2000, connecting("journal", "write", () => text(100))],
};

async function repeat(pauseMs, work) {
	let round = 0;
	for (; Date.now() < end; round++) await Promise.all([work(cluster.gateways[round % cluster.nodes.length], round), sleep(pauseMs)]);
	return `${round} rounds`;
}

/** Ignores the status of `du`, because files vanish while it runs. */
const diskMib = (...args) => parseInt(spawnSync("du", ["-sk", ...args], { encoding: "utf8" }).stdout) / 1024;

const samples = [];
function sample() {
	const now = { "backups, MiB": diskMib(backups) };
	for (const { id, process } of [...cluster.nodes, runner]) {
		const name = id ? `node ${id}` : "runner";
		now[`${name}: memory, MiB`] = /^RssAnon:\s+(\d+)/m.exec(readFileSync(`/proc/${process.pid}/status`, "utf8"))[1] / 1024;
		now[`${name}: descriptors`] = readdirSync(`/proc/${process.pid}/fd`).length;
		if (!id) continue;
		const data = join(cluster.dir, `cluster/node-${id}/data`);
		now[`${name}: store, MiB`] = diskMib("--exclude=log", data);
		now[`${name}: log, MiB`] = diskMib(join(data, "log"));
	}
	samples.push(now);
	appendFileSync(join(cluster.dir, "samples.jsonl"), `${JSON.stringify(now)}\n`);
}

function judge(name) {
	const values = samples.map((one) => one[name] || 0);
	const quarters = [0, 1, 2, 3].map((n) => values.slice((n * values.length) / 4, ((n + 1) * values.length) / 4).sort((a, b) => a - b));
	const medians = quarters.map((quarter) => quarter[quarter.length >> 1]);
	const figures = `medians of the quarters ${medians.map(Math.round).join(", ")}; at most ${Math.round(Math.max(...values))}`;
	if (name.startsWith("backups")) {
		// Cuts are kept for seven days.
		const [earlier, later] = [medians[2] - medians[1], medians[3] - medians[2]];
		assert.ok(later > 0 && later <= 1.5 * earlier, `the growth is not steady: ${figures}`);
	} else if (name.includes("log")) {
		assert.ok(Math.max(...values) <= LOG_MIB, `above the limit: ${figures}`);
	} else {
		// Caches fill in the first quarter.
		assert.ok(medians[3] <= 1.1 * quarters[1].at(-1) + 2, `still growing: ${figures}`);
	}
	return figures;
}

const score = new Score();
const loops = Object.entries({ ...LOADS, samples: [DURATION_MS / SAMPLES, sample] });
await Promise.all(loops.map(([name, loop]) => score.run(name, () => repeat(...loop))));
for (const name of Object.keys(samples[0])) await score.run(name, () => judge(name));

await score.run("the replicas agree, and the backup has the last write", async () => {
	const count = await cluster.gateway.call("journal", "room", "write", "last");
	const written = Date.now();
	await cluster.command("verify");
	const restored = new Cluster({ ...cluster, dir: join(cluster.dir, "restored"), port: cluster.port + 5 });
	const cuts = () => JSON.parse(execFileSync(cluster.clinch, ["backup", "ls", "--json", backups], { maxBuffer: Infinity }));
	// A cut may be dated after it began. The second one has certainly begun after the write.
	await until("two cuts after the last write", () => cuts().filter(({ time }) => Date.parse(time) > written).length >= 2, 1000);
	await cluster.stop();
	await restored.up({ restore: backups });
	await restored.command("resume");
	await restored.startRunner(restored.node(1), { actors: "churn", token: restored.gateway.token });
	assert.equal(await until("an answer", () => restored.gateway.call("journal", "room", "write", "next")), count + 1);
	await restored.stop();
});
score.exit();
