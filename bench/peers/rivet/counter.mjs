// The counter and the room of the bench as RivetKit actors, attached to a running engine: node counter.mjs ENDPOINT
import { randomBytes } from "node:crypto";

process.env.RIVET_RUN_SERVICES ??= "0";
const { actor, setup } = await import("rivetkit");

const [endpoint] = process.argv.slice(2);
const counter = actor({
	state: { count: 0 },
	actions: {
		increment: (c, by = 1) => (c.state.count += by),
		getCount: (c) => c.state.count,
		append: (c, bytes) => (c.state.text = (c.state.text ?? "") + randomBytes(bytes).toString("base64").slice(0, bytes)).length,
	},
});
const room = actor({
	state: { told: 0 },
	actions: {
		shout: (c) => c.broadcast("shouted", `so many words as somebody says at once ${String(++c.state.told).padStart(16, "0")}`),
		told: (c) => c.state.told,
	},
});
const registry = setup({
	use: { counter, room },
	endpoint,
	noWelcome: true,
	startServices: false,
	logging: { level: process.env.LOG ?? "warn" },
});
registry.start();
console.log(`counter attached to ${endpoint}`);
