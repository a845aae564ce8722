// A runner with an actor whose workflow fails until its card is repaired, and one with a database, a queue and a `Map`.
import { actor, queue, setup } from "rivetkit";
import { db } from "rivetkit/db";
import { workflow } from "rivetkit/workflow";

const order = actor({
	state: { reserved: 0, hasCard: false },
	actions: {
		repair: (c) => void (c.state.hasCard = true),
		reserved: (c) => c.state.reserved,
	},
	run: workflow(async (w) => {
		await w.step("reserve", async (c) => void c.state.reserved++);
		if (w.key[0] === "waiting") await w.sleep("cool off", 3_600_000);
		await w.step({
			name: "charge",
			maxRetries: 0,
			async run(c) {
				if (!c.state.hasCard) throw new Error("the card was declined");
			},
		});
	}),
});

const ledger = actor({
	createState: () => ({ total: 0, seen: new Map([["a", 1]]) }),
	queues: { entries: queue() },
	db: db({ onMigrate: (database) => database.execute("CREATE TABLE IF NOT EXISTS lines (id INTEGER PRIMARY KEY, note TEXT)") }),
	actions: { add: (c, amount) => (c.state.total += amount) },
});

setup({ use: { order, ledger } }).start();
