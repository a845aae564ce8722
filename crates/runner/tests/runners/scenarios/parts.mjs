// The parts of an actor, and runners that misbehave. The runner is at node 1, and `cluster.gateway` is that of node 3.
import { createHash, randomBytes } from "node:crypto";
import { assert, soon, unique, until } from "../lib/checks.mjs";
import { Socket, connectAsRunner, dialAsRunner } from "../lib/sockets.mjs";

const sha256 = (bytes) => createHash("sha256").update(bytes).digest("hex");

async function start(cluster) {
	await cluster.up();
	await cluster.startRunner(cluster.node(1));
}

const scenarios = {
	async "events arrive through other nodes"(t) {
		const key = unique();
		const listen = async ({ gateway }) => {
			const connection = (await t.client(gateway)).counter.getOrCreate([key]).connect();
			const heard = [];
			connection.on("newCount", (count) => heard.push(count));
			assert.equal((await soon("an action over the connection", connection.servedBy())).rivetkit, "3.0.0", "RivetKit");
			return heard;
		};
		const listeners = await Promise.all(t.cluster.nodes.map(listen));
		for (const gateway of t.cluster.gateways) await gateway.call("counter", key, "increment", 1);
		await until("all events", () => listeners.every((heard) => heard.length >= 3));
		for (const heard of listeners) assert.equal(heard, [1, 2, 3], "events");
	},

	async "server-sent events arrive one by one"({ cluster: { gateway } }) {
		const key = unique();
		const response = await gateway.fetch(gateway.path("streams", key, "request/events"));
		assert.equal([response.status, response.headers.get("content-type")], [200, "text/event-stream"], "the response");
		const reader = response.body.pipeThrough(new TextDecoderStream()).getReader();
		assert.equal((await reader.read()).value, "data: hello\n\n", "the first event");
		for (const text of ["one", "two"]) {
			await gateway.call("streams", key, "send", text);
			assert.equal((await reader.read()).value, `data: ${text}\n\n`, "an event");
		}
		await gateway.call("streams", key, "end");
		assert.ok((await reader.read()).done, "the response goes on after its end");
	},

	async "a response keeps each of its cookies, in their order"({ cluster }) {
		const cookies = ["a=0; Expires=Wed, 21 Oct 2015 07:28:00 GMT", ...Array.from({ length: 11 }, (_, index) => `a=${index + 1}; HttpOnly`)];
		const query = new URLSearchParams(cookies.map((cookie) => ["set", cookie]));
		for (const [gateway, body] of [[cluster.node(1).gateway, ""], [cluster.gateway, "&body=streamed"]]) {
			const response = await gateway.fetch(gateway.path("streams", unique(), `request/cookies?${query}${body}`));
			assert.equal(response.headers.getSetCookie(), cookies, "the cookies");
		}
	},

	async "a response of 5 MB is streamed"({ cluster }) {
		const expected = sha256(Buffer.concat(Array.from({ length: 50 }, (_, index) => Buffer.alloc(100_000, index))));
		for (const gateway of [cluster.node(1).gateway, cluster.gateway]) {
			const response = await gateway.fetch(gateway.path("streams", unique(), "request/download?pieces=50"));
			const body = await response.bytes();
			assert.equal([response.status, body.length, sha256(body)], [200, 5_000_000, expected], "the response");
		}
	},

	async "a request of 5 MB is streamed, with a length and without"({ cluster: { gateway } }) {
		const bytes = randomBytes(5_000_000);
		for (const body of [bytes, new Blob([bytes]).stream()]) {
			const response = await gateway.fetch(gateway.path("streams", unique(), "request/upload"), { method: "POST", body, duplex: "half" });
			assert.equal([response.status, await response.text()], [200, sha256(bytes)], "the response");
		}
	},

	async "the inspector shows and changes an actor"({ cluster: { gateway } }) {
		const key = unique();
		await gateway.call("counter", key, "increment", 7);
		const inspector = `/gateway/${await gateway.idOf("counter", key)}/inspector`;
		assert.equal((await gateway.must("GET", `${inspector}/state`)).state, { count: 7 }, "the state");
		assert.equal((await gateway.must("GET", `${inspector}/rpcs`)).rpcs.sort(), ["crash", "increment", "servedBy"], "the actions");
		await gateway.must("PATCH", `${inspector}/state`, { state: { count: 40 } });
		assert.equal((await gateway.must("POST", `${inspector}/action/increment`, { args: [1] })).output, 41, "an action of the inspector");
		assert.equal(await gateway.call("counter", key, "increment", 1), 42, "the count");
	},

	async "the overview counts calls by HTTP and over connections, with their errors"(t) {
		const [key, { gateway }] = [unique(), t.cluster];
		const counted = async () => {
			const { nodes } = await gateway.must("GET", "/cluster/overview");
			const types = nodes.flatMap((node) => node.types ?? []).filter((type) => type.typescript && type.name === "streams");
			return ["calls", "errors"].map((what) => types.reduce((sum, type) => sum + type[what], 0));
		};
		// A response of the last second may lack the calls of other scenarios.
		await gateway.call("streams", key, "end");
		await until("the first call is counted", async () => (await gateway.must("GET", "/cluster/overview")).hottest.some(({ actor }) => actor.key === key));
		const [calls, errors] = await counted();
		const connection = (await t.client(gateway)).streams.getOrCreate([key]).connect();
		await soon("an action over the connection", connection.end());
		await soon("an error over the connection", connection.overConnection().catch(() => {}));
		await gateway.request("POST", gateway.path("streams", key, "action/overHttp"), { args: [] });
		await until("three more calls and two more errors", async () => `${await counted()}` === `${[calls + 3, errors + 2]}`);
		const { failures, types } = await gateway.must("GET", "/cluster/overview");
		const failed = failures.filter(({ what }) => what.startsWith("over")).map(({ what, code }) => `${what} ${code}`);
		assert.equal(failed.sort(), ["overConnection action_not_found", "overHttp action_not_found"], "the failures");
		assert.ok(types.some((type) => type.typescript && type.name === "streams" && type.actors > 0), "the type has no actors");
	},

	async "the WebSocket of the inspector shows an actor, but not to a foreign page"(t) {
		const [key, { gateway }] = [unique(), t.cluster];
		await gateway.call("counter", key, "increment", 7);
		const path = `/gateway/${await gateway.idOf("counter", key)}/inspector/connect`;
		const socket = await Socket.open(gateway, path);
		t.defer(() => socket.ws.terminate());
		// The state is CBOR.
		await socket.next((message) => message.includes("count\x07"));
		await gateway.call("counter", key, "increment", 1);
		await socket.next((message) => message.includes("count\x08"));
		const ofPage = await Socket.open(gateway, path, { origin: "https://page.example" }).catch((error) => error.message);
		assert.match(ofPage, /403/, "the answer for a page");
	},

	async "`actors call --pool` creates an actor in that pool"(t) {
		const runner = await t.runner(2, { pool: "other" });
		const call = (...words) => t.cluster.command("actors", "call", "counter", unique(), ...words);
		assert.equal(JSON.parse(await call("servedBy", "--pool", "other")).pid, runner.process.pid, "the runner");
		assert.match(await call("noSuchAction").catch(({ stderr }) => stderr), /[^.]\. The last word/, "the error for an unknown action");
		await runner.process.end("SIGKILL");
		await t.cluster.untilRunners(1);
	},

	async "DELETE runs onDestroy, and frees the key"({ cluster }) {
		const [key, { gateway }] = [unique(), cluster];
		await gateway.call("counter", key, "increment", 7);
		const id = await gateway.idOf("counter", key);
		await gateway.must("DELETE", `/actors/${id}?namespace=default`);
		assert.equal(cluster.seen(key, "destroyed"), 1, "runs of onDestroy");
		const { outcome } = await gateway.request("POST", `/gateway/${id}/action/increment`, { args: [1] });
		assert.match(outcome, /^4\d\d actor\.not_found$/, "a call by the old id");
		assert.equal(await gateway.call("counter", key, "increment", 1), 1, "the count of the next actor");
	},

	async "an actor whose start fails keeps its data, and callers get the reason"({ cluster }) {
		const [key, { gateway }] = [unique(), cluster];
		await gateway.call("fragile", key, "increment", 7);
		cluster.tell(key, "is broken");
		await cluster.untilAsleep(key);
		const { outcome, body } = await gateway.attempt("fragile", key, "increment", 100);
		assert.match(outcome, /^5\d\d guard\.actor_wake_retries_exceeded$/, "the call");
		assert.match(body.message, /the licence file is missing/, "its message");
		cluster.tell(key, "is mended");
		assert.equal(await until("a start", () => gateway.call("fragile", key, "increment", 1), 500), 8, "the count");
		cluster.tell(key, "has a bug");
		await cluster.untilAsleep(key);
		assert.match((await gateway.attempt("fragile", key, "increment", 100)).body.message, /could not start: it has thrown an exception[^:]*$/, "the message of a bug");
	},

	async "the actors that store data cannot be named"({ cluster: { gateway } }) {
		const key = unique();
		await gateway.call("counter", key, "increment", 7);
		for (const name of ["@counter", "@@pools"]) {
			const encoded = encodeURIComponent(name);
			const creation = { name, key, runner_name_selector: "default", crash_policy: "sleep" };
			for (const [method, path, json] of [
				["POST", gateway.path(encoded, key, "action/locate"), { args: [] }],
				["POST", gateway.path(name, key, "action/locate"), { args: [] }],
				["GET", gateway.path(encoded, key, "inspector/state")],
				["PUT", "/actors?namespace=default", creation],
				["POST", "/actors?namespace=default", creation],
				["GET", `/actors?namespace=default&name=${encoded}`],
				["GET", `/actors?namespace=default&name=${encoded}&key=${key}`],
			]) {
				const { status, text } = await gateway.request(method, path, json);
				assert.ok(status >= 400 && status < 500, `${method} ${path}: ${status} ${text}`);
			}
		}
		const id = await gateway.idOf("counter", key);
		const { outcome } = await gateway.request("POST", `/gateway/${id}/action/locate`, { args: [] });
		assert.match(outcome, /action.*not_found$/, "an action of the storage actor, by its id");
		const { names } = await gateway.must("GET", "/actors/names?namespace=default");
		assert.equal(Object.keys(names).filter((name) => /^@|^clinch\./.test(name)), [], "built-in names in the list");
		const { actors } = await gateway.must("GET", `/actors?namespace=default&actor_ids=${id}`);
		assert.equal(actors.map(({ name }) => name), ["counter"], "the name of the actor");
	},

	async "malformed, oversized and silent runners are closed with a reason, and harm no other"(t) {
		const ledger = t.ledger(1);
		await ledger.start();
		const { gateway } = t.cluster.node(1);
		const before = await gateway.runners();
		const closes = async ([what, open, message, reason]) => {
			const socket = await open(gateway);
			if (message) socket.ws.send(message);
			assert.match((await socket.untilClosed()).reason, reason, `the reason for ${what}`);
		};
		const cases = [
			["a malformed first message", dialAsRunner, Buffer.from([200, 1, 2]), /^ws\.invalid_request#./],
			["an unknown message", connectAsRunner, Buffer.from([200, 1, 2]), /^ws\.invalid_packet#./],
			["a list that is longer than its message", connectAsRunner, Buffer.from([1, 255, 255, 255, 255, 15]), /^ws\.invalid_packet#./],
			["a text message", connectAsRunner, "hello", /^ws\.invalid_packet#./],
			["a message of 33 MiB", connectAsRunner, Buffer.alloc(33 << 20), /^message\.incoming_too_long#./],
			["no first message", dialAsRunner, undefined, /^ws\.invalid_request#no first message/],
			["no answer to pings", connectAsRunner, undefined, /^ws\.timed_out/],
		];
		await Promise.all(cases.map(closes));
		await t.cluster.untilRunners(1);
		const socketsOf = (runners) => runners.map(({ key, create_ts }) => [key, create_ts]);
		assert.equal(socketsOf(await gateway.runners()), socketsOf(before), "the socket of the real runner");
		await ledger.progress();
		return await ledger.verify();
	},

	async "schedules that become due during saves do not hang their actor"({ cluster }) {
		const [key, count] = [unique(), 200];
		for (let set = 0; set < count; set++) {
			const began = Date.now();
			await cluster.gateway.call("alarm", key, "set", 50 + (set % 40));
			assert.ok(Date.now() - began < 50_000, "the call has waited for RivetKit to give up a transaction");
		}
		await until("all rings", async () => (await cluster.gateway.call("alarm", key, "rings")) >= count);
	},
};

export default { name: "parts", start, scenarios };
