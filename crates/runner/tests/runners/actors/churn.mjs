// The actor of churn.mjs. Its data has a constant size.
export async function buildActors({ actor, load }) {
	const { db } = await load("db");
	const journal = actor({
		state: { count: 0 },
		db: db({ onMigrate: (sql) => sql.execute("CREATE TABLE IF NOT EXISTS lines (id INTEGER PRIMARY KEY, text TEXT)") }),
		options: { sleepTimeout: 3000 },
		actions: {
			async write(c, text) {
				const id = ++c.state.count;
				await c.db.execute("INSERT INTO lines VALUES (?, ?)", id, text);
				await c.schedule.after(100, "trim", id - 10);
				c.broadcast("written", id);
				return id;
			},
			trim: (c, id) => c.db.execute("DELETE FROM lines WHERE id <= ?", id),
		},
	});
	return { journal };
}
