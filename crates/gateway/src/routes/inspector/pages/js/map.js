// The map of the cluster: regions, their nodes, and the shards on each node, with the moves and the split that are under way.

import { el, empty, faint, pill } from "./dom.js";
import { UNKNOWN, counted, rate } from "./format.js";

/** @typedef {import("./types.js").Overview} Overview */
/** @typedef {import("./types.js").ClusterNode} ClusterNode */
/** @typedef {import("./types.js").ClusterShard} ClusterShard */

/** Moves and changes that are named. */
const MOVES_MAX = 6;
/** A shard has the darkest colour only from this number of calls a second. */
const BUSY_MIN = 20;

/** @type {Record<string, string>} */
export const NODE_TONES = { up: "good", joining: "notice", draining: "notice", down: "critical", unreachable: "critical" };

/**
 * The nodes that get a replica of a shard, and those that lose theirs. Before its group has formed, nothing is copied.
 * @param {ClusterShard} shard
 */
export function moveOf({ replicas, voters }) {
	return { to: voters.length ? replicas.filter((node) => !voters.includes(node)) : [], from: voters.filter((node) => !replicas.includes(node)) };
}

/**
 * @param {Overview} overview
 * @param {Map<number, number>} rates The calls a second of each node.
 * @param {string[]} changes What has happened lately.
 */
export function clusterMap(overview, rates, changes) {
	const { regions, nodes, shards } = overview.cluster;
	const shown = regions.map((region) => ({ ...region, members: nodes.filter((node) => region.nodes.includes(node.id) && overview.nodes.some(({ id }) => id === node.id)) }));
	const areas = shown.filter(({ members }) => members.length).map((region, _, all) =>
		el("div", { class: all.length > 1 ? `region named of-${Math.min(region.members.length, 3)}` : "region" },
			all.length > 1 && el("h3", {}, region.name, " ", faint(`${counted(region.members.length, "node")} · ${counted(region.shards.length, "shard")}`)),
			el("ul", { class: "nodes" }, region.members.map((node) => nodeCard(overview, node, rates.get(node.id))))));
	const moves = [...underWay(overview).map((text) => pill(text, "notice")), ...changes.map((text) => pill(text))];
	const legend = [["owned heat-1", "owner"], ["owned heat-4", "busy owner"], ["", "replica"], ["arriving", "being copied"], ["lost", "no owner"]];
	return [
		el("div", { class: "regions" }, areas),
		shards.length === 0 && empty("No shards yet", "They are placed when enough nodes are up."),
		el("div", { class: "under" },
			el("ul", { class: "moves", "aria-label": "Moves" }, moves.slice(0, MOVES_MAX).map((move) => el("li", {}, move)), moves.length > MOVES_MAX && el("li", {}, faint(`and ${moves.length - MOVES_MAX} more`))),
			el("ul", { class: "legend", "aria-label": "Legend" }, legend.map(([kind, text]) => el("li", {}, el("span", { class: `shard ${kind}` }), text)))),
	];
}

/**
 * @param {Overview} overview
 * @param {ClusterNode} node
 * @param {number | undefined} calls
 */
function nodeCard(overview, node, calls) {
	const missing = overview.nodes.find(({ id }) => id === node.id)?.missing;
	const reports = new Map(overview.shards.map((report) => [report.id, report]));
	const busiest = Math.max(BUSY_MIN, ...overview.shards.map((report) => report.rate));
	const held = overview.cluster.shards.filter((shard) => [...shard.voters, ...shard.replicas].includes(node.id));
	const chips = held.map((shard) => {
		const report = reports.get(shard.id);
		const [kind, text] = roleOf(shard, node.id, report, missing === "silent");
		const heat = kind === "owned" && report ? ` heat-${Math.ceil((4 * report.rate) / busiest)}` : "";
		const isSplit = [overview.cluster.split?.from, overview.cluster.split?.to].includes(shard.id);
		const title = `Shard ${shard.id}: ${text}${isSplit ? ", in a split" : ""}`;
		return el("span", { class: `shard ${kind}${heat}${isSplit ? " splitting" : ""}`, role: "img", title, "aria-label": title }, shard.id);
	});
	const owned = overview.shards.filter(({ owner }) => owner === node.id);
	const actors = owned.reduce((sum, report) => sum + report.actors, 0);
	const state = missing === "silent" && node.state !== "down" ? pill("no answer", "critical") : pill(node.state, NODE_TONES[node.state]);
	const figures = missing
		? [missing === "silent" ? "Its numbers are missing" : "Another release, without numbers"]
		: [el("b", {}, calls === undefined ? UNKNOWN : rate(calls)), " calls/s · ", `owns ${counted(owned.length, "shard")} · ${counted(actors, "actor")}`];
	return el("li", { class: missing === "silent" ? "node missing" : "node" },
		el("div", { class: "name" }, el("strong", {}, `Node ${node.id}`), state, faint(node.zone || node.address)),
		el("p", {}, figures),
		el("div", { class: "shards" }, chips));
}

/**
 * What a node is to a shard: the class of its square, and the same in words.
 * @param {ClusterShard} shard
 * @param {number} node
 * @param {Overview["shards"][number] | undefined} report
 * @param {boolean} isSilent
 */
function roleOf(shard, node, report, isSilent) {
	const { to, from } = moveOf(shard);
	if (to.includes(node)) return ["arriving", "being copied to this node"];
	if (!report && !shard.available) return ["lost", "no owner"];
	if (report?.owner === node) return ["owned", `owned here, ${rate(report.rate)} calls a second, ${counted(report.actors, "actor")}`];
	if (!report && shard.owner === node && !isSilent) return ["owned", "owned here"];
	return from.includes(node) ? ["leaving", "leaves this node"] : ["", "replica"];
}

/** @param {Overview} overview */
function underWay({ cluster: { shards, split } }) {
	const moves = shards.flatMap((shard) => {
		const { to, from } = moveOf(shard);
		if (!to.length) return [];
		return from.length ? `Shard ${shard.id} moves: node ${from.join(", ")} → ${to.join(", ")}` : `Shard ${shard.id} is copied to node ${to.join(", ")}`;
	});
	return [...(split ? [`Shard ${split.from} splits: half → shard ${split.to}`] : []), ...moves];
}
