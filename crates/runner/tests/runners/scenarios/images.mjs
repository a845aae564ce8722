// TypeScript actors that are restored from a backup, forked, imported with their namespace, and filled from a dump.
import { spawnSync } from "node:child_process";
import { writeFileSync } from "node:fs";
import { join } from "node:path";
import { assert, unique, until } from "../lib/checks.mjs";

async function backUp(cluster) {
	const backup = join(cluster.dir, unique());
	await cluster.command("backup", "--to", backup);
	return (name, key) => cluster.command("actors", "restore", name, key, "--from", backup, "--undo-to", join(cluster.dir, unique()), "--yes", "--run-pending-work");
}

/** The namespace `default`, with the keeper and the journey `released`, by RivetKit 3.0.0. It has format 1: never change it. */
const RELEASED = join(process.env.REPOSITORY, "node/tests/released/typescript.image");

const scenarios = {
	async "the namespace in an image of a release goes on with its data and its workflow"(t) {
		const [{ cluster }, { gateway }] = [t, t.cluster];
		await cluster.command("namespaces", "import", RELEASED, "--run-pending-work");
		await t.runner(1, { actors: "imported", variables: { SIDE: "new" } });
		const { rows, state, last } = await gateway.call("keeper", "released", "show");
		assert.equal([rows, state.split(",")[1], typeof last], [1, "1", "string"]);
		await cluster.untilSeen("released", "goes on new");
	},

	async "a dump goes into a running actor, which keeps its state and loses no row"(t) {
		const [{ cluster }, { gateway }, key] = [t, t.cluster, unique()];
		await t.runner(1, { actors: "imported" });
		const dump = join(cluster.dir, key);
		writeFileSync(dump, "BEGIN; CREATE TABLE cities (name); INSERT INTO cities VALUES ('Oslo'); COMMIT;");
		const sql = (...words) => cluster.command("actors", "sql", "keeper", key, ...words);
		await sql("--import", dump);
		await gateway.call("keeper", key, "fill", 20);
		const hash = await gateway.call("keeper", key, "hash", 0, 20);
		let [added, isDone] = [0, false];
		const load = async () => {
			for (; !isDone; added++) await gateway.call("keeper", key, "fill", 1);
		};
		await Promise.all([load(), sql("--import", dump, "--replace", "--undo-to", `${dump}.undo`).finally(() => (isDone = true))]);
		const { rows, state } = await gateway.call("keeper", key, "show");
		assert.equal([rows, state.split(",").length / 2, await gateway.call("keeper", key, "hash", 0, 20)], [20 + added, 1 + added, hash]);
		assert.equal(JSON.parse(await sql("--json", "SELECT name FROM cities")).rows, [{ name: "Oslo" }]);
	},

	async "a restore and a fork have state, rows and entries, also of a destroyed actor"(t) {
		const [{ cluster }, { gateway }] = [t, t.cluster];
		await t.runner(1, { actors: "imported" });
		const show = (key) => gateway.call("keeper", key, "show");
		await gateway.call("keeper", "a", "fill", 150);
		const [before, id, restore] = [await show("a"), await gateway.idOf("keeper", "a"), await backUp(cluster)];
		await gateway.call("keeper", "a", "fill", 50);
		await restore("keeper", "a");
		assert.equal(await show("a"), before);
		await cluster.command("actors", "destroy", id);
		await restore("keeper", "a");
		assert.equal([await show("a"), await gateway.idOf("keeper", "a")], [before, id]);

		const fork = await gateway.must("POST", `/actors/${id}/fork`, { key: "b", run_pending_work: true });
		assert.equal(await show("b"), before);
		await gateway.call("keeper", "b", "fill", 1);
		assert.equal(await show("a"), before);
		const tokenOf = async (actor) => (await gateway.must("GET", `/actors/${actor}/kv/keys/Aw==`)).value;
		assert.notEqual(await tokenOf(fork.actor_id), await tokenOf(id));
	},

	async "pending work is listed and dropped, a paused actor is repaired, and its namespace goes back"(t) {
		const [{ cluster }, { gateway }] = [t, t.cluster];
		await cluster.untilRunners(0);
		await t.runner(1, { actors: "imported" });
		const run = (line, ...more) => {
			const { status, stdout, stderr } = spawnSync(cluster.clinch, [...line.split(" "), ...more, "--gateway", gateway.url], { cwd: cluster.dir, encoding: "utf8", env: { PATH: process.env.PATH } });
			assert.equal(status, 0, `${line}: ${stderr}`);
			return stdout + stderr;
		};
		const [add, workOf] = [(key, by) => gateway.call("desk", key, "add", by), (key) => run(`actors fork desk ${key} --as c --dry-run`)];
		const untilRun = (status) => until(`a ${status} run`, () => run("workflows ls desk --key-prefix a").includes(status));
		await gateway.call("desk", "a", "plan");
		await untilRun("running");
		for (const work of ["workflow run, running", "schedule add [7]", 'queue notes: "hello"']) assert.ok(workOf("a").includes(work), work);
		run("actors fork desk a --as b --drop-pending-work");
		assert.equal([await add("b", 1), workOf("b"), await add("b", 1)], [1, "", 2]);

		await gateway.call("desk", "a", "go");
		await untilRun("failed");
		const id = await gateway.idOf("desk", "a");
		run(`actors pause ${id}`);
		assert.equal((await gateway.attempt("desk", "a", "add", 1)).body.code, "paused");
		writeFileSync(join(cluster.dir, "state.json"), '{"count":5,"isBroken":false}');
		run("actors state desk a --replace state.json");
		run("actors sql desk a --write", "DELETE FROM _rivet_queue");
		run("actors sql desk a --export a.db");
		for (const [command, status] of [["discard", "cancelled"], ["retry", "running"], ["discard", "cancelled"], ["retry", "running"]]) {
			run(`workflows ${command} desk a`);
			await untilRun(status);
		}
		assert.ok(run("actors state desk a --json").includes('"count":5') && !workOf("a").includes("notes"));
		run(`actors resume ${id}`);
		await untilRun("done");

		run("backup --to whole");
		assert.equal(await add("a", 1), 106);
		// Their calls belong to undone turns, and must not reach the restored actor.
		const feeds = ["x", "y", "z"].map((key) => gateway.attempt("desk", key, "feed", "b"));
		await until("their calls", async () => (await add("b", 0)) > 20);
		run("namespaces restore default --from whole --yes --run-pending-work");
		await Promise.all(feeds);
		assert.equal([await add("a", 0), await add("b", 1)], [105, 3]);
		run("namespaces restore default --from whole --yes --run-pending-work");
		assert.equal(await add("b", 1), 3, "after a second restore");
	},

	async "the work of a sleeping actor without an alarm needs a flag"(t) {
		const [{ cluster }, { gateway }, key] = [t, t.cluster, unique()];
		await cluster.untilRunners(0);
		await t.runner(1, { actors: "imported" });
		await gateway.call("desk", key, "add", 1);
		await until("its run", async () => (await cluster.command("workflows", "ls", "desk", "--key-prefix", key)).includes("running"));
		const id = await gateway.idOf("desk", key);
		await gateway.must("POST", `/actors/${id}/sleep`, {});
		await until("its sleep", async () => (await gateway.must("GET", `/actors/${id}`)).actor.status === "sleeping");
		const fork = ["actors", "fork", "desk", key, "--as", unique(), "--gateway", gateway.url];
		const { status, stderr } = spawnSync(cluster.clinch, fork, { encoding: "utf8", env: { PATH: process.env.PATH } });
		assert.ok(status === 1 && stderr.includes("(schedules, messages and workflows: 1). --run-pending-work"), stderr);
		const { text } = await gateway.request("POST", `/actors/${id}/fork`, { key: unique() });
		assert.ok(text.includes("(schedules, messages and workflows: 1): set run_pending_work"), text);
		await gateway.must("POST", `/actors/${id}/fork`, { key: unique(), run_pending_work: true });
	},

	async "an actor that was awake runs again after the import of a dump, without a call"(t) {
		const [{ cluster }, key] = [t, unique()];
		await cluster.untilRunners(0);
		await t.runner(1, { actors: "api" });
		await cluster.gateway.call("cart", key, "increment", 1);
		writeFileSync(join(cluster.dir, key), "CREATE TABLE cities (name)");
		await cluster.command("actors", "sql", "cart", key, "--import", join(cluster.dir, key));
		await cluster.untilSeen(key, "wakes", 2);
	},

	async "a hibernating connection that only listens is closed by a restore"(t) {
		const [{ cluster }, { gateway }, key] = [t, t.cluster, unique()];
		await cluster.untilRunners(0);
		await t.runner(1);
		let opened = 0;
		(await t.client(gateway)).hibernator.getOrCreate([key]).connect().onOpen(() => opened++);
		await until("the connection", () => opened === 1);
		const restore = await backUp(cluster);
		await restore("hibernator", key);
		await until("the second connection", () => opened === 2);
	},

	async "callers and connections of a running actor go on with the restored one"(t) {
		const [{ cluster }, { gateway }, key, counts] = [t, t.cluster, unique(), []];
		await cluster.untilRunners(0);
		await t.runner(1, { actors: "api" });
		await gateway.call("cart", key, "increment", 1);
		const restore = await backUp(cluster);
		const connected = (await t.client(gateway)).cart.getOrCreate([key]).connect();
		await connected.increment(1_000_000);
		const load = async () => {
			do counts.push(await gateway.call("cart", key, "increment", 1));
			while (counts.at(-1) > 1_000_000);
		};
		await Promise.all([load(), restore("cart", key)]);
		assert.equal(counts.at(-1), 2);
		await cluster.untilSeen(key, "sleeps");
		assert.equal(await until("the connection", () => connected.increment(0)), 2);
	},
};

export default { name: "images", start: (cluster) => cluster.dev(), scenarios };
