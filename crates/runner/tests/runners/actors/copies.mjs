// An actor whose state is copied into tables.
export async function buildActors({ actor, load }) {
	const { db } = await load("db");
	const item = actor({
		state: { value: 0 },
		db: db({ onMigrate: async () => {} }),
		actions: {
			set: (c, value) => void (c.state.value = value),
			setNumbers: (c) => void (c.state.value = [NaN, -Infinity, Number.MAX_VALUE, Number.MIN_VALUE, 2n ** 70n]),
		},
	});
	return { item };
}
