// The actor of main.rs in TypeScript.
import { UserError, actor, setup } from "rivetkit";

const has = (/** @type {string} */ mistake) => process.env.MISTAKE === mistake;

const orders = actor({
	state: { ids: /** @type {number[]} */ ([]), latest: 0, hasNewFormat: false },
	createVars: () => ({ ids: /** @type {number[]} */ ([]) }),
	actions: {
		async add(c, /** @type {number} */ id) {
			c.state.hasNewFormat ||= has("new-format");
			if (has("throws") || c.state.hasNewFormat !== has("new-format")) throw new Error("cannot read the orders");
			if (has("refuses")) throw new UserError("the id must be a text");
			if (has("trusts-clock") && Date.now() < c.state.latest) return;
			// A nearly full disk still takes small changes.
			if (has("ignores-errors")) await c.kv.put(`${id}`, crypto.getRandomValues(new Uint8Array(30_000)));
			const { ids } = has("memory") ? c.vars : c.state;
			if (!ids.includes(id)) ids.push(id);
			c.state.latest = new Date().getTime();
		},
		count: (c) => c.state.ids.length + c.vars.ids.length,
	},
});

setup({ use: { orders } }).start();
