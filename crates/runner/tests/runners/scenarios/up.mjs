// `clinch up -- COMMAND`: it starts killed runners again, and the whole cluster restarts.
import { assert, unique, until } from "../lib/checks.mjs";
import { SHARDS, placeOf, program } from "../lib/cluster.mjs";
import { AFTER_RUNNER_KILL } from "../lib/ledger.mjs";

async function start(cluster) {
	await cluster.up({ rest: ["--", ...program()] });
	await cluster.untilRunners(3);
}

/** Kills a runner, and waits until `clinch up` has started the next. `meanwhile` runs before that wait. */
async function killRunner(cluster, runner, meanwhile) {
	const known = (await runner.node.gateway.runners()).map(({ key }) => key);
	await runner.process.end("SIGKILL");
	await meanwhile();
	await until("a new runner", async () => (await runner.node.gateway.runners()).some(({ key }) => !known.includes(key)));
	await cluster.untilRunners(3);
}

/**
 * Sets alarms of sleeping actors, and checks that they ring without a call after `event`. On a slow machine one may ring before the event
 * has ended. That proves nothing, so the next attempt has later alarms.
 */
async function ringsAfter(cluster, { keysOf, event, then }) {
	for (let attempt = 0; attempt < SHARDS; attempt++) {
		const keys = await keysOf(attempt);
		await Promise.all(keys.map((key) => cluster.gateway.call("alarm", key, "set", 4000 * 4 ** attempt)));
		for (const key of keys) await cluster.untilAsleep(key);
		await event(attempt);
		const wasEarly = keys.some((key) => cluster.seen(key, "rings") > 0);
		await then?.();
		if (wasEarly) continue;
		for (const key of keys) await cluster.untilSeen(key, "rings");
		for (const key of keys) assert.equal(await cluster.gateway.call("alarm", key, "rings"), 1, "rings in the state");
		return;
	}
	throw new Error("each time an alarm has rung too early");
}

/** A key whose actor stays in a shard of a new cluster when that is split, and one whose actor leaves it. */
async function keysOfBothHalves(cluster, name, shard) {
	const keys = [];
	while (!keys[0] || !keys[1]) {
		const key = unique();
		const creation = { name, key, runner_name_selector: "default", crash_policy: "sleep" };
		const { actor } = await cluster.gateway.must("PUT", "/actors?namespace=default", creation);
		const place = placeOf(actor.actor_id) - shard;
		if (place > 0 && place < 0.49) keys[0] = key;
		if (place > 0.51 && place < 1) keys[1] = key;
	}
	return keys;
}

const scenarios = {
	async "kill -9 of a runner loses and doubles nothing"(t) {
		const ledger = t.ledger();
		await ledger.start();
		for (let kill = 0; kill < t.kills; kill++) {
			await killRunner(t.cluster, await t.cluster.runnerOf("ledger", ledger.keys[0]), () => ledger.progress());
		}
		return await ledger.verify(AFTER_RUNNER_KILL);
	},

	async "a workflow goes on after a kill, without a call"({ cluster }) {
		const key = unique();
		const runner = await cluster.runnerOf("journey", key);
		await cluster.untilSeen(key, "second step");
		await killRunner(cluster, runner, () => cluster.untilSeen(key, "third step"));
		await until("the last step in the state", async () => (await cluster.gateway.call("journey", key, "steps")).includes("third"));
		assert.equal(await cluster.gateway.call("journey", key, "steps"), ["first", "second", "third"], "steps in the state");
		assert.equal(["first", "second", "third"].map((name) => cluster.seen(key, `${name} step`)), [1, 2, 1], "attempts of the steps");
	},

	async "counts survive a stop of the whole cluster"(t) {
		const ledger = t.ledger();
		await ledger.start();
		await ledger.stop();
		await t.cluster.stop();
		await start(t.cluster);
		return await ledger.verify();
	},

	async "counts and alarms of sleeping actors survive kill -9 of the whole cluster"(t) {
		const ledger = t.ledger();
		const event = async () => {
			await Promise.all(ledger.keys.map((key) => ledger.add(key)));
			await t.cluster.kill();
		};
		await ringsAfter(t.cluster, { keysOf: () => [unique(), unique(), unique()], event, then: () => start(t.cluster) });
		return await ledger.verify();
	},

	// The last one, because it changes the shards.
	async "a split keeps alarms of sleeping actors, and fails no call"(t) {
		const ledger = t.ledger();
		ledger.keys = await keysOfBothHalves(t.cluster, "ledger", 0);
		await ledger.start();
		await ringsAfter(t.cluster, {
			keysOf: (shard) => keysOfBothHalves(t.cluster, "alarm", shard),
			event: (shard) => t.cluster.command("shard", "split", shard),
		});
		await ledger.progress();
		return await ledger.verify();
	},

	async "a call that ends its runner is not run again"({ cluster }) {
		const key = unique();
		await cluster.gateway.call("counter", key, "increment", 1);
		const { outcome } = await cluster.gateway.attempt("counter", key, "crash");
		assert.equal(outcome, "504 guard.request_timeout");
		assert.ok(cluster.seen(key, "crashes") <= 1, "it has ended a second runner");
		await cluster.untilRunners(3);
	},

	async "the runner of a node that has ended is stopped, and comes back with the node"({ cluster }) {
		const runner = cluster.runners.findLast(({ node }) => node === cluster.node(2));
		await runner.node.process.end("SIGKILL");
		await until("the end of its runner", () => !runner.process.isAlive);
		await cluster.restart(runner.node);
		await cluster.untilRunners(3);
	},
};

export default { name: "up", start, scenarios };
