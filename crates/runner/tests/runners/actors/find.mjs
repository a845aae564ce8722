// The actors that are searched.
import { randomBytes } from "node:crypto";

export async function buildActors({ actor, load }) {
	const [{ db }, { workflow }] = await Promise.all([load("db"), load("workflow")]);
	const order = actor({
		state: {},
		db: db({ onMigrate: async () => {} }),
		actions: {
			async set(c, total) {
				const special = { big: 2n ** 70n, tags: new Set(["$new", "red"]), stock: new Map([[7, "left"]]), at: new Date(5), unset: undefined, pair: ["$BigInt", "7"] };
				Object.assign(c.state, { total, ...special });
				await c.saveState({ immediate: true });
			},
			count(c, round) {
				Object.assign(c.state, { first: round, pad: c.state.pad ?? randomBytes(100_000).toString("hex"), last: round });
			},
			sql: (c, text) => c.db.execute(text),
		},
	});
	const payment = actor({
		run: workflow(async (flow) => {
			await flow.step({ name: "charge", maxRetries: 0, run: () => Promise.reject(new Error("the card was declined")) });
		}),
	});
	const refused = actor({
		createState: () => Promise.reject(new Error("no such customer")),
		actions: { get: (c) => c.state },
	});
	const stateless = actor({ actions: { get: () => 1 } });
	return { order, payment, refused, stateless };
}
