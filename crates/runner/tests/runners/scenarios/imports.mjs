// `clinch import rivet` from Rivet's real engines. With `--all`, each scenario runs for both, with 1,000 actors and a database of 50 MB.
import { PERIOD_MS } from "../actors/imported.mjs";
import { assert, inParallel, until } from "../lib/checks.mjs";
import { Rivet, callById } from "../lib/rivet.mjs";

const NAMES = ["--names", "keeper,clock,journey"];
/** Serialized keys. The last two actors have none. */
const ODD_KEYS = ["/", "\\0", "a\\/b/c\\\\d", "ü 💡,&=%?#\"'", undefined, undefined];

const numbered = (prefix, count) => Array.from({ length: count }, (_, number) => `${prefix}-${number}`);
const runnerAtClinch = (t, rivetkit, place) => t.runner(1, { rivetkit, actors: "imported", variables: { SIDE: "at Clinch" }, ...place });

/** All that a keeper has. Its rows are read in parts, so that no action comes near its timeout. */
async function show(gateway, id) {
	const shown = { ...(await callById(gateway, id, "show")), hashes: [] };
	for (let done = 0; done < shown.rows; done += 100) shown.hashes.push(await callById(gateway, id, "hash", done, 100));
	return shown;
}

/** A new actor at Rivet, with `fills` times `rows` rows, and what it shows. */
async function keeper(rivet, key, place, { fills = 1, rows = 1 } = {}) {
	const id = await rivet.create("keeper", key, place);
	for (let done = 0; done < fills; done++) await callById(rivet.gateway, id, "fill", rows);
	return { id, key, shown: await show(rivet.gateway, id) };
}

/** Starts a schedule and a workflow for each key. Returns a check that they go on at a side, without a caller. */
async function startWork(rivet, keys, place) {
	const [{ cluster }, began, ids] = [rivet.t, Date.now(), []];
	for (const key of keys) {
		ids.push(await rivet.create("journey", key, place), await rivet.create("clock", key, place));
		await callById(rivet.gateway, ids.at(-2), "servedBy");
		await cluster.untilSeen(key, "goes on at first");
		await callById(rivet.gateway, ids.at(-1), "tick");
	}
	return async (side) => {
		// Also without an import, Rivet 3 leaves an actor asleep whose alarm has found no runner. It needs a moment to know a new runner.
		const isLate = rivet.is3 && Date.now() - began > PERIOD_MS - 2000;
		// A runner of 2.2.1 may stop before a workflow has set its alarm.
		if (side === "back at Rivet" && (isLate || place?.rivetkit === "2.2.1")) {
			for (const id of ids) await until("an answer at Rivet", () => callById(rivet.gateway, id, "servedBy"));
		}
		for (const key of keys) {
			await Promise.all([cluster.untilSeen(key, `ticks ${side}`), cluster.untilSeen(key, `goes on ${side}`)]);
			assert.equal(cluster.seen(key, `begins ${side}`), 0, "repeats of a finished step");
		}
	};
}

async function arrivesWhole(t, version) {
	const [total, megabytes, workflows] = t.isThorough ? [1000, 50, 10] : [20, 2, 1];
	const [rivet, { gateway }, shop] = [await Rivet.start(t, version), t.cluster, { namespace: "shop", pool: "heavy" }];
	await rivet.addNamespace("shop");
	await Promise.all([rivet.startRunner("at first"), rivet.startRunner("at first", shop)]);
	const keepers = [await keeper(rivet, "large", shop, { fills: megabytes, rows: 100 })];
	const keys = [...ODD_KEYS, ...numbered("plain", total - ODD_KEYS.length - 2 * workflows - 2)];
	await inParallel(keys, 4, async (key) => keepers.push(await keeper(rivet, key)));
	await rivet.destroy((await keeper(rivet, "destroyed")).id);
	const workGoesOn = await startWork(rivet, numbered("work", workflows));
	assert.match(await rivet.import("--wait", 0).ends(1), /Rivet has runners in namespace "default".*stop them/, "the refusal");
	await rivet.stopRunners();
	const unstarted = await rivet.create("keeper", "never started");
	await rivet.untilListed(unstarted, true);

	const killed = rivet.import(...NAMES, "--jobs", t.isThorough ? 8 : 2);
	for (let count = 1; count <= total / 5; count++) {
		await until(`the import of ${count} actors`, () => killed.rows().length >= count || !killed.isAlive, 10);
	}
	await killed.end("SIGKILL");
	await killed.ends(null);
	await Promise.all([runnerAtClinch(t, version), runnerAtClinch(t, version, shop)]);
	assert.match((await gateway.with(shop).attempt("keeper", "large", "show")).text, /its import has not finished/, "a call that comes too early");
	const [began, resumed] = [Date.now(), rivet.import(...NAMES)];
	assert.match(await resumed.ends(0), /[1-9]\d* imported and compared, [1-9]\d* unchanged.* 0 failed/, "the totals");
	const [ms, ids] = [Date.now() - began, resumed.newIds()];
	assert.equal(resumed.rows().length, total, "rows in the table of ids");

	await Promise.all([rivet.startRunner("back at Rivet"), rivet.startRunner("back at Rivet", shop)]);
	await Promise.all([workGoesOn("at Clinch"), workGoesOn("back at Rivet")]);
	await inParallel(keepers, 4, async ({ id, key, shown }) => {
		assert.equal(await gateway.with(key === "large" ? shop : {}).idOf("keeper", key ?? id), ids[id], `the id of ${key}`);
		assert.equal(await show(gateway, id), shown, `${key} at Clinch, by its old id`);
		assert.equal(await show(rivet.gateway, id), shown, `${key} at Rivet`);
	});
	assert.equal((await gateway.must("GET", `/actors?actor_ids=${unstarted}`)).actors[0].actor_id, ids[unstarted], "the look-up of an old id");
	const grants = ["actor", "actor_gateway"].map((resource) => ({ resource, target: { id: unstarted }, operations: ["read"] }));
	const holder = gateway.with({ token: (await gateway.must("POST", "/auth/tokens?namespace=default", { grants })).token });
	const outcomes = [`/actors/${unstarted}`, ...[unstarted, keepers[0].id, keepers[1].id].map((id) => `/gateway/${id}/health`)].map((path) => holder.request("GET", path));
	assert.equal((await Promise.all(outcomes)).map(({ status }) => status), [200, 200, 404, 403], "a token for an old id");
	assert.equal((await show(gateway, ids[unstarted])).input, 42, "the input of an actor that had never started");
	return `${total} actors, resumed in ${ms} ms`;
}

async function keepsAlarms(t, version, rivetkit = version) {
	const [rivet, place] = [await Rivet.start(t, version), { namespace: `kit-${rivetkit.replaceAll(".", "-")}`, rivetkit }];
	await rivet.addNamespace(place.namespace);
	await rivet.startRunner("at first", place);
	const { id, shown } = await keeper(rivet, "one", place, { fills: 4, rows: 10 });
	// It learns the names from the runners, and waits for their end.
	const run = rivet.import("--namespace", place.namespace, "--wait", 200);
	await until("the wait of the import", () => run.output().includes("Waiting"));
	const workGoesOn = await startWork(rivet, [rivetkit], place);
	await rivet.stopRunners();
	await run.ends(0);
	await Promise.all([runnerAtClinch(t, version, { namespace: place.namespace }), rivet.startRunner("back at Rivet", place)]);
	assert.equal([await show(t.cluster.gateway, run.newIds()[id]), await show(rivet.gateway, id)], [shown, shown], "the data at both");
	await Promise.all([workGoesOn("at Clinch"), workGoesOn("back at Rivet")]);
}

async function keepsWrites(t, version) {
	const [rivet, place] = [await Rivet.start(t, version), { namespace: "twice" }];
	const gateway = t.cluster.gateway.with(place);
	const run = (...flags) => rivet.import(...NAMES, "--namespace", "twice", ...flags);
	// Rivet restarts an actor that was awake when its runner stopped, and a start changes its data. So this pool gets only one runner there.
	const unchanged = { ...place, pool: "unchanged" };
	await rivet.addNamespace("twice");
	await Promise.all([rivet.startRunner("at first", place), rivet.startRunner("at first", unchanged)]);
	const old = { both: (await keeper(rivet, "both", place)).id };
	for (const key of ["here", "destroyed here", "destroyed there"]) old[key] = (await keeper(rivet, key, unchanged)).id;
	const change = async () => {
		await rivet.startRunner("at first", place);
		await callById(rivet.gateway, old.both, "fill", 1);
	};
	await rivet.stopRunners();
	await run().ends(0);
	await change();
	await rivet.stopRunners();
	assert.match(await run().ends(0), /1 imported and compared, 3 unchanged/, "an actor that has not run is replaced");

	await Promise.all([runnerAtClinch(t, version, place), runnerAtClinch(t, version, unchanged), change()]);
	for (const key of ["both", "here", "taken"]) await gateway.call("keeper", key, "fill", 10);
	await gateway.must("DELETE", `/actors/${await gateway.idOf("keeper", "destroyed here")}?namespace=twice`);
	for (const key of ["taken", "x".repeat(129)]) await keeper(rivet, key, place);
	await rivet.destroy(old["destroyed there"], "twice");
	await rivet.stopRunners();
	const output = await run().ends(1);
	for (const line of [/failed: keeper "both".*has changed at Rivet/, /failed: keeper "taken".*its key belongs/, /failed: .*Rivet no longer has/, /1 imported.*1 unchanged.*1 left out, 3 failed/]) {
		assert.match(output, line, "the report");
	}
	assert.equal(await gateway.idOf("keeper", "destroyed here"), undefined, "the destroyed actor");
	await run("--again", old["destroyed here"]).ends(1);
	const rows = async (key) => (await gateway.call("keeper", key, "show")).rows;
	assert.equal(await Promise.all(["both", "here", "taken", "destroyed here"].map(rows)), [12, 11, 10, 1], "the rows at Clinch");

	if (rivet.is3) return;
	await rivet.setPool(place, { serverless: { url: `${rivet.gateway.url}/nothing`, request_lifespan: 3600, slots_per_runner: 1, max_runners: 1 } });
	assert.match(await run().ends(1), /is serverless.*PUT \/runner-configs/, "the refusal");
}

/** Each with the engine that the gate runs it for. */
const SCENARIOS = [
	["all actors arrive whole although the import is killed, and Rivet keeps them", arrivesWhole, "3.0.0"],
	["alarms that are not due yet ring at both engines", keepsAlarms, "3.0.0"],
	["a repeated import keeps what Clinch has acknowledged, and lists each difference", keepsWrites, "2.3.19"],
];

export default (isThorough) =>
	["3.0.0", "2.3.19"].map((version) => {
		const chosen = SCENARIOS.filter(([, , inGate]) => isThorough || inGate === version).map(([name, body]) => [name, (t) => body(t, version)]);
		if (version === "2.3.19") chosen.push(["actors of RivetKit 2.2.1 arrive, and that version still runs them at Rivet", (t) => keepsAlarms(t, version, "2.2.1")]);
		return { name: `import-${version}`, start: (cluster) => cluster.dev(), scenarios: Object.fromEntries(chosen) };
	});
