// The part of the shop that a new user has written: default options, no transactions, no `catch`, and no idempotency keys.
import { setTimeout as delay } from "node:timers/promises";
import { UserError, actor, queue, rawDb } from "./rivetkit.mjs";

const { PROVIDERS_URL } = process.env;

export const wallet = actor({
	db: rawDb({ onMigrate: (sql) => sql.execute("CREATE TABLE IF NOT EXISTS entries (id TEXT, amount INTEGER)") }),
	actions: {
		read: (c) => c.db.execute("SELECT id, amount FROM entries ORDER BY rowid"),
		async topUp(c, id, amount) {
			await c.db.execute("INSERT INTO entries VALUES (?, ?)", id, amount);
		},
		async spend(c, id) {
			const [{ credits }] = await c.db.execute("SELECT total(amount) AS credits FROM entries");
			if (credits < 1) throw new UserError("no credits", { code: "no_credits" });
			await c.db.execute("INSERT INTO entries VALUES (?, -1)", id);
		},
	},
});

async function ask(path, init) {
	const response = await fetch(`${PROVIDERS_URL}/${path}`, init);
	if (!response.ok) throw new Error(`${path}: ${response.status}`);
	return await response.text();
}

const mail = (id) => ask(`mail/${id}`, { method: "POST" });

export const followUp = actor({
	actions: {
		add: (c, id) => c.schedule.after(0, "deliver", id),
		deliver: (_c, id) => mail(id),
	},
});

const worker = (completable) =>
	actor({
		queues: { mails: queue() },
		async run(c) {
			for await (const message of c.queue.iter({ completable })) {
				await mail(message.body);
				if (completable) await message.complete();
			}
		},
		actions: { add: async (c, id) => void (await c.queue.send("mails", id)) },
	});

export const newsletter = worker(false);
export const invoices = worker(true);

export const tenant = actor({
	state: { reports: [] },
	actions: {
		read: (c) => c.state.reports,
		plan: (c, expression) => c.cron.set({ name: "nightly", expression, action: "bill" }),
		async bill(c) {
			const report = await ask(`report/${c.key[0]}`);
			c.state.reports.push(report);
		},
	},
});

export const room = actor({
	state: { count: 0, users: {} },
	// The check of a login.
	createConnState: (_c, params) => (params?.user ? delay(1000, {}) : {}),
	onConnect(c, conn) {
		if (!conn.params?.user) return;
		c.state.count++;
		c.state.users[conn.id] = conn.params.user;
	},
	onDisconnect(c, conn) {
		if (!conn.params?.user) return;
		c.state.count--;
		delete c.state.users[conn.id];
	},
	actions: { read: (c) => ({ count: c.state.count, users: Object.values(c.state.users) }) },
});

export const chat = actor({
	state: { answers: [] },
	actions: {
		async ask(c, id) {
			const answer = await ask(`model/${id}`, { method: "POST" });
			c.state.answers.push(answer);
			return answer;
		},
	},
});
