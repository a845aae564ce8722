/** RivetKit's `actor`, which also gives each actor an action that no Rust actor has. */
export function withServedBy(actor, served) {
	return (definition) => actor({ ...definition, actions: { ...definition.actions, servedBy: () => served } });
}
