// Actors go to another region: by a move, and when a copy takes over. Node 1 is the region eu, node 2 is us, and node 3 only has a vote.
import { assert, unique, until } from "../lib/checks.mjs";
import { connectAsRunner, tryToCommit } from "../lib/sockets.mjs";

const [EU, US] = [1, 2];
/** Each is tried with the key of the old runner. An actor that stays awake has had fewer. */
const GENERATIONS = 8;

/** An actor that stays awake and one that sleeps between its ticks, both on this runner of eu. Each has `name`, `key` and `id`. */
async function diariesOn(cluster, runner, namespace) {
	const gateway = cluster.node(EU).gateway.with({ namespace });
	const begin = async (name) => {
		const key = unique();
		await gateway.call(name, key, "note", "in eu");
		await gateway.call(name, key, "tick");
		await cluster.untilSeen(key, `ticks at ${runner.process.pid}`, 2);
		return { name, key, id: await gateway.idOf(name, key) };
	};
	return await Promise.all(["awakeDiary", "sleepyDiary"].map(begin));
}

/** Checks that the schedules go on at the runner of us without a call, and adds a note there. */
async function goOnAt(cluster, runner, gateway, diaries) {
	for (const { key } of diaries) await cluster.untilSeen(key, `ticks at ${runner.process.pid}`, 2);
	for (const { name, key } of diaries) {
		assert.equal(await gateway.call(name, key, "read"), { state: ["in eu"], sql: ["in eu"] }, `the notes of ${name}`);
		await gateway.call(name, key, "note", "in us");
	}
}

/** Checks that the old runner can commit nothing, and that the cluster has just the two notes. */
async function hasOneWriter(t, { old, next, namespace, diaries }) {
	const gateway = t.cluster.node(US).gateway.with({ namespace });
	await old.process.end("SIGKILL");
	const socket = await connectAsRunner(gateway, old.key);
	t.defer(() => socket.ws.terminate());
	for (let generation = 1; generation <= GENERATIONS; generation++) {
		assert.ok(await tryToCommit(socket, diaries[0].id, generation), `the old runner has committed for generation ${generation}`);
	}
	// So that the notes are read from the cluster, and not from the memory of a runner.
	await next.process.end("SIGKILL");
	await t.runner(US, { namespace });
	for (const { name, key, id } of diaries) {
		const notes = ["in eu", "in us"];
		assert.equal(await gateway.call(name, key, "read"), { state: notes, sql: notes }, `the notes of ${name}`);
		assert.equal(await gateway.idOf(name, key), id, `the id of ${name}`);
	}
}

const scenarios = {
	async "a move takes state, SQL and schedules along, and the old runner commits nothing"(t) {
		const [{ cluster }, namespace] = [t, "default"];
		const [old, next] = await Promise.all([t.runner(EU), t.runner(US)]);
		const diaries = await diariesOn(cluster, old, namespace);
		for (const { id } of diaries) await cluster.command("actors", "move", id, "--region", "us");
		await goOnAt(cluster, next, cluster.node(EU).gateway, diaries);
		await hasOneWriter(t, { old, next, namespace, diaries });
	},

	async "a copy that takes over has state, SQL and schedules, and the old runner commits nothing"(t) {
		const [{ cluster }, namespace] = [t, "shop"];
		await cluster.command("namespaces", "create", namespace, "--region", "eu");
		await until("a copy, after the gateway has learned the namespace", () => cluster.command("namespaces", "set", namespace, "--copy", "us"));
		for (const gateway of cluster.gateways) await until("the namespace at each node", () => gateway.with({ namespace }).runners());
		const [old, next] = await Promise.all([t.runner(EU, { namespace }), t.runner(US, { namespace })]);
		const diaries = await diariesOn(cluster, old, namespace);
		const [[awake], written] = [diaries, Date.now()];
		await until("a copy with all that", async () => (await cluster.gateway.must("GET", `/namespaces/${namespace}/copy`)).complete > written);

		// Its gateway is killed, so it is not repeated.
		const caught = cluster.node(EU).gateway.with({ namespace }).attempt(awake.name, awake.key, "noteAfterFreeze", "too late").catch(() => {});
		await cluster.untilSeen(awake.key, "waits");
		old.process.signal("SIGSTOP");
		await cluster.node(EU).process.end("SIGKILL");
		await caught;
		const promotion = ["regions", "promote", "--from", "eu", "--to", "us", "--namespace", namespace, "--region-is-off"];
		await until("the promotion, when the cluster misses the region", () => cluster.command(...promotion), 500);
		await goOnAt(cluster, next, cluster.node(US).gateway.with({ namespace }), diaries);

		await cluster.restart(cluster.node(EU));
		old.process.signal("SIGCONT");
		await cluster.untilSeen(awake.key, "went on");
		await until("the old runner in the list", async () => (await cluster.gateway.with({ namespace }).runners()).some(({ key }) => key === old.key));
		await hasOneWriter(t, { old, next, namespace, diaries });
	},
};

export default { name: "regions", start: (cluster) => cluster.up({ regions: "eu:1,us:1,ap:1" }), scenarios };
