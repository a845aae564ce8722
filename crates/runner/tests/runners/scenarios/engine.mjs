// The node runs the SQL of a runner that has no SQLite.
import { existsSync } from "node:fs";
import { join } from "node:path";
import { assert, unique, until } from "../lib/checks.mjs";
import { placeOf, WASM_VARIABLES } from "../lib/cluster.mjs";
import { AFTER_NODE_KILL } from "../lib/ledger.mjs";

const WASM = { actors: "engine", isWasm: true, isPlain: true, variables: WASM_VARIABLES };
const ENDLESS = "WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n)";

async function start(cluster) {
	await cluster.up({ settings: ["memory-mib = 1024"] });
	await cluster.startRunner(cluster.node(1), WASM);
}

/** Kills the only runner, and starts another. */
async function replaceRunner(cluster, options = WASM) {
	await cluster.runners.at(-1).process.end("SIGKILL");
	await cluster.startRunner(cluster.node(1), options);
}

function newBooks(cluster) {
	const key = unique();
	const call = (...action) => cluster.gateway.call("books", key, ...action);
	const sql = (...statement) => call("sql", ...statement);
	return { call, sql, values: async () => (await sql("SELECT value FROM items ORDER BY rowid")).map(({ value }) => value) };
}

const scenarios = {
	async "transactions are whole after kills of the runner and of nodes"(t) {
		const { cluster } = t;
		const ledger = t.ledger(3);
		await ledger.start();
		for (let kill = 0; kill < t.kills; kill++) {
			const node = cluster.node(1 + (kill % 3));
			await node.process.end("SIGKILL");
			await cluster.restart(node);
			await ledger.progress();
			await replaceRunner(cluster);
			await ledger.progress();
		}
		return await ledger.verify([...AFTER_NODE_KILL, "503 guard.no_runner"]);
	},

	async "just what was committed is kept, also for a runner with its own SQLite"({ cluster }) {
		const [{ call, sql, values }, large] = [newBooks(cluster), newBooks(cluster)];
		assert.equal(await call("echo"), { a: null, b: -(2 ** 40), c: 2.5, d: "ä\u0000'", e: [0, 255] }, "values");
		await call("saveDuringRollback");
		assert.match(await sql("INSERT INTO items VALUES (1); INSERT INTO items VALUES (1)"), /UNIQUE/, "a script that fails");
		for (const statement of [
			"-- nothing", "PRAGMA journal_mode = WAL", "PRAGMA page_size = 8192", "VACUUM", "CREATE TEMP TABLE scratch AS SELECT 2",
			"SAVEPOINT a", "INSERT INTO items SELECT * FROM scratch", "SAVEPOINT b", "DELETE FROM items", "ROLLBACK TO b", "RELEASE a",
			"INSERT INTO items VALUES (3); BEGIN; INSERT INTO items VALUES (zeroblob(3000000))",
		]) {
			assert.equal(await sql(statement), [], statement);
		}
		// More pages than are committed at once.
		await large.sql(`CREATE TABLE blobs AS ${ENDLESS} SELECT zeroblob(50000) AS bytes FROM n LIMIT 100`);
		for (const options of [{ actors: "engine" }, WASM]) {
			await replaceRunner(cluster, options);
			assert.equal([await values(), await call("saves")], [[1, 2, 3], 1], "the rows and the state");
			assert.equal(await large.sql("SELECT sum(length(bytes)) AS n, (SELECT * FROM pragma_integrity_check) AS checked FROM blobs"), [{ n: 5e6, checked: "ok" }], "the large table");
		}
	},

	async "SQL reaches no file, and has limits"({ cluster }) {
		const [{ call, sql, values }, file] = [newBooks(cluster), join(cluster.dir, "outside.db")];
		await sql("INSERT INTO items VALUES ('kept')");
		for (const [statement, error] of [
			[`ATTACH '${file}' AS other`, /not allowed/],
			["ATTACH '' AS other", /not allowed/],
			[`VACUUM INTO '${file}'`, /not allowed/],
			[`SELECT load_extension('${file}')`, /not authorized/],
			[`PRAGMA temp_store_directory = '${cluster.dir}'`, /not allowed/],
			["PRAGMA hard_heap_limit = 1", /not allowed/],
			["PRAGMA max_page_count = 1000000000", /not allowed/],
			["PRAGMA writable_schema = ON", /not allowed/],
			["SELECT instr(hex(zeroblob(4000000)), hex(zeroblob(2000000)) || 1)", /their product/],
			["SELECT zeroblob(20000000)", /more than 16777216 bytes/],
			[`${ENDLESS} SELECT zeroblob(100000) FROM n`, /the result has reached/],
			["INSERT INTO items VALUES (1), (2) RETURNING zeroblob(9000000)", /the result has reached/],
			[`${ENDLESS} SELECT json_group_array(hex(zeroblob(500000))) FROM n`, /MiB of memory/],
			[`CREATE TABLE endless AS ${ENDLESS} SELECT zeroblob(1000000) FROM n`, /more than 128 MiB/],
		]) {
			assert.match(await sql(statement), error, statement);
		}
		assert.equal([await values(), existsSync(file)], [["kept"], false], "the rows, and the file");

		// The rest of a transaction that a limit has rolled back must not commit alone.
		await sql("BEGIN; DELETE FROM items");
		const ended = sql("INSERT INTO items VALUES (1), (2) RETURNING zeroblob(9000000)");
		assert.match(await ended.catch(({ message }) => message), /stopped.*the result has reached/, "the end of the generation");
		assert.equal(await until("the next generation", values), ["kept"], "the rows after it");
		assert.match(await call("hoard").catch(({ message }) => message), /savepoints take \d+ MiB/, "memory that outlasts its request");
		assert.equal(await sql("SELECT replace(trim('-ä1-', '-'), 1, instr('äb', 'b')) AS text"), [{ text: "ä2" }], "searches within the limit");
	},

	async "an endless query and a forgotten transaction end, and delay no other actor"({ cluster }) {
		const [busy, other, forgetful] = [newBooks(cluster), newBooks(cluster), newBooks(cluster)];
		await busy.values();
		const forgotten = forgetful.call("leaveOpen").catch(({ message }) => message);
		const endless = busy.sql(`${ENDLESS} SELECT count(*) FROM n`);
		assert.equal(await Promise.race([endless, other.values()]), [], "the first answer");
		assert.match(await endless, /more than 20s/, "the endless query");
		assert.equal(await busy.values(), [], "the next query");
		assert.match(await forgotten, /open SQL transaction has delayed a save/, "the forgotten transaction");
		assert.equal(await until("the next generation", forgetful.values), [], "its rows");
	},

	// The last scenario, because the node stays down.
	async "transactions are whole after a split, and after the permanent loss of a node"(t) {
		const { cluster } = t;
		const ledger = t.ledger(6);
		await ledger.start();
		await cluster.command("shard", "split", Math.floor(placeOf(await cluster.gateway.idOf("ledger", ledger.keys[0]))));
		await ledger.progress();
		await cluster.node(1).process.end("SIGKILL");
		await cluster.startRunner(cluster.node(2), WASM);
		await ledger.progress();
		return await ledger.verify([...AFTER_NODE_KILL, "503 guard.no_runner"]);
	},
};

export default { name: "engine", start, scenarios };
