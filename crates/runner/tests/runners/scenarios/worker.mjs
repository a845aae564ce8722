// Actors in a Cloudflare Worker, on workerd. Each has a runner of its own.
import { assert, unique, until } from "../lib/checks.mjs";
import { program } from "../lib/cluster.mjs";
import { AFTER_RUNNER_KILL } from "../lib/ledger.mjs";

async function start(cluster) {
	const serverless = cluster.port + 9;
	const url = `http://127.0.0.1:${serverless}/api/rivet`;
	await cluster.dev("--serverless", url, "--no-preload", "--", ...program({ rivetkit: "2.3.19", actors: "engine", serverless, isWorker: true }));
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

	async "kill -9 of workerd loses and doubles nothing"(t) {
		const ledger = t.ledger(3);
		await ledger.start();
		await t.cluster.runners.at(-1).process.end("SIGKILL");
		await ledger.progress();
		return await ledger.verify([...AFTER_RUNNER_KILL, "503 guard.actor_wake_retries_exceeded"]);
	},
};

export default { name: "worker", start, scenarios };
