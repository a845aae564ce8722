// Runs an ordinary application on three nodes through deploys, faults and upgrades. README.md has the options and the invariants.
import { createHash } from "node:crypto";
import { basename, resolve } from "node:path";
import { parseArgs } from "node:util";
import { Score, assert } from "../lib/checks.mjs";
import { Cluster } from "../lib/cluster.mjs";
import { BEHIND_BALANCER, startBalancer } from "./balancer.mjs";
import { FAULTS } from "./faults.mjs";
import { Fleet } from "./fleet.mjs";
import { Invariants } from "./invariants.mjs";
import { Load } from "./load.mjs";
import { NaiveInvariants } from "./naive-invariants.mjs";
import { deploy, quietDay, replaceNodes, replaceRunners, rollBack, rollForward, rollingRestart, untilCampaignIsDone } from "./operations.mjs";
import { Providers } from "./providers.mjs";
import { Services } from "./services.mjs";
import { Visitors } from "./visitors.mjs";

const { values: opt } = parseArgs({
	options: {
		clinch: { type: "string" },
		dir: { type: "string" },
		port: { type: "string", default: "17560" },
		faults: { type: "string", default: "3" },
		seed: { type: "string", default: "1" },
		rivetkit: { type: "string", default: "3.0.0" },
		runtime: { type: "string", default: process.execPath },
		"no-preload": { type: "boolean", default: false },
		"upgrade-from": { type: "string" },
		all: { type: "boolean", default: false },
	},
});
assert.match(opt.faults, /^\d+$/, "--faults");
assert.oneOf(opt.rivetkit, ["3.0.0", "2.3.19"], "--rivetkit");
assert.oneOf(basename(opt.runtime), ["node", "bun", "deno"], "the program of --runtime");

process.env.RIVET_LOG_LEVEL ??= "silent";
// The variables of the machine must not send traces or queries elsewhere.
for (const name of Object.keys(process.env)) if (/^(OTEL_|PG)/.test(name)) delete process.env[name];

/** Each purpose has its own sequence, so that the timing of the load does not change the order of the faults. */
function randomFor(purpose) {
	let draws = 0;
	const below = (limit) => createHash("sha256").update(`${opt.seed} ${purpose} ${draws++}`).digest().readUInt32BE() % limit;
	return { below, pick: (items) => items[below(items.length)] };
}

const [clinch, first] = [resolve(opt.clinch), resolve(opt["upgrade-from"] ?? opt.clinch)];
const runners = opt.all ? 3 : 2;
const cluster = new Cluster({ clinch: first, dir: resolve(opt.dir), port: Number(opt.port) });
const services = new Services();
const fleet = new Fleet(cluster, { clinch: first, isPlain: opt["no-preload"], runtime: opt.runtime });
const load = new Load(cluster, fleet, randomFor("load"));
const providers = new Providers(opt.all);
const t = { cluster, services, providers, fleet, load, faults: [], restarts: [], random: randomFor("moments") };
const invariants = new Invariants(t);
const score = new Score();

async function start() {
	await Promise.all([services.start(cluster), cluster.up({ settings: BEHIND_BALANCER })]);
	fleet.variables = { ...services.variables, PROVIDERS_URL: await providers.start(), SHOP_RIVETKIT: opt.rivetkit };
	await Promise.all(cluster.nodes.slice(0, runners).map((node) => fleet.start(node)));
	await fleet.untilReady();
	await load.start(opt.rivetkit);
	await (opt["upgrade-from"] ? load.progress() : startNaivePart());
}

/** It needs promises that neither plain runners nor the last release make. */
async function startNaivePart() {
	if (fleet.isPlain) return;
	const visitors = new Visitors({ fleet, providers, random: randomFor("visitors"), isLong: opt.all });
	await visitors.start(await startBalancer(cluster, process.env.REPOSITORY));
	t.visitors = visitors;
	t.naive = new NaiveInvariants(t);
}

async function exit() {
	await services.stop();
	score.exit();
}

async function recover() {
	assert.equal(fleet.runners.length, runners, "the runners that have started");
	await fleet.untilReady();
	await Promise.all([load.progress(), invariants.untilTraced()]);
}

/** After each step, all users must be served, traces must arrive, and the invariants must hold. */
async function step(name, body, ...args) {
	let hasRecovered = false;
	await score.run(name, async () => {
		let failure;
		const keep = (error) => void (failure ??= error);
		const [note] = await Promise.all([body(t, ...args).catch(keep), t.visitors?.mailInOutage()]);
		await recover().then(() => (hasRecovered = true), keep);
		await invariants.check(failure, t.naive);
		return note;
	});
	// Each further step would only wait for its timeout.
	if (!hasRecovered) await exit();
}

async function upgrade() {
	await step("new runners on old nodes", replaceRunners, clinch);
	for (const [name, fault] of Object.entries(FAULTS)) await step(`new runners on old nodes: ${name}`, fault);
	await step("back to old runners", replaceRunners, first);
	await step("old runners on new nodes", replaceNodes, clinch);
	for (const [name, fault] of Object.entries(FAULTS)) await step(`old runners on new nodes: ${name}`, fault);
	await step("new runners on new nodes", replaceRunners, clinch);
	await step("the naive part starts", startNaivePart);
}

/** Each promise of the naive part has a line of its own. */
async function finishNaivePart() {
	if (!t.naive) return;
	await t.visitors.stop();
	await Promise.all(Object.entries(t.naive.atEnd()).map(([name, check]) => score.run(name, check)));
}

async function finish(naivePart) {
	await load.stop();
	if (!fleet.isPlain) await invariants.untilWorkIsDone();
	await naivePart;
	await invariants.check(undefined, t.naive);
	const outcomes = Map.groupBy(load.calls, (call) => (call.isAcknowledged ? "acknowledged" : call.attempts.at(-1).outcome));
	const calls = Array.from(outcomes, ([outcome, all]) => `${all.length} × ${outcome}`).join(", ");
	return `${calls}; ${load.events.length} events; slowest /health ${fleet.slowestCheckMs} ms`;
}

if (await score.run(`the shop starts with RivetKit ${opt.rivetkit} and seed ${opt.seed}`, start)) {
	if (opt["upgrade-from"]) await upgrade();
	await step("a quiet day", quietDay);
	await step("a deploy", deploy);
	await step("its roll-back", rollBack);
	await step("the roll-forward", rollForward);
	if (opt.all && t.naive) await step("a rolling restart", rollingRestart);
	const [names, random] = [Object.keys(FAULTS), randomFor("faults")];
	for (let number = 0; number < Number(opt.faults); number++) {
		const name = names[number] ?? random.pick(names);
		await step(`fault ${number + 1}: ${name}`, FAULTS[name]);
	}
	const naivePart = finishNaivePart();
	await score.run("the work that only the newer release knows has run", () => untilCampaignIsDone(t));
	await score.run("all other accepted work has run", () => finish(naivePart));
	await naivePart;
}
await exit();
