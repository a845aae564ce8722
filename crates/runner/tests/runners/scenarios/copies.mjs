// Under load, each copy of the actors equals `find` after each fault and operation. Nodes 1 to 3 are the region eu, and node 4 is us.
import { mkdirSync, readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { assert, sleep, soon, unique, until } from "../lib/checks.mjs";
import { Gateway } from "../lib/gateway.mjs";
import { Postgres } from "../lib/postgres.mjs";
import { Sink } from "../lib/sink.mjs";

const NAMESPACE = "shop";
const US = 4;
const KEYS = 60;
/** Its writes end the wait of a feed. It is not compared. */
const BELL = "bell";
/** A Rust type and a TypeScript type. Actors enter and leave the matches. */
const TYPES = [
	{ name: "counter", action: "setCount", field: "count" },
	{ name: "item", action: "set", field: "value" },
].map((type) => ({ ...type, query: [type.name, "--namespace", NAMESPACE, "--where", `${type.field}>=20`, "--fields", type.field] }));

/**
 * The kinds of copies. Each makes one of a type, with:
 * - `rows()`: the `id`, `key` and `data` of each row, where `data` has the fields;
 * - `isCurrentAt(time)`: whether it says that it has all writes before that time.
 */
const KINDS = {
	table: (t, type, { postgres, sinks }) => {
		const options = { postgres, table: type.name, query: type.query };
		sinks.push(new Sink(t, options), new Sink(t, options));
		return sinks.at(-1);
	},
	async view({ cluster }, { name, field }) {
		await cluster.gateway.must("PUT", `/views/${name}?namespace=${NAMESPACE}`, { name, where: [`${field}>=20`], fields: [field] });
		const rows = async () => {
			const answer = await cluster.gateway.must("POST", `/views/query?namespace=${NAMESPACE}`, { sql: `SELECT id, key, "${field}" FROM ${name}` });
			assert.equal(answer.unreadable, 0, "unreadable actors");
			return answer.rows.map(({ id, key, ...data }) => ({ id, key, data }));
		};
		// Each query sees every acknowledged write.
		return { rows, isCurrentAt: () => true };
	},
};

const below = (end) => Math.floor(Math.random() * end);
const inShop = (gateway) => gateway.with({ namespace: NAMESPACE });
const sorted = (rows) => rows.filter(({ key }) => key !== BELL).map(({ id, key, data }) => JSON.stringify([key, id, data])).sort();

/** Writes and destroys actors while `body` runs, and for some writes before and after. */
async function underLoad(cluster, body) {
	let [written, isOver] = [0, false];
	const write = async ({ name, action }) => {
		const [gateway, key] = [inShop(cluster.gateways[below(cluster.gateways.length)]), `k${below(KEYS)}`];
		await gateway.call(name, key, action, below(100));
		written++;
		if (below(10) === 0) await gateway.must("DELETE", `/actors/${await gateway.idOf(name, key)}?namespace=${NAMESPACE}`);
	};
	const writers = [...TYPES, ...TYPES].map(async (type) => {
		while (!isOver) await write(type).catch(() => sleep(100));
	});
	const goesOn = (from = written) => until("further writes", () => written > from + KEYS);
	try {
		await goesOn();
		await body(goesOn);
		await goesOn();
	} finally {
		isOver = true;
		await Promise.all(writers);
	}
}

/** A call whose gateway has died may still arrive. So the copy is read between two searches that agree. */
async function compare(cluster, { type, kind, copy }, event) {
	const find = async () => {
		const lines = (await cluster.command("actors", "find", ...type.query, "--json")).split("\n").filter(Boolean);
		return sorted(lines.map((line) => JSON.parse(line)).map(({ actor_id, key, fields }) => ({ id: actor_id, key, data: fields })));
	};
	const [rows, found] = await until(`a current ${kind} of ${type.name} after ${event}`, async () => {
		const [before, time] = [await find(), new Date()];
		await until("its word", async () => {
			await inShop(cluster.gateway).call(type.name, BELL, type.action, 20 + below(1e9));
			return await copy.isCurrentAt(time);
		});
		const rows = sorted(await copy.rows());
		assert.equal(await find(), before, "the second search");
		return [rows, before];
	});
	assert.ok(found.length > 0, "nothing matches");
	assert.equal(rows, found, `the ${kind} of ${type.name} after ${event}`);
}

async function joinNode(cluster) {
	const [id, dir] = [US + 1, join(cluster.dir, "cluster")];
	assert.equal(await soon("a certificate", cluster.launch("cert", [cluster.clinch, "cert", "issue", "--dir", join(dir, "certs"), "--node", id]).exit), 0);
	const config = readFileSync(join(dir, "node-2/clinch.toml"), "utf8")
		.replace("node = 2", `node = ${id}`)
		.replace("node-2/", `node-${id}/`)
		.replace(/^(gateway|listen) = .*/gm, (line) => line.replace(/:(\d+)"/g, (_, port) => `:${Number(port) + id - 2}"`));
	mkdirSync(join(dir, `node-${id}`));
	writeFileSync(join(dir, `node-${id}/clinch.toml`), config);
	const node = { id, gateway: new Gateway(`http://127.0.0.1:${cluster.port + id - 1}`) };
	const started = cluster.restart(node);
	cluster.nodes.push(node);
	await started;
	await until("a replica on the new node", async () => (await node.gateway.must("GET", "/cluster")).shards.some(({ voters }) => voters.includes(id)));
}

/** Each gets a function that waits for further writes. */
const eventsOf = (cluster, { postgres, sinks }) => ({
	"the first walk": () => {},
	async "kills of nodes"(goesOn) {
		for (const node of [1, 2, 3].map((id) => cluster.node(id))) {
			await node.process.end("SIGKILL");
			await goesOn();
			await cluster.restart(node);
		}
	},
	async "kills of the sinks"(goesOn) {
		for (const killed of [sinks.filter((_, at) => at % 2), sinks]) {
			await Promise.all(killed.map((sink) => sink.kill()));
			await goesOn();
			for (const sink of killed) sink.start();
			await goesOn();
		}
	},
	async "a kill of PostgreSQL"(goesOn) {
		await postgres.kill();
		await goesOn();
		await postgres.start();
	},
	"a split": () => until("the split", () => cluster.command("shards", "split", 0), 1000),
	"a join": () => joinNode(cluster),
	async "a restore"(goesOn) {
		const backup = join(cluster.dir, unique());
		await until("the backup", () => cluster.command("backup", "--to", backup).then(() => true), 1000);
		await goesOn();
		await cluster.command("namespaces", "restore", NAMESPACE, "--from", backup, "--yes", "--run-pending-work");
	},
	async "a switch of regions"() {
		await cluster.command("namespaces", "set", NAMESPACE, "--copy", "us");
		const began = Date.now();
		await until("a whole copy", async () => (await cluster.gateway.must("GET", `/namespaces/${NAMESPACE}/copy`)).complete > began);
		await cluster.command("regions", "switch", "--to", "us", "--namespace", NAMESPACE);
	},
	// The sinks come late, and must still delete the rows.
	async "an erasure"(goesOn) {
		const [gateway, key] = [inShop(cluster.gateway), "erased"];
		for (const { name, action } of TYPES) await until("a write", () => gateway.call(name, key, action, 99).then(() => true));
		for (const sink of sinks) await until("its row", async () => (await sink.rows()).some((row) => row.key === key));
		await Promise.all(sinks.map((sink) => sink.kill()));
		for (const { name } of TYPES) await gateway.must("DELETE", `/actors/${await gateway.idOf(name, key)}?namespace=${NAMESPACE}`);
		await goesOn();
		for (const sink of sinks) sink.start();
	},
});

async function equalsFind(t) {
	const { cluster } = t;
	const parts = { postgres: new Postgres(cluster), sinks: [] };
	t.defer(() => parts.postgres.kill());
	await parts.postgres.create();
	await cluster.command("namespaces", "create", NAMESPACE, "--region", "eu");
	for (const gateway of cluster.gateways) await until("the namespace at each node", () => inShop(gateway).runners());
	for (const node of [2, 3, US]) await t.runner(node, { actors: "copies", namespace: NAMESPACE });
	const copies = [];
	for (const type of TYPES) {
		await inShop(cluster.gateway).call(type.name, BELL, type.action, 20);
		for (const [kind, make] of Object.entries(KINDS)) copies.push({ type, kind, copy: await make(t, type, parts) });
	}
	for (const [event, happen] of Object.entries(eventsOf(cluster, parts))) {
		await underLoad(cluster, happen).catch((cause) => Promise.reject(new Error(`${event}: ${cause.message}`, { cause })));
		for (const sink of parts.sinks) assert.ok(sink.process.isAlive, `a sink has ended after ${event}: ${sink.said.slice(-500)}`);
		for (const one of copies) await compare(cluster, one, event);
	}
}

export default {
	name: "copies",
	start: (cluster) => cluster.up({ regions: "eu:3,us:1" }),
	scenarios: { "each copy equals find after kills, a split, a join, a restore, a switch of regions and an erasure": equalsFind },
};
