// Actors with each place that can keep a marker.
export async function buildActors({ actor, queue, load }) {
	const [{ db }, { workflow }] = await Promise.all([load("db"), load("workflow")]);
	const push = async (c, text) => void (await c.queue.send("jobs", text));
	const holder = actor({
		state: { padding: "", text: "" },
		createConnState: (_, params) => ({ params }),
		// Only a type with this hook has stored connections.
		onDisconnect() {},
		db: db({ onMigrate: (sql) => sql.execute("CREATE TABLE IF NOT EXISTS items (value)") }),
		queues: { jobs: queue() },
		actions: {
			state: (c, field, text) => void (c.state[field] = text),
			kv: async (c, text) => void (await (text ? c.kv.put("key", text) : c.kv.delete("key"))),
			sql: async (c, ...statement) => void (await c.db.execute(...statement)),
			push,
			take: async (c) => void (await c.queue.next()),
			plan: async (c, ...schedule) => void (c.state.text = await c.schedule.after(...schedule)),
			cancel: async (c) => void (await c.schedule.cancel(c.state.text)),
			repeat: async (c, text) => void (await (text ? c.cron.every({ name: "job", interval: 3_600_000, action: "kv", args: [text] }) : c.cron.delete("job"))),
			// Work that has changed something is not tried again.
			async fail(c, text) {
				await c.kv.put("attempt", "made");
				throw new Error(text.slice(0, 20));
			},
			connections: (c) => [...c.conns.values()].filter((conn) => conn.state.params).length,
			sleep: (c) => void c.sleep(),
			read: async (c) => [c.state, await c.db.execute("SELECT * FROM items"), await c.db.execute("PRAGMA integrity_check")],
		},
	});
	const journey = actor({
		state: { isDone: false },
		queues: { jobs: queue() },
		run: workflow(async (flow) => {
			const { body } = await flow.queue.next("job");
			await flow.step("copy", async () => body);
			await flow.step("end", async (step) => void (step.state.isDone = true));
		}),
		actions: { push, isDone: (c) => c.state.isDone },
	});
	return { holder, journey };
}
