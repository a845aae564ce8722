// The conformance cases of the gateway, with TypeScript actors on three nodes. See README.md.
//   node conformance.mjs --clinch FILE --dir DIR [--port N] [--runner REGEX] [--filter REGEX] [--jobs N] [--all]
import { execFile } from "node:child_process";
import { readFileSync, writeFileSync } from "node:fs";
import { join, resolve } from "node:path";
import { parseArgs } from "node:util";
import { buildActors } from "./actors/reference.mjs";
import { Score, assert, unique, until } from "./lib/checks.mjs";
import { Cluster, program, WASM_VARIABLES } from "./lib/cluster.mjs";
import { PART, RUNNERS } from "./versions.mjs";

const CASES = join(import.meta.dirname, "../../../gateway/tests/conformance/run.mjs");
/** Cases that measure time, and so may fail on a busy machine. They run after the others, and only they are repeated. */
const TIMED = "^schedule|do not block each other|over actionTimeout";

const { values: opt } = parseArgs({
	options: {
		clinch: { type: "string" },
		dir: { type: "string" },
		port: { type: "string", default: "17510" },
		runner: { type: "string", default: "" },
		filter: { type: "string" },
		jobs: { type: "string", default: "6" },
		all: { type: "boolean", default: false },
	},
});

/** The process that runs cases. */
let running;
process.on("exit", () => running?.kill("SIGKILL"));

async function start(cluster, { rivetkit, isServerless, isDurable, runtime, isWasm, isWorker }) {
	const serverless = isServerless ? cluster.port + 9 : undefined;
	const options = [...(serverless ? ["--serverless", `http://127.0.0.1:${serverless}/api/rivet`] : []), ...(isDurable ? [] : ["--no-preload"])];
	const variables = isWasm ? WASM_VARIABLES : {};
	await cluster.up({ variables, rest: [...options, "--", ...program({ rivetkit, actors: "reference", serverless, runtime, isWasm, isWorker })] });
	if (!serverless) await cluster.untilRunners(3);
}

/** The example actors have the same names, and would pass the cases too. Only the TypeScript actors have the action `servedBy`. */
async function proveTypeScript(cluster, { rivetkit, isServerless, isDurable, isOld }) {
	const queue = rivetkit === "2.0.33" ? undefined : () => {};
	const names = Object.keys(buildActors({ actor: () => {}, queue })).sort();
	const listed = async () => Object.keys((await cluster.gateway.must("GET", "/actors/names?namespace=default")).names).sort();
	await until("the names of the actors", async () => (await listed()).length > 0);
	assert.equal(await listed(), names, "the names of all actors");
	// That one refuses each call.
	for (const [index, name] of names.filter((name) => name !== "badOnConnect").entries()) {
		const gateway = cluster.gateways[index % 3];
		const path = gateway.path(name, unique(), "action/servedBy");
		const { output } = await gateway.must("POST", path, { args: [] }, { authorization: "Bearer my-token" });
		const served = output.wrapped ?? output;
		assert.equal(served.rivetkit, rivetkit, `the RivetKit of ${name}`);
		assert.ok(cluster.runners.some((runner) => runner.process.pid === served.pid), `${name} runs in the unknown process ${served.pid}`);
	}
	for (const { durable, serverless, hidden_names } of await cluster.gateway.runners()) {
		const expected = { durable: Boolean(isDurable), serverless: Boolean(isServerless && !isOld), hidden_names: [] };
		assert.equal({ durable, serverless, hidden_names }, expected, "a runner");
	}
}

/** Runs the cases with the client of the runner's version, through the last node. Returns their results. */
async function runCases(cluster, { rivetkit, cases = rivetkit, quirks = [], impossible = [], isWhole, hasOneTimer }) {
	const wanted = opt.filter ?? (opt.all || isWhole ? "" : PART.join("|"));
	const leftOut = impossible.map((pattern) => `(?!.*(?:${pattern}))`).join("");
	const common = ["--client", cases, "--package", `rivetkit-${rivetkit}`, "--timeout", "60000", ...quirks.flatMap((name) => ["--quirk", name])];
	const run = async (name, condition, options) => {
		const [results, log] = ["json", "log"].map((ending) => join(cluster.dir, `${name}.${ending}`));
		const args = [CASES, ...common, ...options, "--filter", `^${leftOut}${condition}.*(?:${wanted})`, "--json", results];
		const env = { ENDPOINT: cluster.gateway.url, NODE_COMPILE_CACHE: process.env.NODE_COMPILE_CACHE };
		await new Promise((ended) => {
			running = execFile(process.execPath, args, { env }, (_, output, errors) => ended(writeFileSync(log, output + errors)));
		});
		for (const [line] of readFileSync(log, "utf8").matchAll(/^.*: once more, .*$/gm)) console.log(line);
		return JSON.parse(readFileSync(results, "utf8")).results;
	};
	return [
		...(await run("cases", `(?!.*(?:${TIMED}))`, ["--jobs", opt.jobs])),
		...(await run("timed", `(?=.*(?:${TIMED}))`, ["--jobs", hasOneTimer ? "1" : "3", "--repeat", "2"])),
	];
}

const score = new Score();
for (const runner of RUNNERS.filter(({ name }) => new RegExp(opt.runner).test(name))) {
	if (!runner.inGate && !opt.all && !opt.runner) {
		console.log(`SKIP runner ${runner.name}: a soak, which runs with --all`);
		continue;
	}
	const dir = resolve(join(opt.dir, runner.name.replaceAll(" ", "-")));
	const cluster = new Cluster({ clinch: resolve(opt.clinch), dir, port: Number(opt.port) });
	await score.run(`runner ${runner.name}: TypeScript answers, and no runner crashes`, async () => {
		await start(cluster, runner);
		await proveTypeScript(cluster, runner);
		const results = await runCases(cluster, runner);
		const { passed = [], failed = [], skipped = [] } = Object.groupBy(results, ({ status }) => status);
		for (const { id, error } of failed) console.log(`FAIL runner ${runner.name}: ${id}\n     ${error}`);
		for (const { id, why } of skipped) console.log(`SKIP runner ${runner.name}: ${id}: ${why}`);
		if (!opt.all && !opt.filter && !runner.isWhole) console.log(`SKIP runner ${runner.name}: the other cases: a soak, which runs with --all`);
		score.passed += passed.length;
		score.failed += failed.length;
		const counts = `${passed.length} cases passed, ${failed.length} failed`;
		assert.ok(passed.length + failed.length > 0, "no case has run");
		assert.ok(cluster.runners.every(({ process }) => process.isAlive), `a runner has ended: see ${dir}; ${counts}`);
		return counts;
	});
	await cluster.kill();
}
score.exit();
