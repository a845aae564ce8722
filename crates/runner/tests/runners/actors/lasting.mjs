// The actors of programs that are upgraded, deployed and repaired. They run on each version of RivetKit, with the parts that it has.
import { appendFileSync } from "node:fs";
import { setTimeout as delay } from "node:timers/promises";
import { inspect } from "node:util";

const witness = (c, what) => appendFileSync(process.env.WITNESS, `${c.key[0]} ${what}\n`);

const VALUES = {
	"a Map": () => new Map([["red", 7]]),
	"a Set": () => new Set(["open"]),
	"a Date": () => new Date(5),
	"binary data": () => Uint8Array.of(1),
	"not a finite number": () => Infinity,
	plain: () => ({ empty: {}, none: null, unset: undefined, time: new Date(5).toISOString(), now: 1.8e12, long: "x".repeat(100_000) }),
};

export async function buildActors({ actor, queue, load, version }) {
	const room = actor({
		state: { values: [] },
		actions: {
			add: (c, kind) => c.state.values.push(VALUES[kind]()),
			save: (c) => c.saveState({ immediate: true }).then(() => true),
			show: (c) => inspect(c.state, { depth: 9 }),
			plan: (c) => c.schedule.after(1000, "tick").then(() => true),
			async tick(c) {
				await c.schedule.after(1000, "tick");
				witness(c, `ticks at ${process.pid}`);
			},
		},
	});
	if (!queue) return { room };

	const [{ db }, { workflow }] = await Promise.all([load("db"), load("workflow")]);
	const books = actor({
		db: db({ onMigrate: async (sql) => void (await sql.execute("CREATE TABLE IF NOT EXISTS invoices (text TEXT)")) }),
		queues: { jobs: queue() },
		actions: {
			sql: (c, text) => c.db.execute(text),
			put: (c, text) => c.kv.put("key", text).then(() => true),
			get: (c) => c.kv.get("key"),
			take: async (c) => (await c.queue.next()).body,
		},
	});
	const journey = actor({
		queues: { jobs: queue() },
		run: workflow(async (flow) => {
			for (const round of [0, 1, 2, 3, 4]) {
				const { body: key } = await flow.queue.next(`job ${round}`);
				await flow.step(`step ${round}`, async () => witness({ key: [key] }, `step ${round}`));
			}
		}),
	});
	const agent = actor({
		state: { thoughts: 0 },
		options: version === "2.1.5" ? {} : { sleepGracePeriod: 180_000, actionTimeout: 180_000 },
		actions: {
			async think(c, ms) {
				witness(c, "thinks");
				await delay(ms);
				return ++c.state.thoughts;
			},
			plan: (c, ms) => c.schedule.after(0, "think", ms),
			thoughts: (c) => c.state.thoughts,
		},
	});
	const order = actor({
		state: { note: "" },
		db: db({ onMigrate: async (sql) => void (await sql.execute("CREATE TABLE IF NOT EXISTS lines (n, text)")) }),
		queues: { jobs: queue() },
		onWake(c) {
			if (c.state.note) throw new Error("this state is not expected");
		},
		run: workflow(async (flow) => {
			await flow.step("reserve", async () => ({ seats: 2 }));
			await flow.sleep("cool off", 3_600_000);
		}),
		actions: {
			sql: (c, text) => c.db.execute(text),
			plan: (c) => c.schedule.at(4e12, "note", "late").then(() => true),
			async note(c, text, times) {
				c.state.note = text.repeat(times);
				await c.saveState({ immediate: true });
				return true;
			},
		},
	});
	return { room, books, journey, agent, order };
}
