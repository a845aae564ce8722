// The bank as TypeScript actors. An account begins at 0, and may be overdrawn.
import { UserError, actor, setup } from "rivetkit";
import { db } from "rivetkit/db";

// Calls and schedules may run again after a crash. So each entry has the id of its payment, and is inserted only once.
const ADD_ENTRY = "INSERT OR IGNORE INTO entries VALUES (?, ?, ?)";

// Give browsers only scoped tokens that name `pay` and `balance`. RivetKit cannot tell them from the account that calls `deposit`.
const account = actor({
	db: db({
		onMigrate: async (sql) => {
			await sql.execute("CREATE TABLE IF NOT EXISTS entries (id TEXT PRIMARY KEY, amount INTEGER NOT NULL, payee TEXT)");
		},
	}),
	actions: {
		// `id` is the idempotency key of the payment: a repeat with the same one changes nothing.
		pay: async (c, /** @type {string} */ id, /** @type {string} */ to, /** @type {number} */ amount) => {
			if (!Number.isInteger(amount) || amount < 0) throw new UserError("the amount must be a whole number from 0");
			await c.schedule.after(0, "transfer", id, to, amount);
		},
		transfer: async (c, /** @type {string} */ id, /** @type {string} */ to, /** @type {number} */ amount) => {
			if (c.conn) throw new UserError("only the bank's own schedules call this action");
			try {
				await c.db.execute(ADD_ENTRY, `out ${id}`, -amount, to);
				// A repeat may name another payee or amount. Only the first has been debited.
				const [debit] = await c.db.execute("SELECT payee, -amount AS amount FROM entries WHERE id = ?", `out ${id}`);
				await c.client().account.getOrCreate([`${debit.payee}`]).deposit(`${c.actorId} ${id}`, debit.amount);
			} catch {
				await c.schedule.after(500, "transfer", id, to, amount);
			}
		},
		deposit: async (c, /** @type {string} */ id, /** @type {number} */ amount) => {
			await c.db.execute(ADD_ENTRY, `in ${id}`, amount, null);
			c.broadcast("deposited", amount);
		},
		balance: async (c) => (await c.db.execute("SELECT COALESCE(SUM(amount), 0) AS balance FROM entries"))[0].balance,
	},
});

setup({ use: { account } }).start();
