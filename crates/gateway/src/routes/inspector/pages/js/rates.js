// Computes rates and latencies from the counters of the nodes, and keeps those of five minutes.
//
// The counters of a node only grow, also when a shard changes its owner. They begin anew with each incarnation of the node. Each node
// is compared with its own last report, by its own clock. A node without two such reports adds nothing, and is named as missing.

/** @typedef {import("./types.js").Overview} Overview */
/** @typedef {import("./types.js").NodeCounters} NodeCounters */

/**
 * Calls and errors a second, and the calls a second in each bucket of latencies.
 * @typedef {{ calls: number, errors: number, latency: Map<number, number> }} Rates
 */

/**
 * @typedef {object} Point
 * @property {number} at
 * @property {Rates} all
 * @property {Map<string, Rates>} types By `typeId`.
 * @property {Map<number, number>} nodes The calls a second of each node.
 * @property {number[]} missing The nodes that are not included.
 */

export const KEPT_MS = 300_000;
/** Two reports that are further apart say nothing about the present rate. */
export const GAP_MS = 6000;

/** @returns {Rates} */
const none = () => ({ calls: 0, errors: 0, latency: new Map() });

/**
 * A Rust type and a TypeScript type may have the same name.
 * @param {import("./types.js").ActorType} type
 */
export const typeId = ({ name, typescript }) => (typescript ? `@${name}` : name);

/**
 * @param {Rates} sum
 * @param {{ calls: number, errors: number, latency: Iterable<[number, number]> }} more
 * @param {number} factor
 */
function add(sum, more, factor) {
	sum.calls += more.calls * factor;
	sum.errors += more.errors * factor;
	for (const [bucket, calls] of more.latency) sum.latency.set(bucket, (sum.latency.get(bucket) ?? 0) + calls * factor);
}

/**
 * The average of some rates. An undefined one is a second without calls.
 * @param {(Rates | undefined)[]} all
 * @returns {Rates | undefined} Undefined for an empty list.
 */
export function average(all) {
	const sum = none();
	for (const rates of all) if (rates) add(sum, rates, 1 / all.length);
	return all.length ? sum : undefined;
}

/**
 * The average calls a second of each node that these points include.
 * @param {Point[]} points
 */
export function nodeRates(points) {
	/** @type {Map<number, number>} */
	const sums = new Map();
	for (const [id, calls] of points.flatMap((point) => [...point.nodes])) sums.set(id, (sums.get(id) ?? 0) + calls / points.length);
	return sums;
}

/**
 * The latency in milliseconds below which this part of the calls was. Undefined without calls.
 * @param {Rates | undefined} rates
 * @param {number} part
 * @param {number[]} endsUs The end of each bucket.
 */
export function quantile(rates, part, endsUs) {
	const buckets = [...(rates?.latency ?? [])].filter(([, calls]) => calls > 0).sort(([a], [b]) => a - b);
	let left = part * buckets.reduce((sum, [, calls]) => sum + calls, 0);
	for (const [bucket, calls] of buckets) {
		const from = endsUs[bucket - 1] ?? 0;
		if (left <= calls) return (from + ((endsUs[bucket] - from) * left) / calls) / 1000;
		left -= calls;
	}
	return undefined;
}

export class Series {
	/** @type {Point[]} The oldest is first. */
	points = [];
	/** @type {Map<number, NodeCounters>} */
	#last = new Map();
	#at = 0;

	/** @param {Overview} overview */
	add({ at, nodes }) {
		// The gateway gives all pages the same response for a moment.
		if (at === this.#at) return;
		this.#at = at;
		/** @type {Point} */
		const point = { at, all: none(), types: new Map(), nodes: new Map(), missing: [] };
		for (const node of nodes) {
			if (!this.#addNode(point, node)) point.missing.push(node.id);
			if (!node.missing) this.#last.set(node.id, node);
		}
		// Behind a load balancer, the next response may come from a node whose clock is behind.
		this.points = this.points.filter((earlier) => earlier.at < at && earlier.at >= at - KEPT_MS);
		if (point.nodes.size) this.points.push(point);
	}

	/**
	 * @param {Point} point
	 * @param {NodeCounters} node
	 */
	#addNode(point, node) {
		const last = this.#last.get(node.id);
		const ms = node.countedMs - (last?.countedMs ?? 0);
		if (node.missing || last?.incarnation !== node.incarnation || ms <= 0 || ms > GAP_MS) return false;
		point.nodes.set(node.id, 0);
		for (const type of node.types) {
			const [id, made] = [typeId(type), none()];
			const before = last.types.find((earlier) => typeId(earlier) === id);
			add(made, type, 1);
			if (before) add(made, before, -1);
			if (!made.calls) continue;
			const sum = point.types.get(id) ?? none();
			point.types.set(id, sum);
			for (const rates of [sum, point.all]) add(rates, made, 1000 / ms);
			point.nodes.set(node.id, (point.nodes.get(node.id) ?? 0) + (made.calls * 1000) / ms);
		}
		return true;
	}

	/**
	 * The points of the last moments.
	 * @param {number} ms
	 */
	recent(ms) {
		return this.points.filter((point) => point.at > this.#at - ms);
	}
}
