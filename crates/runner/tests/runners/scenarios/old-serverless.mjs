// Before RivetKit 2.3, a request to a serverless runner makes an ordinary runner connect.
import { assert, unique, until } from "../lib/checks.mjs";

const scenarios = {
	async "actors move before a request ends, and an idle pool has no runner"({ cluster }) {
		const [key, { gateway }, serverless] = [unique(), cluster, cluster.port + 9];
		const url = `http://127.0.0.1:${serverless}/api/rivet`;
		const set = (seconds) => gateway.must("PUT", "/runner-configs/default?namespace=default", { datacenters: { default: { serverless: { url, request_lifespan: seconds } } } });
		const { process } = cluster.spawnRunner(cluster.node(1), { rivetkit: "2.1.5", actors: "lasting", serverless, isPlain: true });
		await until("the web server", () => fetch(`${url}/metadata`));
		await set(6);
		const runners = new Set();
		let count = 0;
		while (runners.size < 3) {
			assert.equal(await gateway.call("agent", key, "think", 100), ++count, "the count");
			for (const runner of await gateway.runners()) runners.add(runner.key);
		}
		await gateway.must("DELETE", `/actors/${await gateway.idOf("agent", key)}?namespace=default`);
		await cluster.untilRunners(0);
		await process.end("SIGKILL");
		assert.match((await gateway.attempt("agent", key, "thoughts")).text, /cannot be reached/, "a call without the web server");
	},
};

export default { name: "old-serverless", start: (cluster) => cluster.dev(), scenarios };
