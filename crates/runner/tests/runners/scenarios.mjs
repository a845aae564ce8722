// Scenarios with real runners: kills, keys, moves, upgrades, regions, the parts of an actor, and tenants. See README.md.
//   node scenarios.mjs --clinch FILE --dir DIR [--port N] [--filter REGEX] [--kills N] [--transaction-mib N] [--jobs N] [--all] [--list]
import { join, resolve } from "node:path";
import { parseArgs } from "node:util";
import { Score, inParallel } from "./lib/checks.mjs";
import { Cluster } from "./lib/cluster.mjs";
import { Ledger } from "./lib/ledger.mjs";
import asOnRivet from "./scenarios/as-on-rivet.mjs";
import callers from "./scenarios/callers.mjs";
import copies from "./scenarios/copies.mjs";
import creation from "./scenarios/creation.mjs";
import dev from "./scenarios/dev.mjs";
import engine from "./scenarios/engine.mjs";
import erasing from "./scenarios/erasing.mjs";
import { bank, orders, withRust } from "./scenarios/examples.mjs";
import find from "./scenarios/find.mjs";
import follow from "./scenarios/follow.mjs";
import guides from "./scenarios/guides.mjs";
import images from "./scenarios/images.mjs";
import imports from "./scenarios/imports.mjs";
import inspect from "./scenarios/inspect.mjs";
import keys from "./scenarios/keys.mjs";
import kills from "./scenarios/kills.mjs";
import limits from "./scenarios/limits.mjs";
import moves from "./scenarios/moves.mjs";
import oldServerless from "./scenarios/old-serverless.mjs";
import parts from "./scenarios/parts.mjs";
import patches from "./scenarios/patches.mjs";
import pools from "./scenarios/pools.mjs";
import postgres from "./scenarios/postgres.mjs";
import { starts, stops } from "./scenarios/processes.mjs";
import regions from "./scenarios/regions.mjs";
import replacing from "./scenarios/replacing.mjs";
import rivetApi from "./scenarios/rivet-api.mjs";
import scoped from "./scenarios/scoped.mjs";
import rustSdk from "./scenarios/rust-sdk.mjs";
import storedWork from "./scenarios/stored-work.mjs";
import tenants from "./scenarios/tenants.mjs";
import trouble from "./scenarios/trouble.mjs";
import up from "./scenarios/up.mjs";
import upgrades from "./scenarios/upgrades.mjs";
import web from "./scenarios/web.mjs";
import worker from "./scenarios/worker.mjs";

const { values: opt } = parseArgs({
	options: {
		clinch: { type: "string" },
		dir: { type: "string" },
		port: { type: "string", default: "17520" },
		filter: { type: "string", default: "" },
		kills: { type: "string", default: "2" },
		"transaction-mib": { type: "string", default: "8" },
		jobs: { type: "string", default: "4" },
		all: { type: "boolean", default: false },
		list: { type: "boolean", default: false },
	},
});

process.env.RIVET_LOG_LEVEL ??= "silent";
// A client leaves promises unhandled while one of its connections is torn down.
process.on("unhandledRejection", () => {});

/** What a scenario gets. */
class Scenario {
	kills = Number(opt.kills);
	transactionBytes = Number(opt["transaction-mib"]) << 20;
	isThorough = opt.all;
	cleanups = [];

	constructor(cluster) {
		this.cluster = cluster;
	}

	/** Runs `cleanup` after the scenario, whatever its result. */
	defer(cleanup) {
		this.cleanups.unshift(cleanup);
	}

	ledger(actors) {
		const ledger = new Ledger(this.cluster, actors);
		this.defer(() => void ledger.stop());
		return ledger;
	}

	/** A runner that lasts as long as the scenario. */
	async runner(node, options) {
		const runner = await this.cluster.startRunner(this.cluster.node(node), options);
		this.defer(() => runner.process.end("SIGKILL"));
		return runner;
	}

	async client(gateway, rivetkit = "3.0.0") {
		const { createClient } = await import(`rivetkit-${rivetkit}/client`);
		const client = createClient({ endpoint: gateway.url });
		this.defer(() => void client.dispose());
		return client;
	}
}

/** These run only with --all or --filter: most scenarios of other versions and runtimes than RivetKit 3.0.0 on Node.js, and some slow ones. */
const SOAK = [
	/^import/,
	/^postgres › two sinks/,
	/^as-on-rivet-2\S* › (?!each key)/,
	/^replacing › .*(Bun|Deno|plain)/,
	/^old-serverless/,
	/^copies/,
	/^guides › the (quick start|README|types|Worker)/,
	/^(moves|find|inspect|trouble|upgrades) › .*(of|of RivetKit|on|plain) 2\.\d/,
	/^upgrades › (they go from|state, schedule|an actor survives another size)/,
	/^erasing › by the SQLite of/,
	/^parts › schedules that become due during saves/,
	/^(engine|worker) › .*(kill|split|endless)/,
	/^bank › each payment is made once while clinch faults/,
	/^page-patches › an insert logs little/,
	/^dev › an actor starts again when the node/,
	/^replacing › running actors are spread/,
	/^regions › a copy that takes over/,
	/^moves › an upgrade under load/,
	/^kills › a database is whole/,
	/^images › pending work is listed/,
];
const isLeftOut = (name) => !opt.all && !opt.filter && SOAK.some((pattern) => pattern.test(name));

function chosen(group) {
	const all = Object.entries(group.scenarios).map(([name, body]) => ({ name: `${group.name} › ${name}`, body }));
	return all.filter(({ name }) => new RegExp(opt.filter, "i").test(name));
}

/** The scenarios of a group run one after the other on one cluster. After a failure, the next one gets a new cluster. */
async function runGroup(group, job) {
	let cluster;
	for (const [index, { name, body }] of chosen(group).entries()) {
		if (isLeftOut(name)) {
			console.log(`SKIP ${name}: a soak, which runs with --all`);
			continue;
		}
		const hasPassed = await score.run(name, async () => {
			if (!cluster) {
				const dir = resolve(join(opt.dir, `${group.name}-${index}`));
				cluster = new Cluster({ clinch: resolve(opt.clinch), dir, port: Number(opt.port) + 10 * job });
				await group.start(cluster);
			}
			const scenario = new Scenario(cluster);
			try {
				return await body(scenario);
			} finally {
				for (const cleanup of scenario.cleanups) await cleanup();
			}
		});
		if (!hasPassed) {
			await cluster.kill();
			cluster = undefined;
		}
	}
	await cluster?.kill();
}

// The longest first.
const groups = [
	copies, moves, engine, postgres, upgrades, ...imports(opt.all), kills, keys, guides, stops, replacing, up, parts, pools, starts, inspect, trouble, worker, oldServerless,
	...asOnRivet, rustSdk, regions, ...patches, storedWork, erasing, images, bank, dev, find, follow, scoped, tenants, rivetApi, orders, withRust, callers, creation, web, limits,
];
const score = new Score();
if (opt.list) {
	for (const { name } of groups.flatMap(chosen)) console.log(name);
} else {
	await inParallel(groups, Number(opt.jobs), runGroup);
	score.exit();
}
