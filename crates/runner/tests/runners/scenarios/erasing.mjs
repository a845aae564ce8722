// Rows that a TypeScript actor has deleted are in no export and no full backup, and all other rows stay whole.
import { readFileSync, readdirSync } from "node:fs";
import { join } from "node:path";
import { zstdDecompressSync } from "node:zlib";
import { spliced } from "../actors/patches.mjs";
import { assert, unique, until } from "../lib/checks.mjs";
import { WASM_VARIABLES } from "../lib/cluster.mjs";

const ZSTD = Buffer.from([0x28, 0xb5, 0x2f, 0xfd]);

/** The bytes of a file, and those of each compressed part in it. */
function contentOf(path) {
	const file = readFileSync(path);
	const parts = [file];
	for (let at = file.indexOf(ZSTD); at >= 0; at = file.indexOf(ZSTD, at + 1)) parts.push(zstdDecompressSync(file.subarray(at)));
	return Buffer.concat(parts);
}

/** The marks of the rows in some bytes. */
const marksIn = (bytes) => [...new Set(bytes.toString("latin1").match(/<row\d{3}>/g))].sort();

const erases = (options) => async (t) => {
	const [{ cluster }, key] = [t, unique()];
	await cluster.untilRunners(0);
	const runner = await t.runner(1, { actors: "engine", ...options });
	const sql = (...statement) => cluster.gateway.call("books", key, "sql", ...statement);
	const textOf = (row, bytes) => spliced("", 0, 0, bytes, row).replace(/.{40}/g, `<row${row}>$&`);
	const add = (row, bytes) => sql("INSERT INTO items VALUES (?)", textOf(row, bytes));
	const drop = (rows) => sql(`DELETE FROM items WHERE value GLOB '<row${rows}>*'`);
	const check = async () => {
		const kept = marksIn(Buffer.from((await sql("SELECT substr(value, 1, 8) AS mark FROM items")).map(({ mark }) => mark).join()));
		const path = join(cluster.dir, unique());
		await cluster.command("backup", "--to", path);
		await cluster.command("actors", "export", "books", key, "--to", `${path}.image`);
		await cluster.command("actors", "sql", "books", key, "--export", `${path}.db`);
		const files = readdirSync(path, { recursive: true }).filter((name) => name.endsWith(".bin"));
		const backup = Buffer.concat(files.map((name) => contentOf(join(path, name))));
		assert.equal([backup, contentOf(`${path}.image`), readFileSync(`${path}.db`)].map(marksIn), [kept, kept, kept]);
	};
	// A list of free pages becomes the last page of a value. The runner keeps its erased end, and later writes that page alone.
	await sql("CREATE TABLE notes (text)");
	await sql("CREATE TABLE files (text)");
	await sql("WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < 300) INSERT INTO notes SELECT '<row099>' || hex(zeroblob(16)) FROM n");
	await sql("DELETE FROM notes WHERE rowid > 0");
	await sql("INSERT INTO files VALUES (?)", "0".padStart(16_358, "x"));
	for (const last of "101") await sql("UPDATE files SET text = ?", last.padStart(16_358, "x"));
	await check();

	for (let row = 100; row < 160; row++) await add(row, [40, 300, 900, 5000, 30_000][row % 5]);
	await drop("1?[0-4]");
	// These rows take the freed pages, and leave the end of some unused.
	for (let row = 200; row < 210; row++) await add(row, 1500 + 3000 * (row % 4));
	await check();
	// These commits are staged.
	await sql("INSERT INTO items VALUES (replace(hex(zeroblob(200000)), '00', '<row300>'))");
	await sql("INSERT INTO items VALUES (replace(hex(zeroblob(150001)), '00', '<row301>'))");
	await drop("300");
	await drop("20[0-3]");
	await check();

	const all = () => sql("SELECT value FROM items ORDER BY rowid LIMIT 36");
	const before = await all();
	await runner.process.end("SIGKILL");
	await t.runner(1, { actors: "engine", ...options });
	assert.equal(await until("the actor", () => sql("PRAGMA integrity_check")), [{ integrity_check: "ok" }]);
	assert.equal(await sql("SELECT text FROM files"), [{ text: "1".padStart(16_358, "x") }]);
	await cluster.command("actors", "sql", "books", key, "--erase-deleted");
	assert.equal(await until("the actor", all), before);
	await sql("DELETE FROM items");
	await check();
};

const filled = (bytes) => `printf('%.*c', ${bytes}, 'x')`;
const rows = (table, count, bytes) =>
	`INSERT INTO ${table} WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < ${count}) SELECT ${filled(bytes)} FROM n`;
const TABLES = ["drafts", "files", "padding"].map((table) => `CREATE TABLE ${table} (text)`);
const transaction = (...statements) => ["BEGIN", ...statements, "COMMIT"].join(";");

/** In each of these, a commit has a page that is no longer in use, and whose link leads to the last page of a row of `files`. */
const STALE_LINKS = {
	vacuum: [
		...["PRAGMA auto_vacuum = FULL", "VACUUM", ...TABLES.slice(0, 2), rows("drafts", 1, 4570), rows("files", 1, 30_000), rows("drafts", 2, 3000)],
		transaction("DELETE FROM drafts WHERE rowid = 1", `INSERT INTO drafts (rowid, text) VALUES (1, ${filled(4200)})`),
		"DELETE FROM drafts",
	],
	savepoint: [
		...["PRAGMA cache_size = 20", ...TABLES, rows("files", 30, 4570), rows("padding", 100, 3000)],
		transaction("SAVEPOINT s", rows("drafts", 20, 3000), "DELETE FROM files", rows("drafts", 3, 4200), "UPDATE padding SET text = upper(text)", "ROLLBACK TO s"),
	],
};

async function keepsLiveRows(t) {
	await t.cluster.untilRunners(0);
	const runner = await t.runner(1, { actors: "engine" });
	const key = unique();
	const sql = (name, statement) => t.cluster.gateway.call("books", key + name, "sql", statement);
	const lengths = () => Promise.all(Object.keys(STALE_LINKS).map((name) => sql(name, "SELECT DISTINCT length(text) AS bytes FROM files")));
	for (const [name, statements] of Object.entries(STALE_LINKS)) {
		for (const statement of statements) assert.equal(await sql(name, statement), []);
	}
	await runner.process.end("SIGKILL");
	await t.runner(1, { actors: "engine" });
	assert.equal(await until("the actors", lengths), [[{ bytes: 30_000 }], [{ bytes: 4570 }]]);
}

const scenarios = {
	"no live row is cut by a link from an unused page": keepsLiveRows,
	"by the SQLite of the runner": erases({}),
	"by the SQLite of the node": erases({ isWasm: true, isPlain: true, variables: WASM_VARIABLES }),
};

export default { name: "erasing", start: (cluster) => cluster.dev(), scenarios };
