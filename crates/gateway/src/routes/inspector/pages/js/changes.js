// What has changed in the map lately. A small shard moves between two updates of the page, and would otherwise never be seen moving.

/** @typedef {import("./types.js").Overview} Overview */

const KEPT_MS = 30_000;

export class Changes {
	/** @type {Map<number, { voters: number[], owner: number | undefined }>} The last settled place of each shard. */
	#places = new Map();
	/** @type {Map<string, number>} Each change with its time, the oldest first. */
	#seen = new Map();

	/**
	 * Compares an overview with the earlier ones.
	 * @param {Overview} overview
	 * @returns {string[]} The changes of the last half minute, the newest first.
	 */
	after({ at, cluster, shards: reports }) {
		const isFirst = this.#places.size === 0;
		const owners = new Map(reports.map(({ id, owner }) => [id, owner]));
		for (const { id, voters, replicas } of cluster.shards) {
			const isSettled = voters.length === replicas.length && replicas.every((node) => voters.includes(node));
			if (!isFirst && (!isSettled || id === cluster.split?.to)) continue;
			const before = this.#places.get(id);
			const owner = owners.get(id) ?? before?.owner;
			this.#places.set(id, { voters, owner });
			const change = isFirst ? undefined : describe(id, before, { voters, owner });
			if (!change) continue;
			this.#seen.delete(change);
			this.#seen.set(change, at);
		}
		for (const [change, when] of this.#seen) if (when < at - KEPT_MS) this.#seen.delete(change);
		return [...this.#seen.keys()].reverse();
	}
}

/**
 * @param {number} id
 * @param {{ voters: number[], owner: number | undefined } | undefined} before
 * @param {{ voters: number[], owner: number | undefined }} now
 */
function describe(id, before, now) {
	if (!before) return `Shard ${id} is new`;
	const from = before.voters.filter((node) => !now.voters.includes(node));
	const to = now.voters.filter((node) => !before.voters.includes(node));
	if (to.length) return from.length ? `Shard ${id} has moved: node ${from.join(", ")} → ${to.join(", ")}` : `Shard ${id} was copied to node ${to.join(", ")}`;
	return before.owner !== undefined && before.owner !== now.owner ? `Shard ${id} has a new owner: node ${before.owner} → ${now.owner}` : undefined;
}
