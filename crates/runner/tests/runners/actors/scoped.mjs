// The actors of the scenarios with scoped tokens.
import { buildActors as buildCart } from "./api.mjs";

export async function buildActors(rivetkit) {
	const { actor, load, UserError } = rivetkit;
	const { db } = await load("db");
	// The first part of its key names the hook whose statement fails, and the second what becomes of the error.
	const failsIn = (hook) => (c) => {
		if (c.key[0] !== hook) return undefined;
		return c.db.execute("SELECT * FROM salaries").catch((cause) => {
			throw { thrown: cause, wrapped: new Error("Failed query: salaries", { cause }), explained: new UserError("not today", { cause }) }[c.key[1]];
		});
	};
	const hooks = Object.fromEntries(["onBeforeConnect", "createConnState", "onConnect"].map((hook) => [hook, failsIn(hook)]));
	return { ...buildCart(rivetkit), payroll: actor({ db: db(), ...hooks, actions: {} }) };
}
