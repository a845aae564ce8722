// Each row of docs/reference/rivet-api.md. Those of Rivet 3 go through its own client, which warns of each answer that lacks a member.
import { readFileSync } from "node:fs";
import { join } from "node:path";
import { mock } from "node:test";
import { RivetClient } from "@rivetkit/engine-api-full";
import { fetcher } from "@rivetkit/engine-api-full/core";
import { assert, until } from "../lib/checks.mjs";

/** The routes that the page lists for a version of Rivet. */
function rowsOf(version) {
	const page = readFileSync(join(process.env.REPOSITORY, "docs/reference/rivet-api.md"), "utf8");
	return [...page.matchAll(/^\| `(\w+ \S+)` \| ([\d, ]+) \|/gm)].filter((row) => row[2].includes(version)).map((row) => row[1]);
}

function assertSent(rows, sent) {
	const wasSent = (row) => sent.some((line) => new RegExp(`^${row.replaceAll(/\{\w+\}/g, "[^/?]+")}(\\?|$)`).test(line));
	assert.equal(rows.filter((row) => !wasSent(row)), [], "the rows without a test");
}

/** The number of operations that the client has. */
function operationsOf(client) {
	const names = Object.getOwnPropertyNames(Object.getPrototypeOf(client)).filter((name) => !/^(_|constructor)/.test(name));
	return names.reduce((sum, name) => sum + (typeof client[name] === "function" ? 1 : operationsOf(client[name])), 0);
}

/** All items of a list, one in each page. */
async function paged(list, member) {
	const all = [];
	for (let cursor; cursor !== null; ) {
		const page = await list({ limit: 1, cursor });
		assert.ok(page[member].length <= 1, `a page of ${member} is too long`);
		all.push(...page[member]);
		cursor = page.pagination.cursor ?? null;
	}
	return all;
}

async function checkActors(api, cluster) {
	const { gateway } = cluster;
	const lives = {
		cart: () => ["wakes", "sleeps"].map((what) => cluster.seen("a", what)),
		lifecycle: async () => {
			const log = await gateway.call("lifecycle", "a", "log");
			return ["onWake", "onSleep"].map((hook) => log.filter((entry) => entry === hook).length);
		},
	};
	for (const [name, action] of [["cart", "subject"], ["lifecycle", "log"]]) {
		const { actorId } = (await api.actorsCreate({ name, key: "a" })).actor;
		assert.equal((await api.actorsGetOrCreate({ name, key: "a" })).actor.actorId, actorId, "the actor with the key");
		assert.equal((await api.actorsGet(actorId, {})).actor.name, name, "the actor with the id");
		await api.actorsGetOrCreate({ name, key: "b" });
		assert.equal((await api.actorsList({ actorId })).actors.map(({ key }) => key), ["a"], "the list by id");
		assert.equal((await paged((page) => api.actorsList({ name, ...page }), "actors")).length, 2, "the list by name");
		assert.ok((await api.actorsListNames({})).names[name], `${name} is not among the names`);

		await gateway.call(name, "a", action);
		await api.actorsSleep(actorId, {});
		if (name === "cart") await cluster.untilAsleep("a");
		else await until("the sleep", async () => (await gateway.must("GET", `/actors/${actorId}`)).actor.status === "sleeping");
		await api.actorsSleep(actorId, {});
		await gateway.call(name, "a", action);
		assert.equal(await lives[name](), [2, 1], `wakes and sleeps of ${name}`);
		await api.actorsReschedule(actorId, {});
		await until(`the new start of ${name}`, async () => String(await lives[name]()) === "3,2");
		await api.actorsDelete(actorId, {});
		assert.equal(await api.actorsSleep(actorId, {}).catch((error) => error.statusCode), 404, "the sleep of a destroyed actor");
	}
}

const scenarios = {
	async "each operation of Rivet 3's client works"(t) {
		const [{ cluster }, sent] = [t, []];
		const noting = (request) => {
			sent.push(`${request.method} ${new URL(request.url).pathname}`);
			return fetcher(request);
		};
		const as = (token) => new RivetClient({ environment: cluster.gateway.url, token, fetcher: noting });
		const [api, warn] = [as("any"), mock.method(console, "warn", () => {}).mock];
		t.defer(() => warn.restore());
		await checkActors(api, cluster);

		const grants = [{ resource: "actor", target: "any", operations: ["list"] }];
		const { token, ...times } = await api.authTokens.create({ grants, subject: "ada", duration: 600 });
		assert.equal(await as(token).authTokens.inspect(), { namespace: "default", subject: "ada", grants, ...times }, "the token");
		assert.equal((await api.datacenters.list()).datacenters.length, 1, "the datacenters");

		const { namespace } = await api.namespaces.create({ name: "shop" });
		assert.equal((await api.namespaces.list({ name: "shop" })).namespaces, [namespace], "the namespace with the name");
		assert.equal((await paged((page) => api.namespaces.list(page), "namespaces")).map(({ name }) => name), ["default", "shop"], "the namespaces");

		await api.pools.upsert("spare", { drainOnVersionUpgrade: false });
		assert.equal((await api.pools.get("spare")).pool.drainOnVersionUpgrade, false, "the setting of the pool");
		assert.equal((await paged((page) => api.pools.list(page), "pools")).map(({ name }) => name), ["default", "spare"], "the pools");
		assert.equal((await api.pools.listNodes("default", {})).nodes.map(({ key }) => key), [cluster.runners[0].key], "the runners");
		assert.equal((await api.pools.listNodes("spare", {})).nodes, [], "the runners of the other pool");
		await api.pools.delete("spare");
		assert.equal((await api.pools.list({})).pools.length, 1, "the pools that are left");

		assert.equal(warn.calls.map((call) => String(call.arguments)).filter((text) => text.includes("validate")), [], "the warnings of the client");
		assert.equal((await api.metadata.get()).runtime, "clinch", "the runtime");
		assert.equal(rowsOf(3).length, operationsOf(api), "the number of rows");
		assertSent(rowsOf(3), sent);
	},

	async "each route that only Rivet 2 has works"({ cluster }) {
		const [{ gateway }, sent, port] = [cluster, [], cluster.port + 9];
		const ask = (line, json) => {
			sent.push(line);
			return gateway.must(...line.split(" "), json);
		};
		await gateway.call("kvStore", "a", "putBytes", "k", [104, 105]);
		const entries = `/actors/${await gateway.idOf("kvStore", "a")}/kv/keys`;
		assert.equal(atob((await ask(`GET ${entries}/${btoa("k")}`)).value), "hi", "the KV entry");
		assert.equal((await gateway.request("GET", `${entries}/${btoa("x")}`)).outcome, "404 api.not_found", "a missing entry");
		assert.equal((await ask("GET /health/fanout")).datacenters[0].status, "ok", "the health");
		assert.equal((await ask("GET /runners/names")).names, ["default"], "the pools with runners");
		assert.equal((await ask(`GET /runners?runner_ids=x,${cluster.runners[0].key}`)).runners.length, 1, "the runner with the id");
		assert.equal((await gateway.request("GET", "/runners?limit=0")).status, 200, "a limit of 0 is no limit");
		assert.equal((await ask("GET /envoys?envoy_key=x")).envoys, [], "the runner with an unknown key");

		const web = { url: `http://127.0.0.1:${port}/api/rivet`, headers: { "x-key": "hidden" } };
		const check = () => ask("POST /runner-configs/serverless-health-check", web);
		assert.ok((await check()).failure.error.message, "no reason for a web server that does not run");
		await ask("PUT /runner-configs/web", { datacenters: { default: { serverless: { ...web, request_lifespan: 60, drain_on_version_upgrade: false } } } });
		const config = { serverless: { url: web.url, request_lifespan: 60 }, drain_on_version_upgrade: false };
		for (const query of ["variant=serverless", "runner_name=web&runner_name=x", "limit=1&cursor=default"]) {
			assert.equal((await ask(`GET /runner-configs?${query}`)).runner_configs, { web: { datacenters: { default: config } } }, query);
		}
		cluster.spawnRunner(cluster.node(1), { rivetkit: "2.3.19", pool: "web", serverless: port });
		assert.equal(await until("the web server", async () => (await check()).success), { version: "2.3.19" }, "its version");
		await ask("POST /runner-configs/web/refresh-metadata", {});
		assert.ok((await ask("GET /actors/names")).names.hibernator, "the names of the web server are not known");
		await ask("DELETE /runner-configs/web");
		assert.equal(Object.keys((await ask("GET /runner-configs")).runner_configs), ["default"], "the pools that are left");
		assertSent(rowsOf(2).filter((row) => !rowsOf(3).includes(row)), sent);
	},
};

async function start(cluster) {
	await cluster.dev();
	await cluster.startRunner(cluster.node(1), { actors: "api" });
}

export default { name: "rivet-api", start, scenarios };
