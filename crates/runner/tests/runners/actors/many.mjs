// The actors of scale.mjs: two counters, of which one never sleeps and one sleeps at once.
export function buildActors({ actor }) {
	const counter = (options) =>
		actor({
			state: { count: 0 },
			createVars: () => ({ started: Date.now() }),
			options,
			actions: {
				set: (c, count) => (c.state.count = count),
				read: (c) => ({ count: c.state.count, started: c.vars.started }),
			},
		});
	return { awake: counter({ noSleep: true }), sleeping: counter({ sleepTimeout: 100 }) };
}
