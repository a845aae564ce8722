// An order as a workflow, and the stock of a shop as an SQL table.
import { UserError, actor, queue, setup } from "rivetkit";
import { db } from "rivetkit/db";
import { workflow } from "rivetkit/workflow";

// Give browsers only scoped tokens that name their actions: any other token can also call `deliver` and `reserve`.
const shop = actor({
	db: db({
		onMigrate: async (sql) => {
			await sql.execute("CREATE TABLE IF NOT EXISTS deliveries (item TEXT NOT NULL, count INTEGER NOT NULL)");
			await sql.execute("CREATE TABLE IF NOT EXISTS reservations (order_id TEXT PRIMARY KEY, item TEXT NOT NULL)");
			await sql.execute(`CREATE VIEW IF NOT EXISTS stock AS
				SELECT item, SUM(count) - (SELECT COUNT(*) FROM reservations r WHERE r.item = d.item) AS count
				FROM deliveries d GROUP BY item`);
		},
	}),
	actions: {
		deliver: async (c, /** @type {string} */ item, /** @type {number} */ count) => {
			if (!Number.isInteger(count) || count < 1) throw new UserError("the count must be a whole number above 0");
			await c.db.execute("INSERT INTO deliveries VALUES (?, ?)", item, count);
		},
		// A step of a workflow may run again after a crash, so a second call for the same order changes nothing.
		reserve: async (c, /** @type {string} */ order, /** @type {string} */ item) => {
			await c.db.execute("INSERT OR IGNORE INTO reservations SELECT ?, item FROM stock WHERE item = ? AND count > 0", order, item);
			return (await c.db.execute("SELECT 1 FROM reservations WHERE order_id = ?", order)).length > 0;
		},
		stock: (c) => c.db.execute("SELECT item, count FROM stock ORDER BY item"),
	},
});

const order = actor({
	state: { status: "new" },
	queues: { placed: queue(), paid: queue() },
	run: workflow(async (flow) => {
		const { body: item } = await flow.queue.next("wait for the item", { names: ["placed"] });
		const isReserved = await flow.step("reserve", async (c) => {
			const found = await c.client().shop.getOrCreate(["main"]).reserve(c.actorId, item);
			c.state.status = found ? "reserved" : "sold out";
			return found;
		});
		if (!isReserved) return;
		await flow.queue.next("wait for the payment", { names: ["paid"] });
		await flow.step("ship", async (c) => {
			c.state.status = "shipped";
		});
	}),
	actions: {
		place: async (c, /** @type {string} */ item) => void (await c.queue.send("placed", item)),
		pay: async (c) => void (await c.queue.send("paid", {})),
		status: (c) => c.state.status,
	},
});

setup({ use: { shop, order } }).start();
