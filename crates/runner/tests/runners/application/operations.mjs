// What happens to the shop without a fault: long jobs, deploys and upgrades. No call may fail meanwhile.
import { assert, until } from "../lib/checks.mjs";
import { DRIVERS } from "./load.mjs";

async function untilEffects(services, wanted) {
	const exist = async () => {
		const effects = await services.effects();
		assert.equal(wanted.filter((effect) => !effects.includes(effect)), [], "missing effects");
		return true;
	};
	await until("the end of the accepted work", exist, 500);
}

export async function quietDay({ cluster, services, fleet }) {
	// The second job changes the state of an actor that has stopped, so nothing may leave it.
	const jobs = { sales: false, stock: true };
	for (const [key, countsPages] of Object.entries(jobs)) await cluster.gateway.call("report", key, "render", DRIVERS, countsPages);
	await until("the end of the jobs", () => Object.keys(jobs).every((key) => cluster.seen(key, "is rendered")) || fleet.crashes.length > 0);
	const written = (await services.effects()).filter((effect) => effect.split(" ")[0] in jobs);
	const writers = fleet.isPlain ? Object.keys(jobs) : ["sales"];
	assert.equal(written.sort(), writers.flatMap((key) => DRIVERS.map((driver) => `${key} ${driver}`)).sort(), "the writes of jobs that outlast their actors");
}

// The key of each actor of the campaign is the name of its type.
const releaseOf = ({ gateway }, type) => gateway.call(type, type, "release");
const send = ({ gateway }, queue, body) => gateway.must("POST", gateway.path("inbox", "inbox", `queue/${queue}`), { body });

/** Deploys release 2, and gives it work that release 1 does not know. */
export async function deploy({ cluster, fleet, visitors }) {
	await fleet.deploy(2, await visitors?.beginLongWork());
	await cluster.gateway.call("reminder", "reminder", "remind");
	await send(cluster, "coupons", "coupon");
	for (const type of ["signup", "referral"]) {
		assert.equal(await releaseOf(cluster, type), 2, `the release of ${type}`);
		await cluster.untilSeen(type, "waits");
	}
}

/** That work becomes due under release 1, whose actors wake and sleep several times. */
export async function rollBack({ cluster, services, fleet, visitors }) {
	await fleet.deploy(1, await visitors?.beginLongWork());
	await services.redis.set("campaign", "open");
	await send(cluster, "letters", "letter");
	const cycle = async (type) => {
		for (let round = 0; round < 4; round++) {
			const sleeps = cluster.seen(type, "sleeps in release 1");
			assert.equal(await releaseOf(cluster, type), 1, `the release of ${type}`);
			await cluster.untilSeen(type, "sleeps in release 1", sleeps + 1);
		}
	};
	await Promise.all([...["reminder", "inbox", "signup"].map(cycle), untilEffects(services, ["letter done"])]);
	assert.equal((await services.effects()).filter((effect) => effect.endsWith(" done")), ["letter done"], "the work that release 1 has done");
}

export async function rollForward({ cluster, fleet }) {
	await fleet.deploy(2);
	// RivetKit has no timer for a message that nobody awaits, or for a workflow that the older code has run to its end.
	for (const type of ["inbox", "signup"]) assert.equal(await releaseOf(cluster, type), 2, `the release of ${type}`);
}

/** No call has woken the actors of the schedule and of the new workflow. A plain runner drops a schedule whose action it lacks. */
export async function untilCampaignIsDone({ services, fleet }) {
	await untilEffects(services, ["coupon done", "signup done", "referral done", ...(fleet.isPlain ? [] : ["reminder done"])]);
}

/** Restarts one runner after the other, with the preload of this program. */
export async function replaceRunners({ fleet, load }, clinch) {
	fleet.clinch = clinch;
	for (const runner of [...fleet.runners]) {
		await fleet.restart(runner);
		await fleet.untilReady();
		await load.progress();
	}
}

/** Restarts one node after the other as this program. The load balancer first takes its machine out of the rotation. */
export async function replaceNodes({ cluster, fleet, load }, clinch) {
	cluster.clinch = clinch;
	for (const node of cluster.nodes) {
		node.isOutOfRotation = true;
		await load.progress();
		await node.process.end("SIGTERM");
		await cluster.restart(node);
		await fleet.untilReady();
		node.isOutOfRotation = false;
	}
}

/** Restarts all nodes as they are. nginx is not told. */
export async function rollingRestart(t) {
	const untilAnswered = await t.visitors.beginLongWork();
	const restart = { began: Date.now() };
	t.restarts.push(restart);
	await replaceNodes(t, t.cluster.clinch);
	restart.ended = Date.now();
	await Promise.all([untilAnswered(), t.naive.untilConnected()]);
	return `${t.visitors.pages.length} pages`;
}
