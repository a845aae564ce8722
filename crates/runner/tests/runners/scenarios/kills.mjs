// Nodes are killed, and started again. Each has a runner, which the test starts: `clinch up` ends when its own nodes have.
import { assert, sleep, unique, until } from "../lib/checks.mjs";
import { AFTER_NODE_KILL } from "../lib/ledger.mjs";

async function start(cluster) {
	await cluster.up();
	await Promise.all(cluster.nodes.map((node) => cluster.startRunner(node)));
}

async function killRunner(cluster, runner) {
	await runner.process.end("SIGKILL");
	await cluster.startRunner(runner.node);
	await cluster.untilRunners(3);
}

/** Kills a node, and starts it again after `meanwhile`. */
async function killNode(cluster, node, meanwhile) {
	await node.process.end("SIGKILL");
	await meanwhile();
	await cluster.restart(node);
	await cluster.untilRunners(3);
}

/** Kills the `victim` of an actor under load. It takes one whose owner and runner are on different nodes, if there is one. */
async function killUnderLoad(t, victim) {
	const { cluster } = t;
	const ledger = t.ledger(6);
	await ledger.start();
	const nodesOf = async (key) => ({ owner: await cluster.ownerOf("ledger", key), ofRunner: (await cluster.runnerOf("ledger", key)).node });
	for (let kill = 0; kill < t.kills; kill++) {
		const all = await Promise.all(ledger.keys.map(nodesOf));
		const nodes = all.find(({ owner, ofRunner }) => owner !== ofRunner) ?? all[kill % all.length];
		await killNode(cluster, nodes[victim], () => ledger.progress());
		await ledger.progress();
	}
	return await ledger.verify(AFTER_NODE_KILL);
}

const scenarios = {
	"kill -9 of a runner's node loses and doubles nothing": (t) => killUnderLoad(t, "ofRunner"),

	"kill -9 of the owner loses and doubles nothing": (t) => killUnderLoad(t, "owner"),

	async "a database is whole after kills during a large transaction"({ cluster, kills, transactionBytes }) {
		const key = unique();
		const fill = async (round) => {
			const answer = cluster.gateway.attempt("table", key, "fill", round, transactionBytes).catch(() => ({}));
			await cluster.untilSeen(key, `commits ${round}`);
			return { answer };
		};
		const first = await fill(0);
		const began = Date.now();
		assert.equal((await first.answer).body, { output: 0 }, "the first transaction");
		const commitMs = Date.now() - began;
		let kept = 0;
		for (let round = 1; round <= kills; round++) {
			const [runner, owner] = [await cluster.runnerOf("table", key), await cluster.ownerOf("table", key)];
			const { answer } = await fill(round);
			// The kills are spread over the time of a commit.
			await sleep((commitMs * round) / (kills + 1));
			await (round % 2 === 1 ? killRunner(cluster, runner) : killNode(cluster, owner, () => answer));
			const allowed = (await answer).outcome === "ok" ? [round] : [kept, round];
			const { integrity, rounds } = await until("a check of the database", () => cluster.gateway.call("table", key, "check"));
			assert.equal(integrity, [{ integrity_check: "ok" }], "integrity_check");
			assert.oneOf(rounds, allowed.map((round) => [{ round, bytes: transactionBytes, wrong: 0 }]), "the rows");
			kept = rounds[0].round;
		}
		return `a commit takes ${commitMs} ms`;
	},
};

export default { name: "kills", start, scenarios };
