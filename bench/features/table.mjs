// The features, each with its interfaces, its two sizes and its floor.
import { writeFileSync } from "node:fs";
import { join } from "node:path";
import { until } from "./bed.mjs";
import { pool, range } from "./callers.mjs";

/** @typedef {import("./callers.mjs").Callers} Callers */
/** @typedef {import("./callers.mjs").Call} Call */
/** @typedef {import("./callers.mjs").Via} Via */
/**
 * `run` does `count` operations, a multiple of `width`. `before` is not measured, and precedes each single operation.
 * @typedef {{ run(count: number): Promise<unknown>, width?: number, before?(): Promise<unknown> }} Job
 */
/** @typedef {(c: Callers, size: number) => Job | Promise<Job>} Work */
/**
 * What differs from the row: the work, and perhaps the language. `measured` are the callers of the row.
 * Rows with the same `id` share its measurements.
 * @typedef {{ name: string, id?: string, language?: string, work(c: Callers, size: number, measured: Callers): Job | Promise<Job> }} Floor
 */
/** @typedef {{ name: string, via: Via[], sizes: number[], unit: string, work: Work, floor: Floor, only?: string }} Feature */

/** Callers of the rows whose size is something else. */
const CALLERS = 6;
/** Concurrent calls while data are prepared. */
const FILLERS = 32;
/** The image of a TypeScript actor that was awake needs this decision. */
const PENDING = "--drop-pending-work";

let names = 0;
const fresh = () => `n${++names}`;
/** @type {(bytes: number) => string} */
const text = (bytes) => Buffer.from(crypto.getRandomValues(new Uint8Array(bytes))).toString("base64url").slice(0, bytes);
/** @type {(count: number) => string[][]} */
const entries = (count) => range(count).map((entry) => [`e${entry}`, text(60)]);
/** @type {(kb: number) => object[]} */
const records = (kb) => range(kb * 10).map((id) => ({ id, author: text(8), text: text(60) }));

/** @type {(width: number, work: (job: number) => Promise<unknown>) => Job} */
const each = (width, work) => ({ width, run: (count) => pool(count, width, work) });
/** @type {(c: Callers, width: number, call: (caller: number) => Call) => Job} */
const calls = (c, width, call) => ({ width, run: (count) => c.calls(range(count).map((job) => call(job % width)), width) });
/** @type {(c: Callers, args: () => string[], before?: () => Promise<unknown>) => Job} */
const command = (c, args, before) => ({ ...each(1, () => c.clinch(...args())), before });

/** @type {Set<string>} */
const prepared = new Set();
/**
 * Prepares data once for each language and size. Returns their key, or the prefix of their keys.
 * @type {(name: string, fill: (c: Callers, key: string, size: number) => Promise<unknown>) => (c: Callers, size: number) => Promise<string>}
 */
const data = (name, fill) => async (c, size) => {
	const key = `${name}-${c.language}-${size}x`;
	if (!prepared.has(key)) await fill(c, key, size);
	prepared.add(key);
	return key;
};

const SCHEMA = "CREATE TABLE invoices (id INTEGER PRIMARY KEY, city TEXT, status TEXT); CREATE INDEX by_city ON invoices (city, status);";
/** @type {(rows: number) => string} */
const insert = (rows) =>
	`WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < ${rows}) INSERT INTO invoices (city, status) SELECT 'Oslo', hex(randomblob(40)) FROM n`;
/** @type {(c: Callers, key: string, ...rest: string[]) => string[]} */
const sql = (c, key, ...rest) => ["actors", "sql", c.type("tenant"), key, ...rest];
/** @type {(c: Callers, prefix: string, count: number) => Promise<unknown>} */
const count = (c, prefix, count) => pool(count, FILLERS, (actor) => c.call("counter", `${prefix},${actor}`, "increment", 1));
/** @type {(c: Callers) => Promise<unknown>} */
const backUp = (c) => c.clinch("backup", "--to=backup");

const database = data("database", async (c, key, rows) => {
	await c.call("tenant", key, "count");
	await c.clinch(...sql(c, key, "--write", insert(rows)));
});
const databases = data("databases", (c, key, size) => pool(size, FILLERS, (actor) => c.call("tenant", `${key},${actor}`, "add", "Oslo")));
const counters = data("counters", count);
/** The counters, in two cuts. */
const cuts = data("cuts", async (c, _, size) => {
	const prefix = await counters(c, size);
	await backUp(c);
	await count(c, prefix, size);
	await backUp(c);
});
/** @type {(c: Callers, view: string, prefix: string) => string[]} */
const createView = (c, view, prefix) => ["views", "create", view, c.type("counter"), `--key-prefix=${prefix}`, "--fields=count", "--index=count"];
/** @type {(key: string) => string} */
const viewOf = (key) => key.replaceAll("-", "_");
const view = data("view", async (c, key, size) => c.clinch(...createView(c, viewOf(key), await counters(c, size))));

/** @type {(c: Callers, prefix: string) => string[]} */
const find = (c, prefix) => ["actors", "find", c.type("counter"), `--key-prefix=${prefix}`, "--fields=count", "--json"];
/** @type {(c: Callers, prefix: string) => Promise<void>} */
const writeList = async (c, prefix) => writeFileSync(join(c.bed.dir, "list"), await c.clinch(...find(c, prefix)));

/**
 * Reads all pages of a search or a feed.
 * @type {(c: Callers, route: string, search: object, size: number) => Job}
 */
const pages = (c, route, search, size) =>
	each(1, async () => {
		let [found, page] = [0, /** @type {{ cursor?: string, current?: boolean, actors?: object[], changes?: object[] }} */ ({})];
		do {
			const { cursor } = page;
			page = await (route === "follow"
				? c.post("/actors/follow?namespace=default&wait=false", { ...search, cursor })
				: c.post(`/actors/find?namespace=default${cursor ? `&cursor=${encodeURIComponent(cursor)}` : ""}`, { ...search, limit: 1000 }));
			found += page.actors?.length ?? page.changes?.filter((change) => "fields" in change).length ?? 0;
		} while (page.cursor && !page.current);
		if (found < size) throw new Error(`it has found ${found} of ${size} actors`);
	});

/** @type {(action: string) => Work} Adds an item to a list in the state. */
const append = (action) => async (c, items) => {
	const key = fresh();
	if (c.language === "typescript") await c.call("observer", key, "note", ...range(items).map(() => text(40)));
	else await pool(items, FILLERS, () => c.call("observer", key, "note", text(40)));
	return calls(c, 1, () => ["observer", key, action, text(40)]);
};
/** @type {(action: string) => Work} Stores entries of KV. */
const put = (action) => (c, size, all = entries(size)) => calls(c, CALLERS, (caller) => ["kvStore", `k${caller}`, action, all]);

/** @type {Record<string, Work>} */
const work = {
	increment: (c, callers) => calls(c, callers, (caller) => ["counter", `k${caller}`, "increment", 1]),
	create: (c, callers) => calls(c, callers, () => ["counter", fresh(), "increment", 1]),
	async find(c, size) {
		const prefix = await counters(c, size);
		if (c.via === "command") return command(c, () => find(c, prefix));
		return pages(c, "find", { name: c.type("counter"), key_prefix: prefix, fields: ["count"] }, size);
	},
	destroy(c, size) {
		const before = async (prefix = `${fresh()}x`) => count(c, prefix, size).then(() => writeList(c, prefix));
		return command(c, () => ["actors", "destroy", "--list=list", "--yes"], before);
	},
	async events(c, size) {
		const [key, said] = [fresh(), text(60)];
		/** @type {import("./callers.mjs").Socket[]} */
		const sockets = [];
		/** @type {(socket: import("./callers.mjs").Socket, tag: string, val: object) => void} */
		const tell = (socket, tag, val) => socket.send(JSON.stringify({ body: { tag, val } }));
		await pool(size, CALLERS, async () => {
			const socket = await c.socket(c.path("counter", key, "connect"));
			if (c.language !== "plain") tell(socket, "SubscriptionRequest", { eventName: "announcement", subscribe: true });
			// Its answer shows that the subscription has arrived.
			tell(socket, "ActionRequest", { id: 1, name: c.language === "plain" ? "learn" : "getCount", args: [] });
			await socket.next();
			sockets.push(socket);
		});
		return each(1, () => Promise.all([c.call("counter", key, "announce", said), ...sockets.map((socket) => socket.next())]));
	},
	connect: (c, callers) => each(callers, async (job) => (await c.socket(c.path("counter", `k${job % callers}`, "connect"))).close()),
	async rawSocket(c, bytes) {
		const [socket, message] = [await c.socket(c.path("rawSocket", "k", "websocket/")), text(bytes)];
		return each(CALLERS, async () => (socket.send(message), socket.next()));
	},
	upload: (c, kb, body = "x".repeat(kb * 1000)) => each(CALLERS, () => c.send(c.path("rawHttp", "k", "request/hits"), body)),
	download: (c, kb) => each(CALLERS, () => c.send(c.path("rawHttp", "k", `request/bytes?n=${kb * 1000}`), "")),
};

/** @type {(name: string, work: Floor["work"]) => Floor} */
const plain = (name, work) => ({ name, work, language: "plain" });
/** @type {(same: Work) => Floor} */
const plainServer = (same) => plain("a plain server", (c, size) => same(c, size));
/** @type {(callers?: number) => Floor} By default, the size is the number of callers. */
const increment = (callers) => ({ name: "an increment", id: `increment ${callers}`, work: (c, size) => work.increment(c, callers ?? size) });
/** @type {(c: Callers, rows: number) => Promise<unknown>} */
const createFile = (c, rows) => c.call("plain", "k", "create", "plain.db", SCHEMA + insert(rows));
/** @type {(name: string, action: string, argument: string) => Floor} */
const withFile = (name, action, argument) => ({
	...plain(name, (c, rows) => createFile(c, rows).then(() => calls(c, 1, () => ["plain", "k", action, argument]))),
	id: argument,
});
const zstd = withFile("zstd of that database", "compress", "plain.db");
const sqliteInsert = plain("SQLite", (c, rows) => each(1, () => createFile(c, rows)));
/** @type {(name: string, same: Work) => Floor} */
const beside = (name, same) => ({ name, id: name, work: (c, size) => same(c, size) });
const search = beside("a search", work.find);

/**
 * A call that writes nothing. In its floor, the plain server takes the same arguments, and gives the same reply.
 * @param {(c: Callers, size: number) => Promise<Call>} prepare
 */
const reading = (prepare) => ({
	/** @type {Work} */
	work: (c, size) => prepare(c, size).then((call) => calls(c, CALLERS, () => call)),
	floor: plain("a plain server", async (c, size, measured) => {
		const [type, key, action, ...args] = await prepare(measured, size);
		await c.call("plain", "k", "learn", await measured.call(type, key, action, ...args));
		return calls(c, CALLERS, () => ["plain", "k", "reply", ...args]);
	}),
});

/** @type {Via[]} */
const CALLS = ["http", "websocket", "rust-client"];
/** @type {(via: Via[], unit: string, ...sizes: number[]) => { via: Via[], unit: string, sizes: number[] }} */
const at = (via, unit, ...sizes) => ({ via, unit, sizes });
const [byCallers, byRows, byActors] = [at(CALLS, "callers", 2, 22), at(["command"], "rows", 5000, 35_000), at(["command"], "actors", 25, 170)];
const bySearch = at(["http", "command"], "actors", 25, 170);

/** @type {Feature[]} Those with backups are first, because a backup has the data of all earlier rows. */
export const FEATURES = [
	{ name: "history", ...byActors, floor: search, async work(c, size) {
		const [prefix] = [await counters(c, size), await cuts(c, size)];
		return command(c, () => ["actors", "history", c.type("counter"), prefix, "0", "--from=backup"]);
	} },
	{ name: "find-in-backup", ...byActors, floor: search, async work(c, size) {
		const [prefix] = [await counters(c, size), await cuts(c, size)];
		return command(c, () => [...find(c, prefix), "--from=backup"]);
	} },
	{ name: "restore-tenant", ...byActors, sizes: [7, 45], floor: beside("destroying as many", work.destroy), async work(c, size) {
		const [prefix] = [await counters(c, size), await cuts(c, size)];
		return command(c, () => ["actors", "restore", `--tenant=${prefix}`, "--from=backup", "--yes", PENDING, `--undo-to=${fresh()}`], () => count(c, prefix, size));
	} },
	{ name: "backup", ...byRows, floor: zstd, async work(c, rows) {
		await backUp(c);
		return command(c, () => ["backup", "--to=backup"], async (key = fresh()) => c.call("tenant", key, "count").then(() => c.clinch(...sql(c, key, "--write", insert(rows)))));
	} },

	{ name: "increment", ...byCallers, work: work.increment, floor: plain("a plain server that syncs", (c, callers) => calls(c, callers, () => ["plain", "k", "store", 1])) },
	{ name: "read", ...byCallers, work: (c, callers) => calls(c, callers, (caller) => ["counter", `k${caller}`, "getCount"]), floor: plainServer((c, callers) => calls(c, callers, () => ["plain", "k", "learn", 1])) },
	{ name: "call", ...at(["command"], "callers", 1, 4), work: work.increment, floor: beside("`--version`", (c, callers) => each(callers, () => c.clinch("--version"))) },
	{ name: "create", ...byCallers, work: work.create, floor: increment() },
	{ name: "wake", ...byCallers, via: ["http", "rust-client"], work: (c, callers) => calls(c, callers, (caller) => ["lifecycle", `k${caller}`, "goToSleep"]), floor: increment() },
	{ name: "keyed", ...byCallers, via: ["http"], only: "rust", floor: increment(), work: (c, callers) =>
		each(callers, (job) => c.post(c.path("counter", `k${job % callers}`, "action/increment"), { args: [1] }, { "idempotency-key": crypto.randomUUID() })) },
	{ name: "call-another", ...byCallers, work: (c, callers) => calls(c, callers, (caller) => ["order", `k${caller}`, "process", `k${caller}`, 0]), floor: increment() },
	{ name: "echo", ...at(CALLS, "KB", 3, 50), ...reading(async (_, kb) => ["echo", "k", "echo", records(kb)]) },
	{ name: "push", ...at(CALLS, "items", 300, 2500), work: append("note"), floor: increment(1) },
	{ name: "reassign", ...at(["http"], "items", 300, 2500), only: "typescript", work: append("reassign"), floor: beside("`push`", append("note")) },
	{ name: "kv-put", ...at(CALLS, "bytes", 150, 13_000), floor: increment(CALLERS), work: (c, bytes) => calls(c, CALLERS, (caller) => ["kvStore", `k${caller}`, "put", fresh(), text(bytes)]) },
	{ name: "kv-batch", ...at(CALLS, "entries", 7, 90), work: put("putBatch"), floor: increment(CALLERS) },
	{ name: "kv-parallel", ...at(["http"], "entries", 7, 90), only: "typescript", work: put("putEach"), floor: beside("`batchPut`", put("putBatch")) },
	{ name: "kv-list", ...at(CALLS, "entries", 7, 90), ...reading(async (c, size) => {
		await c.call("kvStore", `list${size}`, "putBatch", entries(size));
		return ["kvStore", `list${size}`, "list", "e"];
	}) },
	{ name: "sql-insert", ...byCallers, work: (c, callers) => calls(c, callers, () => ["tenant", "k", "add", "Oslo"]), floor: increment() },
	{ name: "sql-query", ...at(CALLS, "rows", 30, 1700), floor: withFile("SQLite", "query", "SELECT * FROM invoices WHERE city = 'Oslo' ORDER BY id"),
		work: (c, rows) => database(c, rows).then((key) => calls(c, 1, () => ["tenant", key, "find", "Oslo"])) },
	{ name: "sql-scan", ...byRows, via: CALLS, floor: withFile("SQLite", "query", "SELECT count(*) FROM invoices"),
		work: (c, rows) => database(c, rows).then((key) => calls(c, 1, () => ["tenant", key, "count"])) },
	{ name: "schedule", ...byCallers, floor: increment(), work(c, width) {
		const [key, asked] = [fresh(), { count: 0 }];
		return { width, async run(count) {
			await calls(c, width, () => ["reminder", key, "after", 0]).run(count);
			asked.count += count;
			await until(async () => (await c.call("reminder", key, "fired")).length >= asked.count, c.signal);
		} };
	} },
	{ name: "queue", ...byCallers, via: ["http"], floor: increment(), work: (c, callers, key = fresh()) =>
		each(callers, (n) => c.post(c.path("queueWorker", key, "queue/tasks"), { name: "tasks", body: { n }, wait: true, timeout: 30_000 })) },
	{ name: "workflow", ...byCallers, via: ["http", "rust-client"], floor: beside("creating an actor", work.create), work: (c, width) => ({ width, async run(count) {
		const keys = range(count).map(fresh);
		await c.calls(keys.map((key) => ["purchase", key, "approve"]), width);
		await c.calls(keys.map((key) => ["purchase", key, "start", 60_000]), width);
		await pool(count, width, (job) => until(async () => (await c.call("purchase", keys[job], "steps")).includes("ship"), c.signal));
	} }) },
	{ name: "connect", ...byCallers, via: ["websocket"], work: work.connect, floor: plainServer(work.connect) },
	{ name: "events", ...at(["websocket"], "sockets", 9, 170), work: work.events, floor: plainServer(work.events) },
	{ name: "raw-socket", ...at(["websocket"], "bytes", 40, 9000), work: work.rawSocket, floor: plainServer(work.rawSocket) },
	{ name: "upload", ...at(["http"], "KB", 20, 900), work: work.upload, floor: plainServer(work.upload) },
	{ name: "download", ...at(["http"], "KB", 20, 900), work: work.download, floor: plainServer(work.download) },

	{ name: "find", ...bySearch, via: ["http"], work: work.find, floor: withFile("SQLite", "query", "SELECT * FROM invoices") },
	{ name: "find", ...byActors, work: work.find, floor: beside("`actors ls`", (c, size) => command(c, () => ["actors", "ls", c.type("counter"), `--limit=${size}`, "--json"])) },
	{ name: "find-sql", ...bySearch, floor: search, async work(c, size) {
		const [name, key_prefix, sql] = [c.type("tenant"), await databases(c, size), "SELECT status FROM invoices"];
		if (c.via === "http") return pages(c, "find", { name, key_prefix, sql }, size);
		return command(c, () => ["actors", "find", name, `--key-prefix=${key_prefix}`, `--sql=${sql}`, "--json"]);
	} },
	{ name: "feed", ...bySearch, via: ["http"], floor: search, work: async (c, size) => pages(c, "follow", { name: c.type("counter"), key_prefix: await counters(c, size), fields: ["count"] }, size) },
	{ name: "destroy", ...byActors, work: work.destroy, floor: beside("creating as many", (c, size) => each(1, () => count(c, fresh(), size))) },
	{ name: "sql-bulk", ...byRows, floor: sqliteInsert, work(c, rows) {
		let key = "";
		return command(c, () => sql(c, key, "--write", insert(rows)), () => c.call("tenant", (key = fresh()), "count"));
	} },
	{ name: "sql-export", ...byRows, floor: zstd, work: (c, rows) => database(c, rows).then((key) => command(c, () => sql(c, key, "--export=export.db"))) },
	{ name: "sql-import", ...byRows, floor: sqliteInsert, async work(c, rows) {
		let key = "";
		await c.clinch(...sql(c, await database(c, rows), "--export=export.db"));
		return command(c, () => sql(c, key, "--import=export.db", `--undo-to=${fresh()}`), () => c.call("tenant", (key = fresh()), "count"));
	} },
	{ name: "export", ...byRows, floor: zstd, work: (c, rows) => database(c, rows).then((key) => command(c, () => ["actors", "export", c.type("tenant"), key, `--to=${fresh()}`])) },
	{ name: "import", ...byRows, floor: zstd, async work(c, rows, file = fresh()) {
		await c.clinch("actors", "export", c.type("tenant"), await database(c, rows), `--to=${file}`);
		return command(c, () => ["actors", "import", file, `--as=${fresh()}`, PENDING]);
	} },
	{ name: "fork", ...byRows, floor: zstd, work: (c, rows) => database(c, rows).then((key) => command(c, () => ["actors", "fork", c.type("tenant"), key, `--as=${fresh()}`, PENDING])) },

	// These are last, because their views stay.
	{ name: "view-build", ...byActors, floor: search, async work(c, size) {
		const prefix = await counters(c, size);
		return command(c, () => createView(c, "built", prefix), () => c.clinch("views", "rm", "built").catch(() => "It is the first."));
	} },
	{ name: "view-query", ...bySearch, floor: beside("a read", (c) => calls(c, 1, () => ["counter", "k0", "getCount"])), async work(c, size) {
		const sql = `SELECT key, count FROM ${viewOf(await view(c, size))} ORDER BY count LIMIT 20`;
		return c.via === "http" ? each(1, () => c.post("/views/query?namespace=default", { sql })) : command(c, () => ["views", "sql", sql]);
	} },
];
