// The counter of the bench as a RivetKit actor, attached to a running engine: node counter.mjs ENDPOINT
process.env.RIVET_RUN_SERVICES ??= "0";
const { actor, setup } = await import("rivetkit");

const [endpoint] = process.argv.slice(2);
const counter = actor({
	state: { count: 0 },
	actions: {
		increment: (c, by = 1) => (c.state.count += by),
		getCount: (c) => c.state.count,
	},
});
const registry = setup({
	use: { counter },
	endpoint,
	noWelcome: true,
	startServices: false,
	logging: { level: process.env.LOG ?? "warn" },
});
registry.start();
console.log(`counter attached to ${endpoint}`);
