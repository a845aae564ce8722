// An actor three hops down fails, hangs and cannot start, and an operator finds it. The runner is at node 1, the callers at node 3, and
// the operator at node 2.
import { createHash } from "node:crypto";
import { once } from "node:events";
import { createServer } from "node:http";
import { createClient } from "rivetkit-3.0.0/client";
import { assert, unique, until } from "../lib/checks.mjs";

const KINDS = ["admin", "publishable", "secret", "runner"];
const TRACE = { traceparent: `00-${"ab".repeat(16)}-${"cd".repeat(8)}-01`, tracestate: "shop=1,bank=2" };
const CAUSES = /the stock cannot be read.*caused by: TypeError: the password is hunter2/;

async function start(cluster) {
	const tokens = KINDS.map((kind) => `{ kind = "${kind}", sha256 = "${createHash("sha256").update(kind).digest("hex")}" }`);
	await cluster.up({ settings: [`tokens = [${tokens.join(", ")}]`] });
}

/** The steps of an operator, for the actors of one key. */
async function operator(t, options) {
	const [{ cluster }, key] = [t, unique()];
	const runner = await t.runner(1, { actors: "trouble", token: "runner", ...options });
	const [caller, secret] = [cluster.gateway.with({ token: "publishable" }), cluster.node(2).gateway.with({ token: "secret" })];
	const clinch = (...args) => cluster.command(...args, "--token", "admin").catch(({ stdout, stderr }) => stdout + stderr);
	const calls = (name) => secret.must("GET", secret.path(name, key, "inspector/calls"));
	const log = () => cluster.nodes.map(({ id }) => cluster.log(`cluster/node-${id}/node`)).join("");
	const lines = (name, kind) => log().split("\n").filter((line) => line.includes(`kind=${kind} type=${name} key=${key} `));
	async function metric(name, ...labels) {
		const pages = await Promise.all(cluster.gateways.map((gateway) => gateway.with({ token: "admin" }).must("GET", "/metrics")));
		const samples = pages.join("\n").split("\n").filter((line) => line.startsWith(`${name}{`) && labels.every((label) => line.includes(label)));
		return samples.reduce((sum, line) => sum + Number(line.split(" ").at(-1)), 0);
	}
	/** Waits for the one line about a failure, and returns it. */
	async function logged(name, kind) {
		await until(`the line about ${name}`, () => lines(name, kind).length > 0);
		assert.equal(lines(name, kind).length, 1, `the lines about ${name}`);
		return lines(name, kind)[0];
	}
	const failures = (name, kind) => metric("clinch_actor_failures_total", `type="${name}"`, `kind="${kind}"`);
	return { cluster, key, caller, secret, clinch, calls, log, lines, logged, failures, metric, runner };
}

const fails = (rivetkit) => async (t) => {
	const { cluster, key, caller, secret, clinch, calls, logged, failures } = await operator(t, { rivetkit });
	const before = await failures("store", "call");
	assert.equal((await caller.attempt("front", key, "take", "refuse")).body.code, "sold_out", "an error on purpose");
	const { outcome, text } = await caller.attempt("front", key, "take", "throw");
	assert.ok(outcome === "500 rivetkit.internal_error" && !/stock|hunter2/.test(text), text);
	assert.match(await logged("store", "call"), CAUSES, "the line of the store");
	assert.ok((await logged("middle", "call")).includes(`\`take\` of default/store/${key}`), "the line of its caller names it");
	assert.equal(await failures("store", "call"), before + 1, "the metric");
	await until("the store in the status", async () => (await clinch("status")).includes(`actor default/store/${key}: \`take\` has failed`));
	assert.match(await clinch("actors", "inspect", "store", key), CAUSES, "the inspection");

	const client = createClient({ endpoint: cluster.gateway.url, token: "publishable" });
	t.defer(() => void client.dispose());
	await client.store.getOrCreate([key]).connect().take("throw").catch(() => {});
	const { ended } = await until("the exception on a WebSocket", () => calls("store").then((all) => all.failures.length === 2 && all));
	assert.equal(ended.map(({ error }) => error), ["rivetkit.internal_error", "rivetkit.internal_error", "user.sold_out"], "the recent calls");

	await caller.call("store", key, "plan");
	assert.match(await logged("store", "schedule"), CAUSES, "the line of the schedule");
	await until("the schedule among the failed sends", async () => new RegExp(`default/store/${key}.*spoil`).test(await clinch("sends", "ls")));
	await caller.call("job", key, "servedBy");
	assert.match(await logged("job", "workflow"), /charge.*the stock cannot be read/, "the line of the workflow");
	await caller.call("sleeper", key, "servedBy");
	const untilRun = (name, text) => until(`the run of ${name} with ${text}`, async () => (await clinch("workflows", "ls", name, "--key-prefix", key)).includes(text));
	await untilRun("sleeper", "running");
	await clinch("workflows", "discard", "sleeper", key);
	await untilRun("sleeper", "cancelled");
	// Reports keep their order, so this one comes after any about the run.
	await caller.attempt("sleeper", key, "spoil");
	await logged("sleeper", "call");
	assert.equal(await failures("sleeper", "background"), 0, "a cancelled run");
	await caller.call("refuser", key, "servedBy");
	await untilRun("refuser", "user.sold_out: sold out");
	await caller.attempt("refuser", key, "spoil");
	await logged("refuser", "call");
	assert.equal([await failures("refuser", "background"), await failures("refuser", "workflow")], [0, 0], "a refused run");

	const id = await secret.idOf("store", key);
	const own = atob((await secret.must("GET", `/actors/${id}/kv/keys/Aw==`)).value);
	const grants = [{ resource: "actor_gateway", target: { id }, operations: ["read"] }];
	const scoped = (await secret.must("POST", "/auth/tokens", { namespace: "default", grants })).token;
	const made = { failures: [{ actor: id, name: "store", key: [key], what: "made up", kind: "call", code: "a.b" }] };
	for (const token of [undefined, "publishable", scoped, own, "secret"]) {
		const holder = caller.with({ token });
		for (const part of ["calls", "summary"]) {
			const { text } = await holder.request("GET", `/gateway/${id}/inspector/${part}`);
			assert.equal(text.includes("hunter2"), token === "secret", `the ${part} for ${token}`);
		}
		assert.match((await holder.request("POST", "/runners/reports", made)).outcome, /^40[13] /, `a report with ${token}`);
	}
	made.failures[0].name = "invented";
	await caller.with({ token: "runner" }).must("POST", "/runners/reports", made);
	assert.equal(await failures("invented", "call"), 0, "a type that no runner has");
};

const cannotStart = (rivetkit) => async (t) => {
	const { cluster, key, caller, clinch, log, lines, failures } = await operator(t, { rivetkit });
	const status = async (of = key) => JSON.parse(await clinch("actors", "ls", "store", "--json")).actors.find((actor) => actor.key === of).status;
	await caller.call("store", key, "nap");
	cluster.tell(key, "breaks");
	const { text } = await until("a failed start", () => caller.attempt("store", key, "take").then((answer) => answer.outcome !== "ok" && answer));
	assert.ok(!/stock|hunter2/.test(text), text);
	await until("the line", () => lines("store", "start").length > 0);
	assert.match(lines("store", "start")[0], new RegExp(`action=onWake .*${CAUSES.source}`), "the line");
	assert.ok((await failures("store", "start")) > 0, "the metric");
	assert.equal(await status(), "crashed", "the status of the actor");
	for (const command of ["status", "doctor"]) await until(`the store in ${command}`, async () => (await clinch(command)).includes(`cannot wake (store ${key} `));
	assert.match(await clinch("actors", "inspect", "store", key), CAUSES, "the inspection");
	cluster.tell(key, "is mended");
	await caller.call("front", key, "take");
	await until("the recovery", async () => (await status()) !== "crashed" && !(await clinch("status")).includes(key));

	const refused = unique();
	cluster.tell(refused, "is refused");
	assert.match((await caller.attempt("store", refused, "take")).text, /no such store/, "a refusal to create it");
	assert.ok((await status(refused)) !== "crashed" && !log().includes(`key=${refused} `), "a refusal is no failure");
};

const hangs = (rivetkit) => async (t) => {
	const { cluster, key, caller, clinch, calls, logged } = await operator(t, { rivetkit });
	const traceparent = `00-${"ab".repeat(16)}-${"cd".repeat(8)}-01`;
	const answer = caller.must("POST", caller.path("front", key, "action/take"), { args: ["hang"] }, { traceparent });
	for (const [name, next] of [["front", "middle"], ["middle", "store"]]) {
		const { running } = await until(`the wait of ${name}`, () => calls(name).then((all) => all.running[0]?.waitsFor.length > 0 && all));
		assert.equal(running.map(({ what, waitsFor }) => [what, waitsFor]), [["take", [`\`take\` of default/${next}/${key}`]]], `the calls of ${name}`);
	}
	assert.match(await clinch("actors", "inspect", "middle", key), /`take` has run for \d+ s, and waits for `take` of default\/store\//, "the inspection");
	assert.equal((await caller.attempt("hasty", key, "take", "hang")).body.code, "action_timed_out", "a timeout");
	assert.ok((await logged("hasty", "timeout")).includes(`\`take\` of default/store/${key}`), "the line of the timeout names the store");
	if (t.isThorough) {
		await until("the overdue call in the status", async () => (await clinch("status")).includes(`actor default/hasty/${key} is stuck`));
		assert.ok(!(await clinch("status")).includes(`actor default/store/${key} is stuck`), "a call within its timeout is not stuck");
	}
	cluster.tell(key, "goes on");
	assert.equal((await answer).output, traceparent, "the trace at the third hop");
	assert.ok(!(await caller.call("front", key, "take")), "a call without a trace has none");
	await until("the end of the calls", async () => (await calls("middle")).running.length === 0);
};

const scenarios = {
	"an exception of 3.0.0 is logged once, and shown only to operators": fails("3.0.0"),
	"an exception of 2.3.19 is logged once, and shown only to operators": fails("2.3.19"),
	"an actor of 3.0.0 that cannot start is named until it runs": cannotStart("3.0.0"),
	"an actor of 2.3.19 that cannot start is named until it runs": cannotStart("2.3.19"),
	"a hung call of 3.0.0 shows what it waits for, and keeps its trace": hangs("3.0.0"),
	"a hung call of 2.3.19 shows what it waits for, and keeps its trace": hangs("2.3.19"),

	async "a trace goes on through the spans of a program's own OpenTelemetry"(t) {
		const { cluster, key, caller } = await operator(t, { variables: { OWN_TRACING: "1" } });
		const seen = async (...args) => (await caller.must("POST", caller.path("front", key, "action/take"), { args }, TRACE)).output;
		for (const fetch of ["is bare", "is instrumented"]) {
			cluster.tell(key, fetch);
			assert.match(await seen(), /^00-(ab){16}-(?!cdcd)\w{16}-01$/, `the parent at the third hop, if fetch ${fetch}`);
			assert.equal(await seen("state"), TRACE.tracestate, `the state at the third hop, if fetch ${fetch}`);
		}
	},

	async "the state of a trace reaches other actors, and no header reaches another server"(t) {
		const { key, caller } = await operator(t);
		const call = async (name, action, ...args) => (await caller.must("POST", caller.path(name, key, `action/${action}`), { args }, TRACE)).output;
		assert.equal(await call("front", "take", "state"), TRACE.tracestate, "the state at the third hop");
		const server = createServer(({ headers }, response) => response.end(JSON.stringify(Object.keys(headers)))).listen(0, "127.0.0.1");
		await once(server, "listening");
		try {
			const names = await call("store", "ask", `http://127.0.0.1:${server.address().port}/gateway/pay`);
			assert.equal(names.filter((name) => /^host$|trace|rivet/.test(name)), ["host"], "the headers at another server");
		} finally {
			server.close();
		}
	},

	async "a check names the TypeScript actors that it cannot read"(t) {
		const { key, caller, clinch } = await operator(t);
		await caller.call("store", key, "take");
		const { ok, unchecked } = JSON.parse((await clinch("actors", "check", "--json")).split("\n")[0]);
		assert.ok(!ok && /\bstore\b/.test(unchecked), unchecked);
		assert.match(await clinch("actors", "check", "--rust-only"), /reads all of them/, "the check of Rust actors");
	},

	async "a pool is in the metrics while its work has no runner"(t) {
		const { key, caller, clinch, metric, runner } = await operator(t);
		const missing = () => metric("clinch_runner_missing", 'type="store"', 'actor_namespace="default"');
		await caller.call("store", key, "tick");
		await until("no wait with a runner", async () => (await missing()) === 0);
		await runner.process.end("SIGKILL");
		await until("the waiting schedule in the metric", async () => (await missing()) > 0);
		await until("the type in the status", async () => (await caller.with({ token: "admin" }).must("GET", "/cluster")).unserved.some(({ name }) => name === "store"));
		// It names only three types, and those of earlier scenarios may wait, too.
		assert.match(await clinch("status"), /have work and no runner \(\w+ in pool default of namespace default/, "the note");
		await t.runner(1, { actors: "trouble", token: "runner" });
		await until("the end of the wait", async () => (await missing()) === 0);
	},

	async "a plain runner's exceptions are counted, and its blocked actor can be inspected"(t) {
		const { cluster, key, caller, clinch, logged } = await operator(t, { isPlain: true });
		await caller.attempt("store", key, "take", "throw");
		assert.match(await logged("store", "call"), /the log of its runner/, "the line");
		const answer = caller.call("store", key, "take", "block");
		await until("the running call", async () => /`take` has run for \d+ s/.test(await clinch("actors", "inspect", "store", key)));
		cluster.tell(key, "goes on");
		await answer;
	},
};

export default { name: "trouble", start, scenarios };
