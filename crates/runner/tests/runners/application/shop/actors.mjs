// The actors that are the same in both releases of the shop. Each `read` returns what its actor has stored.
import { createInterface } from "node:readline";
import { Readable } from "node:stream";
import { setTimeout as delay } from "node:timers/promises";
import { sqliteTable, text } from "drizzle-orm/sqlite-core";
import { record, untilPublished } from "./clients.mjs";
import { UserError, actor, db, queue, workflow } from "./rivetkit.mjs";
import { traced, witness } from "./telemetry.mjs";

const read = (c) => c.state.log;

export const customer = actor({
	state: { log: [] },
	actions: {
		read,
		servedBy: () => ({ pid: process.pid }),
		/** An order in a sale waits for its opening, and later for the payment. */
		order: traced("order", async (c, id, driver, sale) => {
			if (sale) await untilPublished(`${sale} opens`);
			await record(driver, `${id} ordered`);
			if (sale) await untilPublished(`${sale} is paid`);
			c.state.log.push(`${id} paid`);
			await record(driver, `${id} billed`);
			await c.saveState({ immediate: true });
			await record(driver, `${id} shipped`);
			c.state.log.push(`${id} closed`);
			return id;
		}),
		reserve: traced("reserve", async (c, id) => {
			c.state.log.push(`${id} wanted`);
			return await c.client().stock.getOrCreate(["main"]).move(id);
		}),
	},
});

const entries = sqliteTable("entries", { text: text() });

export const stock = actor({
	db: db({ schema: { entries }, onMigrate: (sql) => sql.execute("CREATE TABLE IF NOT EXISTS entries (text TEXT)") }),
	actions: {
		read: async (c) => (await c.db.select().from(entries)).map((row) => row.text),
		count: traced("count", async (c, id) => {
			await c.db.insert(entries).values({ text: `${id} counted` });
			return id;
		}),
		move: traced("move", (c, id, isSoldOut) =>
			c.db.transaction(async (tx) => {
				await tx.insert(entries).values({ text: `${id} taken` });
				await record("ioredis", `${id} checked`);
				if (isSoldOut) throw new UserError("sold out", { code: "sold_out" });
				await tx.insert(entries).values({ text: `${id} packed` });
				return id;
			}),
		),
	},
});

export const assistant = actor({
	state: { log: [] },
	actions: {
		read,
		ask: traced("ask", async (c, id) => {
			c.state.log.push(`${id} asked`);
			const response = await fetch(`${process.env.MOCK_URL}/v1/replies`, { method: "POST", body: JSON.stringify({ prompt: id }) });
			for await (const line of createInterface({ input: Readable.fromWeb(response.body) })) {
				if (!line.startsWith("data: ")) continue;
				const token = `${id} ${JSON.parse(line.slice(6)).token}`;
				c.state.log.push(token);
				c.broadcast("token", token);
			}
			return id;
		}),
	},
});

async function deliver(c, id, driver) {
	await record(driver, `${id} sent`);
	c.state.log.push(`${id} delivered`);
}

export const mailer = actor({
	state: { log: [] },
	queues: { jobs: queue() },
	async run(c) {
		for await (const message of c.queue.iter({ completable: true })) {
			await deliver(c, ...message.body);
			await message.complete();
		}
	},
	actions: { read, deliver, plan: traced("plan", (c, id, driver) => c.schedule.after(500, "deliver", id, driver).then(() => id)) },
});

export const courier = actor({
	state: { log: [] },
	queues: { jobs: queue() },
	run: workflow((flow) =>
		flow.loop("jobs", async (round) => {
			const { body } = await round.queue.next("job");
			await round.step("deliver", (c) => deliver(c, ...body));
		}),
	),
	actions: { read },
});

/** Its job outlasts the grace period, and then still uses the shared clients. */
export const report = actor({
	state: { pages: 0 },
	options: { sleepTimeout: 500, sleepGracePeriod: 500 },
	actions: {
		render(c, drivers, countsPages) {
			const [key] = c.key;
			const paginate = async () => {
				for (let page = 0; page < 8; page++) {
					await delay(500);
					if (countsPages) c.state.pages++;
				}
			};
			const publish = () => Promise.allSettled(drivers.map((driver) => record(driver, `${key} ${driver}`)));
			c.waitUntil(paginate().then(publish, publish).then(() => witness(key, "is rendered")));
		},
	},
});
