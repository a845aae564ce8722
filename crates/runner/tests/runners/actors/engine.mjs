// Actors whose SQL the engine runs, on RivetKit's WebAssembly runtime.
const pause = (ms) => new Promise((resolve) => setTimeout(resolve, ms));

export async function buildActors({ actor, queue, load }) {
	const [{ db }, { workflow }] = await Promise.all([load("db"), load("workflow")]);

	// As the ledger of the other scenarios. An increment is a transaction of several requests, over two tables.
	const ledger = actor({
		db: db({ onMigrate: (sql) => sql.execute("CREATE TABLE IF NOT EXISTS entries (id TEXT); CREATE TABLE IF NOT EXISTS total AS SELECT 0 AS n") }),
		actions: {
			add: (c, id) =>
				c.db.transaction(async (sql) => {
					await sql.execute("INSERT INTO entries VALUES (?)", id);
					await pause(20);
					return (await sql.execute("UPDATE total SET n = n + 1 RETURNING n AS position"))[0];
				}),
			read: async (c) => (await c.db.execute("SELECT n AS count, (SELECT group_concat(id || ' ', '') FROM entries) AS entries FROM total"))[0],
		},
	});

	const books = actor({
		state: { saves: 0, wakes: 0 },
		onWake: (c) => void c.state.wakes++,
		db: db({ onMigrate: (sql) => sql.execute("CREATE TABLE IF NOT EXISTS items (value UNIQUE)") }),
		actions: {
			sql: (c, ...statement) => c.db.execute(...statement).catch((error) => `error: ${error.message}`),
			async echo(c) {
				const [row] = await c.db.execute("SELECT ? AS a, ? AS b, ? * 2 AS c, ? AS d, ? AS e", null, -(2 ** 40), 1.25, "ä\u0000'", Uint8Array.of(0, 255));
				return { ...row, e: Array.from(new Uint8Array(row.e)) };
			},
			async saveDuringRollback(c) {
				await c.db.execute("BEGIN");
				await c.db.execute("INSERT INTO items VALUES ('undone')");
				c.state.saves++;
				await Promise.all([c.saveState({ immediate: true }), pause(300).then(() => c.db.execute("ROLLBACK"))]);
			},
			async hoard(c) {
				for (;;) await c.db.execute(`SAVEPOINT ${"a".repeat(4 << 20)}`);
			},
			async leaveOpen(c) {
				await c.db.execute("BEGIN; INSERT INTO items VALUES ('undone')");
				c.state.saves++;
				await c.saveState({ immediate: true });
			},
			nap: (c) => (c.sleep(), c.state.wakes),
			saves: (c) => c.state.saves,
		},
	});
	const order = actor({
		state: { status: "new" },
		queues: { payments: queue() },
		run: workflow(async (flow) => {
			await flow.step("open", async (c) => void (c.state.status = "open"));
			await flow.queue.next("payment");
			await flow.step("close", async (c) => void (c.state.status = "paid"));
		}),
		actions: { status: (c) => c.state.status },
	});
	return { ledger, books, order };
}
