// `clinch dev` with a web server that is configured as under `next dev`.
import { join } from "node:path";
import { assert } from "../lib/checks.mjs";

const originOf = (cluster) => `http://127.0.0.1:${cluster.port + 9}`;

const scenarios = {
	async "a handler with startEngine is durable, and its own client finds the node"({ cluster }) {
		assert.equal(await cluster.gateway.call("tally", "of the page", "add"), 1, "the count");
		assert.equal(await (await fetch(`${originOf(cluster)}/page`)).json(), 2, "the count of the page");
		assert.equal((await cluster.gateway.runners())[0].durable, true, "durable");
	},

	async "the exception of an action is in the log, and not in the answer"({ cluster }) {
		await cluster.gateway.attempt("tally", "a", "refuse");
		const { outcome, body } = await cluster.gateway.attempt("tally", "a", "crash", "hidden\x1b[2J\nforged");
		assert.match(outcome, /^500 .*internal_error$/, "the outcome");
		assert.ok(!JSON.stringify(body).includes("hidden"), "the answer has the message");
		const log = cluster.log("dev");
		assert.match(log, /action crash of actor tally \["a"\] .*TypeError: hidden\\u\{1b\}\[2J\n +forged\n +at .*web\.mjs:\d+[^]*the cause/, "the log");
		assert.ok(!/action refuse of|a secret|untested/.test(log), `the log has too much: ${log}`);
	},
};

const start = (cluster) =>
	cluster.dev("--serverless", `${originOf(cluster)}/api/rivet`, "--", process.execPath, join(import.meta.dirname, "../web.mjs"), cluster.port + 9);

export default { name: "web", start, scenarios };
