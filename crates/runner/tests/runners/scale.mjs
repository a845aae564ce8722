// Many awake and sleeping actors on three nodes, each node with a durable runner of RivetKit 3.0.0. Checks that they keep their states, also
// after kills, and measures what they cost. See README.md.
//   node scale.mjs --clinch FILE --dir DIR [--port N] [--awake N] [--sleeping N] [--bench FILE] [--out FILE]
import { execFileSync } from "node:child_process";
import { readFileSync, writeFileSync } from "node:fs";
import { join, resolve } from "node:path";
import { parseArgs } from "node:util";
import { Score, assert, inParallel, sleep, until } from "./lib/checks.mjs";
import { Cluster } from "./lib/cluster.mjs";

const { values: opt } = parseArgs({
	options: {
		clinch: { type: "string" },
		dir: { type: "string" },
		port: { type: "string", default: "17590" },
		awake: { type: "string", default: "10000" },
		sleeping: { type: "string", default: "100000" },
		bench: { type: "string" },
		out: { type: "string" },
	},
});
const COUNTS = { awake: Number(opt.awake), sleeping: Number(opt.sleeping) };
const CALLERS = 64;
const ATTEMPTS = 4;
/** Actors whose states are read in each check. */
const SAMPLE = 500;
/** Before a measurement, nodes get this long to write their stores. Then idle time is measured for as long. */
const REST_MS = 20_000;
/** The unit of the times in /proc. */
const TICK_MS = 10;

const cluster = new Cluster({ clinch: resolve(opt.clinch), dir: resolve(opt.dir), port: Number(opt.port), bench: opt.bench && resolve(opt.bench) });
const results = { counts: COUNTS, stages: {}, repeatedCalls: {} };
const sum = (numbers) => numbers.reduce((a, b) => a + b, 0);
const runners = () => cluster.runners.filter(({ process }) => process.isAlive);
const gatewayOf = (job) => cluster.gateways[job % cluster.gateways.length];
const startRunners = () => Promise.all(cluster.nodes.map((node) => cluster.startRunner(node, { actors: "many" })));

/** The resident memory without file pages, and the CPU time so far, of some nodes or runners together. */
function usage(owners) {
	const proc = (file) => owners.map(({ process }) => readFileSync(`/proc/${process.pid}/${file}`, "utf8"));
	const ticks = proc("stat").flatMap((stat) => stat.split(") ")[1].split(" ").slice(11, 13).map(Number));
	return { memory: sum(proc("status").map((status) => 1024 * /^RssAnon:\s+(\d+)/m.exec(status)[1])), cpuMs: TICK_MS * sum(ticks) };
}

/** Notes what the three nodes and the three runners use after a stage. */
async function measure(stage) {
	await sleep(REST_MS);
	const before = [usage(cluster.nodes), usage(runners())];
	await sleep(REST_MS);
	const [nodes, ofRunners] = [usage(cluster.nodes), usage(runners())].map((now, index) => ({
		...now,
		idleCpuMsPerSecond: ((now.cpuMs - before[index].cpuMs) * 1000) / REST_MS,
	}));
	const files = execFileSync("du", ["--all", "--block-size=1", "--max-depth=3", "."], { cwd: join(cluster.dir, "cluster"), encoding: "utf8" });
	nodes.disk = {};
	for (const [, bytes, part] of files.matchAll(/^(\d+)\t\.\/node-\d+\/data\/(.+)$/gm)) nodes.disk[part] = (nodes.disk[part] ?? 0) + Number(bytes);
	results.stages[stage] = { nodes, runners: ofRunners };
	return JSON.stringify(results.stages[stage]);
}

/** RivetKit gives up a start when its process gets no CPU for 5 s. So calls that fail in the cluster are counted, and repeated. */
async function call(job, name, number, ...action) {
	for (let attempt = 1; ; attempt++) {
		const { outcome, status, text, body } = await gatewayOf(job).attempt(name, number, ...action);
		if (outcome === "ok") return body.output;
		assert.ok(status >= 500 && attempt < ATTEMPTS, `${name} ${number}: ${outcome}: ${text}`);
		results.repeatedCalls[outcome] = (results.repeatedCalls[outcome] ?? 0) + 1;
	}
}

/** Each actor gets a count of its own: its number. */
function create(name) {
	const numbers = Array.from({ length: COUNTS[name] }, (_, index) => index + 1);
	return inParallel(numbers, CALLERS, async (number, job) => {
		assert.equal(await call(job, name, number, "set", number), number, `the first count of ${name} ${number}`);
	});
}

/** Reads actors that are drawn at random, and returns when each of them was started. */
async function check(name) {
	const starts = [];
	const numbers = new Set(Array.from({ length: Math.min(SAMPLE, COUNTS[name]) }, () => 1 + Math.floor(Math.random() * COUNTS[name])));
	await inParallel(numbers, CALLERS, async (number, job) => {
		const { count, started } = await call(job, name, number, "read");
		assert.equal(count, number, `the count of ${name} ${number}`);
		starts.push(started);
	});
	return starts;
}

/** Waits until the runners have just the awake actors. It gives up only if their number stops changing. */
async function untilOnlyAwake() {
	const running = async () => sum((await cluster.gateway.runners()).map(({ actors }) => actors));
	for (let last = await running(); last !== COUNTS.awake; last = await running()) {
		await until(`${COUNTS.awake} actors on the runners, which have ${last}`, async () => (await running()) !== last, 500);
	}
}

/** Checks that the awake actors run again without a call. Returns how many of a sample were started after `since`. */
async function comeBack(since) {
	await untilOnlyAwake();
	// The list also counts those whose start has only begun.
	await sleep(REST_MS);
	const called = Date.now();
	const starts = await check("awake");
	assert.equal(starts.filter((started) => started >= called).length, 0, "actors that only a call has started");
	return { again: starts.filter((started) => started > since).length, of: starts.length };
}

const steps = {
	async "an empty cluster"() {
		await cluster.up();
		if (opt.bench) {
			await cluster.stop();
			await Promise.all(cluster.nodes.map((node) => cluster.restart(node)));
		}
		await startRunners();
		return await measure("empty");
	},

	async [`${COUNTS.awake} awake actors`]() {
		await create("awake");
		await untilOnlyAwake();
		return await measure("awake");
	},

	async [`${COUNTS.sleeping} sleeping actors beside them`]() {
		const began = Date.now();
		await create("sleeping");
		await untilOnlyAwake();
		const note = await measure("sleeping");
		const called = Date.now();
		assert.ok((await check("sleeping")).every((started) => started >= called), "an actor has not slept");
		results.restartedOfSample = (await check("awake")).filter((started) => started > began).length;
		return note;
	},

	async "a search reads the states of the sleeping actors"() {
		const began = Date.now();
		const found = await cluster.command("actors", "find", "sleeping", "--where", "count>1", "--count");
		results.findMs = Date.now() - began;
		assert.equal(Number(found), COUNTS.sleeping - 1);
		return `${results.findMs} ms`;
	},

	async "the awake actors come back after kill -9 of all runners"() {
		const killed = Date.now();
		await Promise.all(runners().map(({ process }) => process.end("SIGKILL")));
		await startRunners();
		const { again, of } = await comeBack(killed);
		assert.equal(again, of, "actors that were started again");
	},

	async "and after kill -9 of a node with its runner"() {
		const [killed, [victim]] = [Date.now(), runners()];
		await Promise.all([victim.node.process.end("SIGKILL"), victim.process.end("SIGKILL")]);
		await cluster.untilRunners(2);
		const { again, of } = await comeBack(killed);
		assert.ok(again > 0, "no actor of the sample was started again");
		await cluster.restart(victim.node);
		await check("sleeping");
		return `${again} of ${of} were started again`;
	},
};

const score = new Score();
for (const [name, step] of Object.entries(steps)) {
	const hasPassed = await score.run(name, step);
	if (opt.out) writeFileSync(opt.out, `${JSON.stringify(results, null, 2)}\n`);
	if (!hasPassed) break;
}
await cluster.kill();
console.log(`repeated calls: ${JSON.stringify(results.repeatedCalls)}`);
score.exit();
