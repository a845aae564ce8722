// Actors in a Cloudflare Worker, on workerd. Each has a runner of its own.
import { assert, sleep, unique, until } from "../lib/checks.mjs";
import { program } from "../lib/cluster.mjs";
import { AFTER_RUNNER_KILL } from "../lib/ledger.mjs";

async function start(cluster) {
	const serverless = cluster.port + 9;
	const url = `http://127.0.0.1:${serverless}/api/rivet`;
	await cluster.dev("--serverless", url, "--no-preload", "--", ...program({ rivetkit: "2.3.19", actors: "engine", serverless, isWorker: true }));
	await until("an answer", () => cluster.gateway.call("books", unique(), "nap").then(() => true));
}

const scenarios = {
	async "an actor that sleeps stays asleep"({ cluster }) {
		await Promise.all([1, 2, 3].map(() => cluster.gateway.call("books", unique(), "nap")));
		await cluster.untilRunners(0);
		await sleep(2000);
		assert.equal(await cluster.gateway.runners(), [], "the runners");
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
