// Rows that a TypeScript actor has deleted are in no export and no full backup.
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
	await sql("UPDATE items SET value = replace(hex(zeroblob(150001)), '00', '<row301>') WHERE value GLOB '<row300>*'");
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

const scenarios = {
	"by the SQLite of the runner": erases({}),
	"by the SQLite of the node": erases({ isWasm: true, isPlain: true, variables: WASM_VARIABLES }),
};

export default { name: "erasing", start: (cluster) => cluster.dev(), scenarios };
