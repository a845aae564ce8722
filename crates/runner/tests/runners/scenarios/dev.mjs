// Plain `clinch dev`, which has an example actor `counter` in Rust.
import { once } from "node:events";
import { createServer } from "node:http";
import { assert, unique } from "../lib/checks.mjs";
import { program } from "../lib/cluster.mjs";

const scenarios = {
	async "a TypeScript actor wins over the example, also after a restart without its runner"(t) {
		const [key, { cluster }] = [unique(), t];
		assert.equal(await cluster.gateway.call("counter", key, "increment", 100), 100, "the count of the example");
		const runner = await t.runner(1);
		assert.equal(await cluster.runnerOf("counter", key), runner, "the runner");
		assert.equal(await cluster.gateway.call("counter", key, "increment", 1), 1, "the count of the TypeScript actor");
		assert.equal(await cluster.gateway.call("echo", key, "echo", "hello"), "hello", "the answer of another example");

		await cluster.stop();
		await cluster.dev();
		const began = Date.now();
		const { outcome, body } = await cluster.gateway.attempt("counter", key, "increment", 1);
		assert.match(outcome, /^5\d\d guard\.no_runner$/, "a call without a runner");
		assert.ok(Date.now() - began >= 15_000, `the call has waited for only ${Date.now() - began} ms`);
		assert.match(body.message, /pool "default".*clinch runner/, "its message");

		await t.runner(1);
		assert.equal(await cluster.gateway.call("counter", key, "increment", 1), 2, "the count with the next runner");
	},

	// The last ones, because they change the pool.
	async "with --serverless, a folder that has actors is ready only when the web server answers"({ cluster }) {
		const url = `http://127.0.0.1:${cluster.port + 9}/api/rivet`;
		for (const count of [1, 2]) {
			await cluster.stop();
			await cluster.dev("--serverless", url, "--", ...program({ rivetkit: "2.3.19", serverless: cluster.port + 9 }));
			assert.ok((await fetch(`${url}/metadata`)).ok, "the web server does not answer");
			assert.equal(await cluster.gateway.call("counter", "of the web", "increment", 1), count, "the count");
		}
	},

	async "an actor starts again when the node that has asked its serverless runner is killed"({ cluster }) {
		const port = cluster.port + 9;
		const serverless = ["--serverless", `http://127.0.0.1:${port}/api/rivet`, "--", ...program({ rivetkit: "2.3.19", serverless: port })];
		await cluster.stop();
		await cluster.dev(...serverless);
		await cluster.stop();
		const silent = createServer(async (request) => {
			const body = await request.toArray().catch(() => []);
			if (Buffer.concat(body).includes("orphan")) silent.emit("asked");
		}).listen(port, "127.0.0.1");
		await cluster.dev();
		await Promise.race([once(silent, "asked"), cluster.gateway.attempt("counter", "orphan", "increment", 1)]);
		await cluster.kill();
		await once(silent.close(), "close");
		await cluster.dev(...serverless);
		assert.equal(await cluster.gateway.call("counter", "orphan", "increment", 1), 1, "the count");
	},
};

export default { name: "dev", start: (cluster) => cluster.dev(), scenarios };
