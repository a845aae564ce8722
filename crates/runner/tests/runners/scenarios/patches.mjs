// Pages that are stored as patches: of a dictionary for large states, and of their own earlier version.
import { execFileSync } from "node:child_process";
import { mkdirSync } from "node:fs";
import { join } from "node:path";
import { digest, spliced } from "../actors/patches.mjs";
import { assert, unique, until } from "../lib/checks.mjs";

/** An actor, and what it must have. */
async function documentOf(t) {
	const [{ gateway }, key, copies] = [t.cluster, unique(), []];
	let [text, seed, runner] = ["", 0, await t.runner(1, { actors: "patches" })];
	return {
		async splice(at, removed, added) {
			const change = [Math.min(at, text.length), removed, added, ++seed];
			await gateway.call("document", key, "splice", ...change);
			text = spliced(text, ...change);
		},
		async copy() {
			await gateway.call("document", key, "copy");
			copies.push(digest(text.slice(0, 50_000)));
		},
		async add(bytes) {
			const body = spliced("", 0, 0, bytes, ++seed);
			await gateway.call("document", key, "add", body);
			copies.push(digest(body));
		},
		async checkAfterKill() {
			await runner.process.end("SIGKILL");
			runner = await t.runner(1, { actors: "patches" });
			assert.equal(await until("the actor", () => gateway.call("document", key, "check")), { text: digest(text), copies, integrity: "ok" });
		},
	};
}

const logged = async (t) => Number(/^clinch_storage_log_batch_bytes_sum (\S+)/m.exec(await t.cluster.gateway.must("GET", "/metrics"))[1]);

/** The bytes of log for each of 40 changes. */
async function loggedFor(t, change) {
	const before = await logged(t);
	for (let round = 0; round < 40; round++) await change(round);
	return Math.round(((await logged(t)) - before) / 40);
}

const startFrom = (file) => async (cluster) => {
	mkdirSync(join(cluster.dir, "cluster"));
	execFileSync("tar", ["-xzf", join(process.env.REPOSITORY, "node/tests/released", file), "-C", join(cluster.dir, "cluster")]);
	await cluster.dev();
};

const scenarios = {
	async "a stored state with patches opens whole, and can be changed"(t) {
		await t.runner(1, { actors: "patches" });
		const stored = spliced(spliced("", 0, 0, 40_000, 1), 20_000, 0, 5, 2);
		await t.cluster.gateway.call("document", "stored", "splice", 0, 0, 5, 3);
		assert.equal(await t.cluster.gateway.call("document", "stored", "check"), { text: digest(spliced(stored, 0, 0, 5, 3)), copies: [], integrity: "ok" });
	},

	async "a small change of a state of 1 MB writes little"(t) {
		const document = await documentOf(t);
		await document.splice(0, 0, 1_000_000);
		await document.checkAfterKill();
		const before = await logged(t);
		for (const at of [Infinity, 0, 500_000, Infinity, Infinity]) await document.splice(at, 0, 5);
		const bytes = ((await logged(t)) - before) / 5;
		assert.ok(bytes > 0 && bytes < 50_000, `${bytes} bytes of log for each change`);
		await document.checkAfterKill();
		return `${bytes} bytes`;
	},

	async "new rows in the pages that a state has freed leave its dictionary"(t) {
		const document = await documentOf(t);
		await document.splice(0, 0, 200_000);
		await document.splice(0, 0, 5);
		const before = await logged(t);
		for (let round = 0; round < 5; round++) {
			await document.add(20_000);
			await document.splice(0, 0, 5);
		}
		const bytes = ((await logged(t)) - before) / 5;
		assert.ok(bytes > 0 && bytes < 200_000, `${bytes} bytes of log for each round`);
		await document.checkAfterKill();
		return `${bytes} bytes`;
	},

	async "rows stay whole when the dictionary of their pages is replaced"(t) {
		const document = await documentOf(t);
		for (let round = 0; round < 12; round++) {
			await document.splice(0, 100_000, 100_000 - round);
			await document.splice(round * 7000, 3000, 10);
			await document.copy();
			if (round === 5) await document.checkAfterKill();
		}
		// These commits are staged.
		await document.splice(0, 0, 2_000_000);
		await document.splice(1000, 77, 5);
		await document.checkAfterKill();
	},
};

const ofPages = {
	async "stored patches open whole, in the store and in the log"(t) {
		await t.runner(1, { actors: "patches" });
		const text = spliced(spliced("", 0, 0, 3000, 1), 100, 5, 5, 2);
		const copies = [3, 4, 5].map((seed) => digest(spliced("", 0, 0, 300, seed)));
		for (const key of ["stored", "logged"]) {
			await t.cluster.gateway.call("document", key, "splice", 200, 5, 5, 6);
			assert.equal(await t.cluster.gateway.call("document", key, "check"), { text: digest(spliced(text, 200, 5, 5, 6)), copies, integrity: "ok" });
		}
	},

	async "small changes of a state log little"(t) {
		const document = await documentOf(t);
		await document.splice(0, 0, 3000);
		const change = await loggedFor(t, () => document.splice(100, 1, 1));
		await document.checkAfterKill();
		await document.splice(0, 0, 8500);
		const append = await loggedFor(t, () => document.splice(Infinity, 0, 5));
		await document.checkAfterKill();
		const text = `${change} bytes for a change in 3 KB, ${append} for an append to 12 KB`;
		assert.ok(change > 0 && change < 830 && append < 6600, text);
		return text;
	},

	async "an insert logs little, and all readers see random changes"(t) {
		const [{ cluster }, key, model] = [t, unique(), new Map()];
		await cluster.untilRunners(0);
		let runner = await t.runner(1, { actors: "engine" });
		const sql = (...statement) => cluster.gateway.call("books", key, "sql", ...statement);
		await sql("WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < 600) INSERT INTO items SELECT printf('%012x', i * 173961102589771 % (1 << 48)) FROM n");
		const bytes = await loggedFor(t, (round) => sql("INSERT INTO items VALUES (?)", digest(String(round)).slice(0, 12)));
		assert.ok(bytes > 0 && bytes < 3000, `${bytes} bytes of log for each insert`);

		let seed = 0;
		const below = (end) => parseInt(digest(String(++seed)).slice(0, 8), 16) % end;
		const select = "SELECT id, body FROM notes ORDER BY id";
		const rows = () => [...model].sort(([one], [two]) => one - two).map(([id, body]) => ({ id, body }));
		await sql("CREATE TABLE notes (id INTEGER PRIMARY KEY, body TEXT)");
		const readers = [
			() => runner.process.end("SIGKILL").then(async () => (runner = await t.runner(1, { actors: "engine" }))),
			async () => assert.ok((await cluster.command("actors", "sql", "books", key, "--json", select)).includes(rows().at(-1).body), "the last row"),
			() => cluster.command("actors", "sql", "books", key, "--erase-deleted"),
			async () => {
				const image = join(cluster.dir, `${key}.image`);
				await cluster.command("actors", "export", "books", key, "--to", image);
				await cluster.command("actors", "import", image, "--replace", "--run-pending-work");
			},
		];
		for (const read of readers) {
			for (let step = 0; step < 50; step++) {
				const [id, kind] = [below(30), below(20)];
				if (kind < 3) {
					await sql("DELETE FROM notes WHERE id = ?", id);
					model.delete(id);
				} else if (kind === 3) {
					await sql("VACUUM");
				} else {
					const length = kind < 12 && model.has(id) ? model.get(id).length : [20, 60, 200, 5000, 12_000][below(kind < 18 ? 3 : 5)];
					model.set(id, spliced("", 0, 0, length, ++seed));
					await sql("INSERT INTO notes VALUES (?, ?) ON CONFLICT DO UPDATE SET body = excluded.body", id, model.get(id));
				}
			}
			await read();
			assert.equal(await until("the actor", () => sql(select)), rows());
			assert.equal(await sql("PRAGMA integrity_check"), [{ integrity_check: "ok" }]);
		}
		return `${bytes} bytes`;
	},
};

export default [
	{ name: "patches", start: startFrom("patches.tar.gz"), scenarios },
	{ name: "page-patches", start: startFrom("typescript-patches.tar.gz"), scenarios: ofPages },
];
