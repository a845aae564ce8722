// Rows that a TypeScript actor has deleted are in no export and no full backup, and all other rows stay whole.
import { existsSync, readFileSync, readdirSync } from "node:fs";
import { join } from "node:path";
import { zstdDecompressSync } from "node:zlib";
import { spliced } from "../actors/patches.mjs";
import { assert, inParallel, unique, until } from "../lib/checks.mjs";
import { WASM_VARIABLES } from "../lib/cluster.mjs";

const ZSTD = Buffer.from([0x28, 0xb5, 0x2f, 0xfd]);

/** The bytes of a file, and those of each compressed part in it. */
function contentOf(path) {
	const file = readFileSync(path);
	const parts = [file];
	for (let at = file.indexOf(ZSTD); at >= 0; at = file.indexOf(ZSTD, at + 1)) parts.push(zstdDecompressSync(file.subarray(at)));
	return Buffer.concat(parts);
}

/** The marks of the rows in some bytes. The preload stores some values as hex. */
function marksIn(bytes) {
	const text = bytes.toString("latin1").replace(/3c726f77(3\d){3}3e/g, (hex) => Buffer.from(hex, "hex").toString());
	return [...new Set(text.match(/<row\d{3}>/g))].sort();
}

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

const noise = (bytes) => spliced("", 0, 0, bytes, bytes);
const OTHER = "########";
const INSERT = "INSERT INTO items VALUES (?)";

const destroy = (one) => one.command("destroy", "--yes");
const eraseDeleted = (one) => one.command("sql", "--erase-deleted");

/** For each place: the steps that store a mark, and those that erase it. A step is a call, or a function of the actor's case. */
const PLACES = {
	"small state": (mark) => [[["state", "padding", noise(900) + mark]], [["state", "padding", noise(900) + OTHER]]],
	"large state": (mark) => [[["state", "padding", noise(40_000)], ["state", "text", mark + noise(9000)]], [["state", "text", noise(9000)]]],
	"KV entry": (mark) => [[["kv", mark]], [["kv", ""]]],
	"deleted row": (mark) => [[["sql", INSERT, mark]], [["sql", "DELETE FROM items"]]],
	"updated row": (mark) => [[["sql", INSERT, mark + noise(900)]], [["sql", "UPDATE items SET value = ?", OTHER + noise(900)]]],
	"large value": (mark) => [[["sql", INSERT, noise(30_000) + mark + noise(9000)]], [["sql", "UPDATE items SET value = ?", noise(30_000) + noise(9000)]]],
	"samples of an index": (mark) => [
		[["sql", "CREATE INDEX by_value ON items (value)"], ["sql", INSERT, mark], ["sql", "ANALYZE"]],
		[["sql", "DELETE FROM items"], eraseDeleted],
	],
	"full-text index": (mark) => [
		[["sql", `CREATE VIRTUAL TABLE words USING fts5(text, tokenize = "ascii tokenchars '<>'")`], ["sql", "INSERT INTO words VALUES (?)", mark]],
		[["sql", "DELETE FROM words"], eraseDeleted],
	],
	"message of a queue": (mark) => [[["push", mark]], [["take"]]],
	schedule: (mark) => [[["plan", 3_600_000, "state", "text", mark]], [["cancel"]]],
	"recurring schedule": (mark) => [[["repeat", mark]], [["repeat", ""]]],
	"failed work": (mark) => [[["plan", 0, "fail", mark], (one) => one.untilFailed()], [(one) => one.dropFailed()]],
	"large failed work": (mark) => [[["plan", 0, "fail", mark + noise(40_000)], (one) => one.untilFailed()], [(one) => one.dropFailed()]],
	connection: (mark) => [[(one) => one.connect(mark)], [(one) => one.disconnect()]],
	"history of a workflow": (mark) => [[["push", mark], (one) => until("the step", () => one.call("isDone"))], [destroy], "journey"],
};

/** One actor, with a mark in one place. */
class Case {
	constructor(cluster, client, place, number) {
		Object.assign(this, { cluster, client, key: unique(), mark: `<row${number}>`, sleeps: number % 2 === 1 });
		[this.stores, this.erases, this.type = "holder"] = PLACES[place](this.mark);
		this.name = `${place} of ${this.sleeps ? "a sleeping" : "a running"} actor`;
	}

	call(...action) {
		return this.cluster.gateway.call(this.type, this.key, ...action);
	}

	command(name, ...options) {
		return this.cluster.command("actors", name, this.type, this.key, ...options);
	}

	async take(steps) {
		for (const step of steps) await (Array.isArray(step) ? this.call(...step) : step(this));
	}

	untilFailed() {
		return until("the failed work", async () => (await this.cluster.command("sends", "ls", "--from", this.type, this.key, "--json")).includes('"failed"'));
	}

	dropFailed() {
		return this.cluster.command("sends", "drop", "--from", this.type, this.key);
	}

	connect(mark) {
		this.connection = this.client[this.type].getOrCreate([this.key], { params: mark }).connect();
		return this.connection.state("text", "connected");
	}

	async disconnect() {
		await this.connection.dispose();
		await until("the end of the connection", async () => (await this.call("connections")) === 0);
	}

	read() {
		return until("the actor", () => this.call("read"));
	}
}

/** The marks in the files of a backup. Automatic ones come and go. */
function marksOf(target) {
	const content = (name) => {
		try {
			return contentOf(join(target, name));
		} catch (error) {
			if (error.code === "ENOENT") return Buffer.alloc(0);
			throw error;
		}
	};
	const files = existsSync(target) ? readdirSync(target, { recursive: true }) : [];
	return marksIn(Buffer.concat(files.filter((name) => name.endsWith(".bin")).map(content)));
}

async function leavesAllBackups(t) {
	const { cluster } = t;
	await cluster.untilRunners(0);
	const runner = await t.runner(1, { actors: "erasing" });
	const client = await t.client(cluster.gateway);
	const cases = Object.keys(PLACES).flatMap((place, at) => [0, 1].map((odd) => new Case(cluster, client, place, 500 + 2 * at + odd)));
	const each = (work) => inParallel(cases, 8, work);
	const [automatic, full, alive] = [join(cluster.dir, unique()), join(cluster.dir, unique()), "<row599>"];
	/** The cases whose marks are among these. The mark that stays shows that the search works. */
	const found = (marks) => (marks.includes(alive) ? cases.filter(({ mark }) => marks.includes(mark)).map(({ name }) => name) : ["no data"]);
	const untilAutomatic = (names) => until("the automatic backups", () => (assert.equal(found(marksOf(automatic)), names), true));
	const keeper = unique();
	await cluster.gateway.call("holder", keeper, "state", "text", alive);
	await each((one) => one.take(one.stores));
	await cluster.command("set", "backup", automatic, "--every", "1s", "--keep", "2s");
	t.defer(() => cluster.command("set", "backup", "--off"));
	await untilAutomatic(cases.map(({ name }) => name));

	await each(async (one) => {
		await one.take(one.erases);
		if (one.erases.includes(destroy)) return;
		one.expected = await one.read();
		if (one.sleeps) await one.call("sleep");
	});
	await cluster.command("backup", "--to", full, "--full");
	await cluster.command("namespaces", "export", "default", "--to", `${full}.image`);
	assert.equal([found(marksOf(full)), found(marksIn(contentOf(`${full}.image`)))], [[], []]);
	await untilAutomatic([]);

	await runner.process.end("SIGKILL");
	await t.runner(1, { actors: "erasing" });
	await each(async (one) => one.expected && assert.equal(await one.read(), one.expected));
	// Other scenarios search the backups of this cluster, too.
	await cluster.command("actors", "destroy", "holder", keeper, "--yes");
}

const scenarios = {
	"a mark leaves each place, and then all backups": leavesAllBackups,
	"no live row is cut by a link from an unused page": keepsLiveRows,
	"by the SQLite of the runner": erases({}),
	"by the SQLite of the node": erases({ isWasm: true, isPlain: true, variables: WASM_VARIABLES }),
};

export default { name: "erasing", start: (cluster) => cluster.dev(), scenarios };
