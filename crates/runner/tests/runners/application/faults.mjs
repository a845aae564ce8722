// The faults. Each strikes during a sale: orders on the victim have written through shared clients, and go on right after the fault.
import { sleep, unique, until } from "../lib/checks.mjs";
import { ORDER, actorOf } from "./load.mjs";

/** With these in one turn of the event loop, `pg` and node-redis send one actor's command in the async context of another. */
const CONTENDING = ["pg-transaction", "pg-transaction", "pg", "node-redis", "node-redis"];
/** postgres.js takes a connection before its transaction waits for the commit, so these fill its pool twice. */
const FILLING = Array(4).fill("postgres.js");
/** Enough for pending jobs and the export of spans. */
const SETTLE_MS = 2000;

/** Wakes customers until one runner has enough of them for a sale. */
async function chooseVictim({ cluster, fleet, faults }, count) {
	// The last victim has the fewest actors, and would be chosen each time.
	const spared = faults.length % 3 === 0 ? faults.at(-1)?.runner.node : undefined;
	const candidates = new Map(fleet.runners.map((runner) => [runner.process.pid, { runner, keys: [] }]));
	let number = 0;
	const wakeNext = async () => {
		const key = `buyer-${number++}`;
		const candidate = candidates.get((await cluster.gateway.call("customer", key, "servedBy")).pid);
		return candidate.keys.push(key) === count && candidate.runner.node !== spared && candidate;
	};
	return await until(`${count} customers on one runner`, wakeNext, 0);
}

/** The actors whose data a node owns. */
async function ownedBy({ cluster, load }, node) {
	const actors = [...new Set(load.calls.map(actorOf))];
	const owners = await Promise.all(actors.map((actor) => cluster.ownerOf(...actor.split("/"))));
	return actors.filter((_, index) => owners[index] === node);
}

/** Stops all other traffic, whose outputs could cause commits that hide a missing one. Returns the function that resumes it. */
async function pause({ fleet, load }) {
	const { promise, resolve } = Promise.withResolvers();
	fleet.pause = promise;
	await until("the end of all calls", () => load.calls.every((call) => call.ended));
	await sleep(SETTLE_MS);
	return resolve;
}

async function duringSale(t, { isOfNode, isAlone, strike, repair }) {
	const { cluster, services, fleet, load, random } = t;
	const drivers = isAlone ? CONTENDING : [...CONTENDING, ...FILLING, "ioredis"];
	const [sale, { runner, keys }] = [unique(), await chooseVictim(t, drivers.length)];
	const resume = isAlone ? await pause(t) : undefined;
	const publish = (what) => services.redis.publish("news", `${sale} ${what}`);
	const orders = keys.map((key, index) => load.call({ ...ORDER, key }, [drivers[index], sale]));
	await cluster.untilSeen(sale, "opens is awaited", keys.length);
	await publish("opens");
	await cluster.untilSeen(sale, "is paid is awaited", keys.length);

	const node = isOfNode ? runner.node : undefined;
	const fault = { runner, node, owned: node ? await ownedBy(t, node) : [], began: Date.now() };
	// After the first round, every other fault meets the orders somewhere in their commits.
	if (t.faults.push(fault) > Object.keys(FAULTS).length && random.below(2)) {
		await publish("is paid");
		await sleep(random.below(200));
	}
	runner.node.isOutOfRotation = isOfNode;
	await strike(runner);
	resume?.();
	await publish("is paid");
	// An order that wrongly runs again must get as far as its effects.
	const repeating = setInterval(() => ["opens", "is paid"].forEach(publish), 500);
	try {
		// The others are served while the victim is down. A user with a request at that node may have to wait for it.
		const isFree = (kind, user) => !node || !(kind.callee || load.calls.findLast((call) => call.user === user).node === node);
		await Promise.all([fleet.untilChecked(), load.progress(isFree)]);
		await fleet.untilChecked();
	} finally {
		await repair(runner);
		runner.node.isOutOfRotation = false;
		await Promise.all(orders);
		clearInterval(repeating);
		await fleet.untilReady();
		fault.ended = Date.now();
	}
	return `${runner.log} at node ${runner.node.id}`;
}

async function thaw({ node }) {
	node.process.signal("SIGCONT");
	await until(`node ${node.id} serving again`, () => node.gateway.must("GET", "/ready").then(() => true));
}

const killRunner = (t, isAlone) => duringSale(t, { isAlone, strike: (runner) => t.fleet.end(runner, "SIGKILL"), repair: ({ node }) => t.fleet.start(node) });

export const FAULTS = {
	"a killed runner without other traffic": (t) => killRunner(t, true),
	"a killed node": (t) => duringSale(t, { isOfNode: true, strike: ({ node }) => node.process.end("SIGKILL"), repair: ({ node }) => t.cluster.restart(node) }),
	"a frozen node": (t) => duringSale(t, { isOfNode: true, strike: ({ node }) => node.process.signal("SIGSTOP"), repair: thaw }),
	"a killed runner": (t) => killRunner(t, false),
};
