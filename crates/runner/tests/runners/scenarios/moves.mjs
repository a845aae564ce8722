// Actors go from one runner to another. Each scenario starts its own runners with `clinch runner`.
import { assert, sleep, soon, unique, until } from "../lib/checks.mjs";
import { UNKNOWN } from "../lib/ledger.mjs";
import { Socket } from "../lib/sockets.mjs";

/** Actors under load run on a first runner. A second one starts, and after `move` it has them all. No call may fail. */
async function takeOver(t, { first, second, move }) {
	await t.cluster.untilRunners(0);
	const old = await t.runner(1, first);
	const ledger = t.ledger();
	await ledger.start();
	const next = await t.runner(2, second);
	await move?.(old);
	await ledger.progress("answers of the second runner", ({ pid }) => pid === next.process.pid);
	return await ledger.verify();
}

/** `open` returns a function that uses a WebSocket, and returns the start and the runner that have answered. */
async function hibernates(t, rivetkit, open) {
	const { cluster } = t;
	const key = unique();
	await cluster.untilRunners(0);
	const old = await t.runner(1, { rivetkit });
	const use = await open(key);
	const first = await use();
	await cluster.gateway.call("hibernator", key, "rest");
	await cluster.untilAsleep(key);
	assert.notEqual((await use()).start, first.start, "the start after a sleep");
	const next = await t.runner(2, { rivetkit });
	await use();
	await cluster.command("runners", "drain", old.key);
	assert.equal((await use()).pid, next.process.pid, "the runner after a move");
}

function connection(t, rivetkit) {
	return hibernates(t, rivetkit, async (key) => {
		const client = await t.client(t.cluster.node(3).gateway, rivetkit);
		const connected = client.hibernator.getOrCreate([key]).connect();
		const [heard, answers] = [[], []];
		let opens = 0;
		connected.onOpen(() => opens++);
		connected.on("announcement", (text) => heard.push(text));
		return async () => {
			const answer = await soon("an action over the connection", connected.call());
			assert.equal(answer.calls, answers.push(answer), "calls in the state of the connection");
			assert.equal(answer.connection, answers[0].connection, "the id of the connection");
			await t.cluster.node(2).gateway.call("hibernator", key, "announce", answers.length);
			await until("the event", () => heard.length >= answers.length);
			assert.equal(heard, answers.map(({ calls }) => calls), "events");
			assert.equal(opens, 1, "openings of the connection");
			return answer;
		};
	});
}

/** Two actors pay each other while `move` takes them to a second runner. No call may fail. */
async function trade(t, options, move) {
	const { cluster } = t;
	await cluster.untilRunners(0);
	const old = await t.runner(1, options);
	const keys = [unique(), unique()];
	await cluster.gateway.call("trader", keys[0], "pay", keys[1], 0);
	const next = await t.runner(2, options);
	// The payments overlap, so each actor has some open when it begins to hold calls back.
	const pay = async (from, to, ms) => {
		let pid;
		while (pid !== next.process.pid) pid = await cluster.gateway.call("trader", from, "pay", to, ms);
	};
	const payments = [450, 550, 700, 800].flatMap((ms) => [pay(keys[0], keys[1], ms), pay(keys[1], keys[0], ms)]);
	await Promise.all([...payments, move(old)]);
	const coins = await Promise.all(keys.map((key) => cluster.gateway.call("trader", key, "add", 0)));
	assert.equal(coins[0] + coins[1], 0, "the sum of the coins");
}

const scenarios = {
	"a higher version of RivetKit 3.0.0 takes over without a failed call": (t) =>
		takeOver(t, { second: { variables: { RIVET_NODE_VERSION: "2" } } }),

	"a higher version of RivetKit 2.3.19 takes over without a failed call": (t) =>
		takeOver(t, { first: { rivetkit: "2.3.19" }, second: { rivetkit: "2.3.19", variables: { RIVET_ENVOY_VERSION: "2" } } }),

	async "an upgrade under load loses and doubles no queue message and no schedule"(t) {
		const { cluster } = t;
		await cluster.untilRunners(0);
		const first = await t.runner(1);
		const jobs = new Map([unique(), unique()].map((key) => [key, []]));
		const done = (key) => cluster.gateway.call("worker", key, "done");
		let isStopped = false;
		t.defer(() => (isStopped = true));
		const send = async ([key, ids]) => {
			for (let round = 0; !isStopped; round++) {
				const gateway = cluster.gateways[round % 3];
				ids.push(`message ${round}`, `schedule ${round}`);
				await gateway.must("POST", gateway.path("worker", key, "queue/jobs"), { body: `message ${round}` });
				await gateway.call("worker", key, "later", `schedule ${round}`, (round * 7) % 50);
				await sleep(10);
			}
		};
		const untilWorkOf = async ({ process }) => {
			const hasWorked = (all) => ["message", "schedule"].every((kind) => all.some(({ id, pid }) => id.startsWith(kind) && pid === process.pid));
			for (const key of jobs.keys()) await until("jobs of both kinds on a runner", async () => hasWorked(await done(key)));
		};
		const upgrade = async () => {
			await untilWorkOf(first);
			for (const version of [2, 3]) await untilWorkOf(await t.runner(version, { variables: { RIVET_NODE_VERSION: String(version) } }));
			isStopped = true;
		};
		await Promise.all([upgrade(), ...Array.from(jobs, send)]);
		for (const [key, ids] of jobs) {
			await until("all jobs", async () => new Set((await done(key)).map(({ id }) => id)).size >= ids.length);
			assert.equal((await done(key)).map(({ id }) => id).sort(), ids.sort(), "the jobs that were done");
		}
		return `${[...jobs.values()].flat().length} jobs`;
	},

	"actors that await each other move without a failed call": (t) => trade(t, {}, (old) => t.cluster.command("runners", "drain", old.key)),

	"actors that await each other leave a runner of RivetKit 2.3.19 after the delay of their pool": (t) =>
		trade(t, { rivetkit: "2.3.19" }, async (old) => {
			const stayFor = (seconds) => t.cluster.gateway.must("PUT", "/pools/default", { actor_eviction_delay: seconds });
			t.defer(() => stayFor(0));
			await stayFor(4);
			await old.process.end("SIGTERM");
		}),

	"`runners drain` fails no call": (t) =>
		takeOver(t, {
			async move(old) {
				await t.cluster.command("runners", "drain", old.key.slice(0, 8));
				const { runners } = JSON.parse(await t.cluster.command("runners", "ls", "--json"));
				const { status, actors } = runners.find(({ key }) => key === old.key);
				assert.equal({ status, actors }, { status: "draining", actors: 0 }, "the drained runner");
			},
		}),

	"SIGTERM of a runner fails no call": (t) => takeOver(t, { move: (old) => old.process.end("SIGTERM") }),

	async "a frozen runner is replaced, and then neither commits nor answers"(t) {
		const { cluster } = t;
		await cluster.untilRunners(0);
		const frozen = await t.runner(1);
		const ledger = t.ledger(1);
		const [key] = ledger.keys;
		const first = await ledger.add(key);
		assert.equal(first.pid, frozen.process.pid, "the first runner");
		const caught = ledger.add(key, "addAfterFreeze", frozen.process.pid);
		await cluster.untilSeen(key, "waits");
		frozen.process.signal("SIGSTOP");
		const next = await t.runner(2);
		await ledger.start();
		frozen.process.signal("SIGCONT");
		await cluster.untilSeen(key, "went on");
		await cluster.untilRunners(2);
		await ledger.progress();
		await Promise.all([caught, ledger.stop()]);
		// The runner has connected again, so the actor may have moved back to it, with a new start.
		const late = ledger.calls.slice(1).filter(({ start }) => start === first.start);
		assert.equal(late, [], "answers of the frozen actor");
		// So that the state is read from the cluster, and not from the memory of a runner.
		await Promise.all([frozen, next].map(({ process }) => process.end("SIGKILL")));
		await t.runner(1);
		return await ledger.verify([UNKNOWN]);
	},

	async "a node that was frozen passes no new call to a replaced actor"(t) {
		const [{ cluster }, key] = [t, unique()];
		await cluster.untilRunners(0);
		const [frozen, other] = [cluster.node(1), cluster.node(2)];
		await t.runner(1);
		await frozen.gateway.call("counter", key, "increment", 1);
		const next = await t.runner(2);
		frozen.process.signal("SIGSTOP");
		const count = await until("the actor on the other runner", () => other.gateway.call("counter", key, "increment", 1)).finally(() => frozen.process.signal("SIGCONT"));
		await until("the node serving again", () => frozen.gateway.must("GET", "/ready").then(() => true));
		assert.equal(await frozen.gateway.call("counter", key, "increment", 1), count + 1);
		// The actor returns to the runner that still has its first generation.
		await next.process.end("SIGTERM");
		assert.equal(await other.gateway.call("counter", key, "increment", 1), count + 2);
	},

	"a connection of RivetKit 3.0.0 hibernates over a sleep and a move": (t) => connection(t, "3.0.0"),

	"a connection of RivetKit 2.3.19 hibernates over a sleep and a move": (t) => connection(t, "2.3.19"),

	"a raw WebSocket hibernates over a sleep and a move": (t) =>
		hibernates(t, "3.0.0", async (key) => {
			const { gateway } = t.cluster.node(3);
			const socket = await Socket.open(gateway, gateway.path("hibernator", key, "websocket/"));
			t.defer(() => socket.ws.terminate());
			let count = 0;
			return async () => {
				socket.ws.send(`message ${++count}`);
				const answer = JSON.parse(await socket.next());
				assert.equal([answer.data, answer.count], [`message ${count}`, count], "the answer and the count of messages");
				return answer;
			};
		}),

	// The last one, because it changes the cluster.
	async "the drain of a node moves the actors of its runner, and fails no call"(t) {
		// Three replicas need three nodes.
		await t.cluster.command("set", "replicas", 1, "--no-wait");
		const drain = () => t.cluster.command("drain", 1, "--no-wait").then(() => true);
		return await takeOver(t, { move: () => until("a drain, after the gateway has learned the setting", drain) });
	},
};

export default { name: "moves", start: (cluster) => cluster.up(), scenarios };
