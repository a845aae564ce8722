// An actor with each place that can keep a marker.
export async function buildActors({ actor, load }) {
	const { db } = await load("db");
	const holder = actor({
		state: { padding: "", text: "" },
		db: db({ onMigrate: (sql) => sql.execute("CREATE TABLE IF NOT EXISTS items (value)") }),
		actions: {
			state: (c, field, text) => void (c.state[field] = text),
			kv: async (c, text) => void (await (text ? c.kv.put("key", text) : c.kv.delete("key"))),
			sql: async (c, ...statement) => void (await c.db.execute(...statement)),
			sleep: (c) => void c.sleep(),
			read: async (c) => [c.state, await c.db.execute("SELECT * FROM items"), await c.db.execute("PRAGMA integrity_check")],
		},
	});
	return { holder };
}
