// The actors of a program that moves from Rivet's engine to Clinch. `SIDE` says which of its runners this is.
import { createHash } from "node:crypto";
import { appendFileSync } from "node:fs";

const witness = (key, what) => appendFileSync(process.env.WITNESS, `${key} ${what} ${process.env.SIDE}\n`);

/** The time between two ticks, and between two steps. A small import is over before that. */
export const PERIOD_MS = 12_000;

export async function buildActors({ actor, load }) {
	const [{ db }, { workflow }] = await Promise.all([load("db"), load("workflow")]);
	const options = { sleepTimeout: 500 };
	const keeper = actor({
		options,
		createState: (_, input) => ({ input, fills: new Map() }),
		db: db({ onMigrate: async (sql) => void (await sql.execute("CREATE TABLE IF NOT EXISTS rows (text TEXT)")) }),
		actions: {
			/** Each row has 10,000 bytes. */
			async fill(c, rows) {
				await c.db.execute(`INSERT INTO rows WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < ${rows}) SELECT hex(randomblob(5000)) FROM n`);
				await c.kv.put("last", String(Math.random()));
				c.state.fills = new Map([...c.state.fills, [Math.random(), rows]]);
				await c.saveState({ immediate: true });
				return true;
			},
			async show(c) {
				const [{ rows }] = await c.db.execute("SELECT coalesce(max(rowid), 0) AS rows FROM rows");
				return { input: c.state.input ?? null, state: [...c.state.fills].join(), rows, last: await c.kv.get("last") };
			},
			async hash(c, after, count) {
				const rows = await c.db.execute(`SELECT text FROM rows WHERE rowid > ${after} LIMIT ${count}`);
				return createHash("sha256").update(JSON.stringify(rows)).digest("hex");
			},
		},
	});
	const clock = actor({
		options,
		actions: {
			async tick(c) {
				await c.schedule.after(PERIOD_MS, "tick");
				witness(c.key[0], "ticks");
				return true;
			},
		},
	});
	const journey = actor({
		options,
		createState: (c) => ({ key: c.key[0] }),
		run: workflow(async (flow) => {
			const step = (name, what) => flow.step(name, async (c) => witness((c ?? flow).state.key, what));
			await step("first", "begins");
			for (let round = 0; round < 1000; round++) {
				await step(`step ${round}`, "goes on");
				await flow.sleep(`pause ${round}`, PERIOD_MS);
			}
		}),
	});
	const desk = actor({
		state: { count: 0, isBroken: true },
		run: workflow(async (flow) => {
			await flow.queue.next("wait", { names: ["go"] });
			const run = async (c) => {
				if (c.state.isBroken) throw new Error("it is broken");
				c.state.count += 100;
			};
			await flow.step({ name: "work", maxRetries: 0, run });
		}),
		actions: {
			add: (c, by) => (c.state.count += by),
			// Calls another actor until this one is replaced.
			feed: async (c, key) => {
				for (;;) await c.client().desk.getOrCreate([key]).add(1);
			},
			plan: async (c) => Boolean([await c.schedule.after(3_600_000, "add", 7), await c.queue.send("notes", "hello")]),
			go: async (c) => Boolean([await c.queue.send("go", true)]),
		},
	});
	return { keeper, clock, journey, desk };
}
