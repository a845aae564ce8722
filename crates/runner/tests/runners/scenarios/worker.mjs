// Actors in a Cloudflare Worker, on workerd. Each has a runner of its own.
import { assert, unique, until } from "../lib/checks.mjs";
import { AFTER_RUNNER_KILL } from "../lib/ledger.mjs";

function spawnWorker(cluster) {
	cluster.spawnRunner(cluster.node(3), { rivetkit: "2.3.19", actors: "engine", serverless: cluster.port + 9, isWorker: true, isPlain: true });
}

async function start(cluster) {
	const url = `http://127.0.0.1:${cluster.port + 9}/api/rivet`;
	await cluster.up();
	spawnWorker(cluster);
	await until("the Worker", () => fetch(`${url}/metadata`));
	await cluster.command("pools", "set", "default", "--serverless", url, "--allow-plain");
	await until("an answer", () => cluster.gateway.call("books", unique(), "nap"));
}

const scenarios = {
	async "an actor that sleeps stays asleep"({ cluster }) {
		const keys = Array.from({ length: 4 }, () => unique());
		for (const wakes of [1, 2, 3]) {
			for (const key of keys) assert.equal(await cluster.gateway.call("books", key, "nap"), wakes, "the wakes");
			await cluster.untilRunners(0);
		}
	},

	async "a workflow goes on after kill -9 of the node that has started it"({ cluster }) {
		const [key, { gateway }] = [unique(), cluster];
		const untilStatus = (status) => until(`an order that is ${status}`, async () => (await gateway.call("order", key, "status")) === status);
		await untilStatus("open");
		await cluster.node(3).process.end("SIGKILL");
		await cluster.restart(cluster.node(3));
		await untilStatus("open");
		await gateway.must("POST", gateway.path("order", key, "queue/payments"), { body: 1 });
		await untilStatus("paid");
	},

	async "kill -9 of workerd loses and doubles nothing"(t) {
		const ledger = t.ledger(3);
		await ledger.start();
		await t.cluster.runners.at(-1).process.end("SIGKILL");
		spawnWorker(t.cluster);
		await ledger.progress();
		return await ledger.verify([...AFTER_RUNNER_KILL, "503 guard.actor_wake_retries_exceeded"]);
	},
};

export default { name: "worker", start, scenarios };
