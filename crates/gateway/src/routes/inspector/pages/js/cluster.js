// The page of the cluster: all facts about its regions, nodes and shards, as tables.

import { card, code, el, empty, facts, faint, heading, numbers, optional, patch, pill, table } from "./dom.js";
import { counted, listed } from "./format.js";
import { ask } from "./gateway.js";
import { live } from "./live.js";
import { NODE_TONES, moveOf } from "./map.js";

const EVERY_MS = 1000;

/** @param {import("./types.js").Cluster} all */
function tables(all) {
	const regions = listed(all.regions).length > 1 ? all.regions : [];
	/**
	 * @param {"nodes" | "shards"} list
	 * @param {number} id
	 */
	const regionOf = (list, id) => regions.find((region) => region[list].includes(id))?.name;
	const nodes = all.nodes.map((node) => [
		el("b", {}, node.id), pill(node.state === "draining" ? `draining, replicas left: ${node.replicas}` : node.state, NODE_TONES[node.state]), regionOf("nodes", node.id),
		code(node.address), node.gateway && code(node.gateway), node.zone, node.owned, node.replicas, node.incarnation, node.codeVersion,
	]);
	const shards = all.shards.map((shard) => [
		el("b", {}, shard.id), regionOf("shards", shard.id), shard.owner ?? pill(shard.available ? "not known" : "none", shard.available ? "" : "critical"), shard.preferred,
		shard.voters.join(", "), shard.replicas.join(", "), moveOf(shard).to.join(", "), shard.id === all.split?.from ? all.split.to : "", shard.epoch,
	]);
	const regionRows = regions.map((region) => [el("b", {}, region.name), region.id, region.nodes.join(", "), region.shards.length]);
	const nodeHeads = ["Node", "State", "Region", "Address", optional("Gateway"), "Zone", numbers("Owns"), numbers("Replicas"), optional("Starts", "number"), optional("Code version", "number")];
	const shardHeads = ["Shard", "Region", "Owner", optional("Preferred owner"), "On nodes", optional("Should be on"), "Being copied to", "Being split into", numbers("Epoch")];
	return [
		el("section", { class: "card", "aria-label": "Facts" }, facts([["Id", code(all.cluster)], ["As seen by", `node ${all.node}`], ["Version of its state", all.version]])),
		regions.length > 0 && card("Regions", "", table("Regions", ["Region", "Number", "Nodes", numbers("Shards")], regionRows)),
		card("Nodes", counted(nodes.length, "node"), table("Nodes", nodeHeads, nodes)),
		card("Shards", counted(shards.length, "shard"), shards.length ? table("Shards", shardHeads, shards) : empty("No shards yet", "They are placed when enough nodes are up.")),
	];
}

/** @param {import("./types.js").Route} route */
export async function clusterPage(route) {
	const first = await ask("cluster");
	const body = el("div", { class: "rows" }, tables(first));
	const { mark, trouble } = live(EVERY_MS, route, async () => patch(body, tables(await ask("cluster"))));
	return [heading(["Cluster ", faint(first.name)], el("span", { class: "end" }, mark)), trouble, body];
}
