// `clinch actors` and the inspector show the data of an actor: while it runs, without a runner, and when it cannot start.
import { join } from "node:path";
import { DatabaseSync } from "node:sqlite";
import { assert, unique, until } from "../lib/checks.mjs";

const FILL = "INSERT INTO lines WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n) SELECT 0, hex(randomblob(1500)) FROM n LIMIT";

async function exported(cluster, key) {
	const file = join(cluster.dir, `${key}.db`);
	await cluster.command("actors", "sql", "order", key, "--export", file);
	const copy = new DatabaseSync(file);
	assert.equal(copy.prepare("PRAGMA integrity_check").get().integrity_check, "ok", "the export");
	return { ...copy.prepare("SELECT count(*) AS rows, sum(n) AS sum FROM lines").get() };
}

const shows = (rivetkit) => async (t) => {
	const [key, { cluster }] = [unique(), t];
	const runner = await t.runner(1, { actors: "lasting", rivetkit });
	for (const call of [["sql", `${FILL} 3`], ["plan"], ["note", "kettle", 1]]) await cluster.gateway.call("order", key, ...call);
	const sql = (statement) => cluster.command("actors", "sql", "order", key, statement).catch(({ stderr }) => stderr);
	async function check() {
		const { state, tables, schedules, workflows } = JSON.parse(await cluster.command("actors", "inspect", "order", key, "--json"));
		assert.equal([state, tables], [{ note: "kettle" }, ["lines"]], "the state and the tables");
		assert.equal(schedules.next.map(({ action, args, dueMs }) => [action, args, dueMs]), [["note", ["late"], 4e12]], "the schedules");
		const operations = workflows[0].entries.map(({ name, status, value, attempts }) => [name, status, value, attempts]);
		assert.equal([workflows[0].status, ...operations], ["running", ["reserve", "done", { seats: 2 }, 1], ["cool off", "waiting", null, 0]], "the workflow");
		assert.match(await sql("DELETE FROM lines"), /add --write/, "a statement that writes");
		assert.match(await sql("SELECT count(*) AS n FROM lines"), /^n\n3/, "a query");
		assert.equal(await exported(cluster, key), { rows: 3, sum: 0 }, "the exported rows");
	}
	await until("the sleep of the workflow", async () => /cool off +sleep +waiting/.test(await cluster.command("actors", "inspect", "order", key)));
	await check();
	await runner.process.end("SIGKILL");
	await check();
	await t.runner(1, { actors: "lasting", rivetkit });
	await check();
};

const scenarios = {
	"the data of 3.0.0": shows("3.0.0"),

	"the data of 2.2.1": shows("2.2.1"),

	async "an export under writes is of one moment, and a large state is shown whole"(t) {
		const [key, { cluster }, { gateway }] = [unique(), t, t.cluster];
		const runner = await t.runner(1, { actors: "lasting" });
		await gateway.call("order", key, "sql", `${FILL} 700`);
		const wrong = cluster.command("actors", "sql", "order", key, "--write", "DELETE FROM missing");
		assert.match(await wrong.catch(({ stderr }) => stderr), /no such table: missing/, "a wrong statement");
		let isDone = false;
		const transfers = (async () => {
			while (!isDone) await gateway.call("order", key, "sql", "UPDATE lines SET n = n + iif(rowid = 1, -1, 1) WHERE rowid IN (1, 700)");
		})();
		const copy = await exported(cluster, key).finally(() => (isDone = true));
		await transfers;
		assert.equal(copy, { rows: 700, sum: 0 }, "the exported rows");
		// The second save stores patches.
		for (const times of [200_000, 200_001]) await gateway.call("order", key, "note", "kettle", times);
		await runner.process.end("SIGKILL");
		const { state, notWoken } = await gateway.must("GET", gateway.path("order", key, "inspector/state"));
		assert.ok(state.note === "kettle".repeat(200_001), "the state");
		assert.match(notWoken, /runner/, "the reason");
	},
};

export default { name: "inspect", start: (cluster) => cluster.dev(), scenarios };
