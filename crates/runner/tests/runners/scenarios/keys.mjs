// Calls with an idempotency key, and the retry loops of the guide. The nodes run the example `with_typescript`.
import { execFile } from "node:child_process";
import { once } from "node:events";
import { readFileSync } from "node:fs";
import { createServer, request } from "node:http";
import { dirname, join } from "node:path";
import { promisify } from "node:util";
import { PATIENCE_MS, assert, unique, until } from "../lib/checks.mjs";

const actors = "keys";

async function start(cluster) {
	cluster.clinch = join(dirname(cluster.clinch), "examples/with_typescript");
	await cluster.up();
	await Promise.all([1, 2].map((node) => cluster.startRunner(cluster.node(node), { actors })));
}

/** Returns the status, the output or the code, and what became of the key, as in "200 1 first". */
async function post(gateway, path, key, { json = { args: [1] }, headers, signal } = {}) {
	const all = { "content-type": "application/json", "idempotency-key": key, ...headers };
	const response = await gateway.fetch(path, { method: "POST", body: JSON.stringify(json), headers: all, ...(signal && { signal }) });
	const body = await response.json();
	return `${response.status} ${body.output ?? body.code ?? body.status} ${response.headers.get("x-clinch-idempotency") ?? ""}`.trim();
}

const call = (gateway, actor, action, key, options) => post(gateway, gateway.path("counter", actor, `action/${action}`), key, options);
const countOf = (cluster, actor) => cluster.gateway.call("counter", actor, "increment", 0);

/** Repeats a call as the guide advises. */
const answerOf = (attempt) => until("an answer", () => attempt().then((answer) => !/^50[234]/.test(answer) && answer));

/** Kills the runner while the action waits. Returns what a repetition gets, and the count. */
async function killDuring(cluster, action) {
	const actor = unique();
	const runner = await cluster.runnerOf("counter", actor);
	const first = call(cluster.gateway, actor, action, "k");
	await cluster.untilSeen(actor, "waits");
	await runner.process.end("SIGKILL");
	cluster.tell(actor, "goes on");
	await Promise.all([first, cluster.startRunner(runner.node, { actors })]);
	return [await answerOf(() => call(cluster.gateway, actor, action, "k")), await countOf(cluster, actor)];
}

/** A proxy that loses the first response for each key, and replaces the second one by a 504. */
async function lossyProxy(t) {
	const attempts = new Map();
	const server = createServer((incoming, outgoing) => {
		const { method, headers, url } = incoming;
		const key = headers["idempotency-key"];
		if (key) attempts.set(key, (attempts.get(key) ?? 0) + 1);
		const pass = (response) => {
			if (attempts.get(key) === 1) outgoing.destroy();
			else if (attempts.get(key) === 2) outgoing.writeHead(504).end();
			else response.pipe(outgoing.writeHead(response.statusCode, response.headers));
			response.resume();
		};
		incoming.pipe(request(t.cluster.gateway.url + url, { method, headers }, pass).on("error", () => outgoing.destroy()));
	});
	await once(server.listen(0, "127.0.0.1"), "listening");
	t.defer(() => server.close().closeAllConnections());
	return { url: `http://127.0.0.1:${server.address().port}`, attempts };
}

const codeOfGuide = (language) => readFileSync(join(process.env.REPOSITORY, "docs/guide/idempotency.md"), "utf8").split("```" + language)[1].split("```")[0];

const scenarios = {
	async "a repetition gets the first answer or error, at any gateway and after the end of its actor"({ cluster }) {
		const [actor, { gateway }] = [unique(), cluster];
		const { status } = await gateway.attempt("counter", unique(), "addAndFail");
		for (const [index, at] of cluster.gateways.entries()) {
			const said = index ? "replayed" : "first";
			assert.equal(await call(at, actor, "increment", "a"), `200 1 ${said}`);
			assert.equal(await call(at, actor, "addAndFail", "b"), `${status} late ${said}`);
			assert.equal(await post(at, at.path("counter", actor, "queue/additions"), "c", { json: { body: 10 } }), `200 completed ${said}`);
		}
		assert.equal(await post(gateway, `/gateway/${await gateway.idOf("counter", actor)}/action/increment`, "a"), "200 1 replayed");
		for (const other of [{ json: { args: [2] } }, { headers: { cookie: "user=other" } }, { headers: { authorization: "Bearer other" } }]) {
			assert.equal(await call(gateway, actor, "increment", "a", other), "422 key_reused");
		}
		assert.equal(await call(gateway, actor, "increment", "k".repeat(256)), "400 invalid_request");
		await until("the message", async () => (await countOf(cluster, actor)) > 10);
		assert.equal(await call(gateway, actor, "close", "d"), "200 12 first");
		await until("the end of the actor", async () => !(await gateway.idOf("counter", actor)));
		assert.equal(await call(gateway, actor, "close", "d"), "200 12 replayed");
		assert.equal(await gateway.idOf("counter", actor), undefined, "the actor");
	},

	async "a repetition waits for a call whose client has left"({ cluster }) {
		const [actor, leaving] = [unique(), new AbortController()];
		const first = call(cluster.gateways[0], actor, "waitAndAdd", "k", { signal: leaving.signal });
		await cluster.untilSeen(actor, "waits");
		leaving.abort();
		await first.catch(() => {});
		const second = call(cluster.gateway, actor, "waitAndAdd", "k");
		assert.equal(await countOf(cluster, actor), 0);
		cluster.tell(actor, "goes on");
		assert.equal([await second, cluster.seen(actor, "waits")], ["200 1 replayed", 1]);
	},

	async "a call from Rust counts once"({ cluster }) {
		const actor = unique();
		for (const gateway of cluster.gateways) assert.equal(await gateway.call("report", "r", "countOnce", actor, "a"), 1);
		assert.equal(await cluster.gateway.call("report", "r", "countOnce", actor, "b"), 2);
	},

	async "sends from Rust wait for a runner, also over a kill of their target's owner"({ cluster }) {
		const actor = unique();
		await countOf(cluster, actor);
		const first = await cluster.runnerOf("counter", actor);
		await first.process.end("SIGTERM");
		const second = await cluster.runnerOf("counter", actor);
		await second.process.end("SIGTERM");
		for (let sent = 0; sent < 3; sent++) await cluster.gateway.call("report", "r", "countLater", actor);
		const owner = await cluster.ownerOf("counter", actor);
		await owner.process.end("SIGKILL");
		await cluster.restart(owner);
		await Promise.all([first, second].map(({ node }) => cluster.startRunner(node, { actors })));
		await until("the sends", async () => (await countOf(cluster, actor)) >= 3);
		assert.equal(await countOf(cluster, actor), 3);
	},

	async "the retry loops of the guide count once although answers are lost"(t) {
		const [actor, { url, attempts }] = [unique(), await lossyProxy(t)];
		const script = `${codeOfGuide("python")}\nprint(call("${url}${t.cluster.gateway.path("counter", actor, "action/increment")}", 1))`;
		const { stdout } = await promisify(execFile)("python3", ["-c", script], { env: { ...process.env, no_proxy: "*" }, timeout: PATIENCE_MS });
		assert.equal(stdout, "1\n");
		const { fetchWithKey } = await import(`data:text/javascript,${encodeURIComponent(codeOfGuide("js"))}`);
		const { createClient } = await import("rivetkit-3.0.0/client");
		const client = createClient({ endpoint: url, fetch: fetchWithKey });
		t.defer(() => void client.dispose());
		assert.equal(await client.counter.getOrCreate([actor]).increment(1), 2);
		assert.equal([...attempts.values()].map((count) => count >= 3), [true, true], "repetitions");
	},

	async "after a kill of the runner, no call runs again"({ cluster }) {
		assert.equal(await killDuring(cluster, "waitAndAdd"), ["409 outcome_unknown", 0]);
		assert.equal(await killDuring(cluster, "addAndWait"), ["409 outcome_unknown", 1]);
	},

	async "planned stops of a node and a runner leave no outcome unknown, and a kill doubles nothing"(t) {
		const [{ cluster }, actor, answers] = [t, unique(), []];
		let [number, isOver] = [0, false];
		t.defer(() => (isOver = true));
		const caller = async () => {
			while (!isOver) {
				const key = String(number++);
				answers.push(await answerOf(() => call(cluster.gateway, actor, "increment", key)));
			}
		};
		const progress = (goal = answers.length + 12) => until("further answers", () => answers.length >= goal);
		const failed = () => answers.filter((answer) => !answer.startsWith("200"));
		const endNode = async (signal) => {
			const { node } = await cluster.runnerOf("counter", actor);
			await node.process.end(signal);
			await progress();
			await cluster.restart(node);
			await cluster.untilRunners(2);
		};
		const callers = Promise.all(Array.from({ length: 4 }, caller));
		await progress();
		await endNode("SIGTERM");
		const runner = await cluster.runnerOf("counter", actor);
		await runner.process.end("SIGTERM");
		await cluster.startRunner(runner.node, { actors });
		await progress();
		assert.equal(failed(), []);
		await endNode("SIGKILL");
		isOver = true;
		await callers;
		const [count, unknown] = [await countOf(cluster, actor), failed()];
		assert.equal(unknown.filter((answer) => answer !== "409 outcome_unknown"), []);
		assert.ok(number - unknown.length <= count && count <= number, `${count} after ${number} calls`);
		return `${number} calls, ${unknown.length} unknown`;
	},

	async "a plain runner ignores the key, and says so"(t) {
		await t.runner(3, { actors, pool: "plain", isPlain: true });
		const path = t.cluster.gateway.path("counter", unique(), "action/increment").replace("runner=default", "runner=plain");
		for (const count of [1, 2]) assert.equal(await post(t.cluster.gateway, path, "k"), `200 ${count} ignored`);
	},
};

export default { name: "keys", start, scenarios };
