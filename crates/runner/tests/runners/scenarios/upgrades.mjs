// The data of a program outlast new versions of RivetKit, settings of SQLite, and edits by hand.
import { writeFileSync } from "node:fs";
import { join } from "node:path";
import { assert, unique, until } from "../lib/checks.mjs";

/** Runs `body` while a runner of this version is the only one, and then stops it in order. */
async function withRunner(t, options, body) {
	await t.cluster.untilRunners(0);
	const runner = await t.runner(1, { actors: "lasting", ...options });
	await body(runner);
	// Up to 2.2.1, the process stays after its actors have stopped.
	runner.process.signal("SIGTERM");
	await t.cluster.untilRunners(0);
	await runner.process.end("SIGKILL");
}

const ROWS = 15;
const FILL = `INSERT INTO invoices WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < ${ROWS}) SELECT hex(randomblob(4500)) FROM n`;

/** Each version finds all that the one before has left, and adds to it. */
async function upgrade(t, versions, fills = 1) {
	const [key, { cluster }, { gateway }] = [unique(), t, t.cluster];
	const room = (...call) => gateway.call("room", key, ...call);
	const books = (...call) => gateway.call("books", key, ...call);
	const send = (name, body) => gateway.must("POST", gateway.path(name, key, "queue/jobs"), { body });
	let [state, round] = [undefined, 0];
	for (const rivetkit of versions) {
		await withRunner(t, { rivetkit }, async ({ process }) => {
			if (state) assert.equal(await room("show"), state, `the state with ${rivetkit}`);
			else await room("plan");
			for (const kind of ["a Map", "a Set", "a Date"]) await room("add", kind);
			await room("save");
			state = await room("show");
			await cluster.untilSeen(key, `ticks at ${process.pid}`);
			if (rivetkit === "2.0.33") return;

			assert.equal(await books("sql", "SELECT count(*) AS n FROM invoices"), [{ n: round * fills * ROWS }], `the rows with ${rivetkit}`);
			assert.equal(await books("sql", "PRAGMA integrity_check"), [{ integrity_check: "ok" }], "the database");
			if (round > 0) assert.equal([await books("get"), await books("take")], [`${round}`, round], "the KV entry and the message");
			await send("journey", key);
			await cluster.untilSeen(key, `step ${round++}`);
			for (let done = 0; done < fills; done++) await books("sql", FILL);
			await books("put", `${round}`);
			await send("books", round);
		});
	}
	assert.equal(cluster.seen(key, "step 0"), 1, "runs of the first step");
	return { key, books };
}

const editsState = (options) => (t) =>
	withRunner(t, options, async () => {
		const { cluster } = t;
		const edit = async (kind) => {
			const key = unique();
			const [file, show] = [join(cluster.dir, key), () => cluster.gateway.call("room", key, "show")];
			await cluster.gateway.call("room", key, "add", kind);
			const before = await show();
			writeFileSync(file, JSON.stringify({ ...JSON.parse(await cluster.command("actors", "state", "room", key)), edited: 1 }));
			const replace = (...flags) => cluster.command("actors", "state", "room", key, "--replace", file, ...flags);
			if (kind !== "plain") {
				assert.match(await replace().catch(({ stderr }) => stderr), new RegExp(`state.values.0.* is ${kind}.*--force`), "the refusal");
				assert.equal(await show(), before, "the state after it");
			}
			await replace(...(kind === "plain" ? [] : ["--force"]));
			assert.match(await show(), /edited: 1/, "the replaced state");
		};
		const newer = options.rivetkit === "2.2.1" ? [] : ["not a finite number"];
		await Promise.all(["a Map", "a Set", "a Date", "binary data", "plain", ...newer].map(edit));
	});

const survives = (options, statements) => async (t) => {
	const [key, { gateway }] = [unique(), t.cluster];
	await withRunner(t, options, async () => {
		await gateway.call("books", key, "sql", "INSERT INTO invoices VALUES ('kept')");
		for (const statement of statements) await gateway.attempt("books", key, "sql", statement);
	});
	await withRunner(t, options, async () => {
		assert.equal(await gateway.call("books", key, "sql", "SELECT text FROM invoices"), [{ text: "kept" }], "the rows");
	});
};

const scenarios = {
	async "state, schedule, SQL, KV, queue and workflow go from each version to the next"(t) {
		await upgrade(t, ["2.0.33", "2.1.5", "2.2.1", "2.3.11", "2.3.19", "3.0.0"]);
	},

	async "they go from 2.2.1 to 3.0.0, and the way back is refused"(t) {
		// More pages than one call of a storage actor carries.
		const { key, books } = await upgrade(t, ["2.2.1", "3.0.0"], 7);
		await t.runner(1, { actors: "lasting", rivetkit: "2.2.1" });
		const { text } = await t.cluster.gateway.attempt("books", key, "get");
		assert.match(text, /written by RivetKit 2\.3 or later/, "the answer of the older version");
		await t.runner(1, { actors: "lasting" });
		assert.equal(await books("get"), "2", "the entry, with runners of both versions");
	},

	async "a database of 2.2.1 with an interrupted transaction is upgraded only after its recovery"(t) {
		const [key, { gateway }] = [unique(), t.cluster];
		const count = () => gateway.attempt("books", key, "sql", "SELECT count(*) AS n FROM invoices WHERE length(text) = 9000");
		await withRunner(t, { rivetkit: "2.2.1" }, async ({ process }) => {
			// With a small cache, SQLite writes pages before the commit.
			for (const statement of [FILL, "PRAGMA cache_size = 10", "BEGIN", "UPDATE invoices SET text = text || 'x'"]) {
				await gateway.call("books", key, "sql", statement);
			}
			await process.end("SIGKILL");
		});
		await withRunner(t, {}, () => until("the refusal", async () => /interrupted transaction/.test((await count()).text)));
		for (const rivetkit of ["2.2.1", "3.0.0"]) {
			await withRunner(t, { rivetkit }, async () => assert.equal((await count()).body.output, [{ n: ROWS }], `the rows with ${rivetkit}`));
		}
	},

	"an actor survives another size of pages": survives({}, ["PRAGMA page_size = 8192", "VACUUM"]),

	"an actor on a plain runner survives a write-ahead log": survives({ rivetkit: "2.3.19", isPlain: true }, ["PRAGMA journal_mode = WAL"]),

	"an edit of a state loses no value on 3.0.0": editsState({}),

	"an edit of a state loses no value on a plain 2.3.19": editsState({ rivetkit: "2.3.19", isPlain: true }),

	"an edit of a state loses no value on 2.2.1": editsState({ rivetkit: "2.2.1" }),
};

export default { name: "upgrades", start: (cluster) => cluster.dev(), scenarios };
