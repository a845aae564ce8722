// The actors that differ between the releases. Release 2 adds an action, a queue, steps of a workflow, and an actor type.
// All this work stays pending until the campaign opens, however long a deploy takes.
import { isCampaignOpen, record } from "./clients.mjs";
import { Loop, actor, queue, workflow } from "./rivetkit.mjs";
import { witness } from "./telemetry.mjs";

const isNew = process.env.SHOP_RELEASE === "2";
const POLL_MS = 2000;

const finish = (c) => record("pg", `${c.key[0]} done`);
const release = () => Number(process.env.SHOP_RELEASE);
const common = { options: { sleepTimeout: 500 }, onSleep: (c) => witness(c.key[0], `sleeps in release ${release()}`), actions: { release } };

async function remind(c) {
	if (await isCampaignOpen()) await finish(c);
	else await c.schedule.after(POLL_MS, "remind");
}

async function reward(flow) {
	await flow.loop("until the campaign", async (round) => {
		if (await round.step("look", isCampaignOpen)) return Loop.break();
		await round.step("note", async (c) => witness(c.key[0], "waits"));
		await round.sleep("pause", POLL_MS);
	});
	await flow.step("reward", finish);
}

const reminder = actor({ ...common, actions: { release, ...(isNew && { remind }) } });

const inbox = actor({
	...common,
	queues: { letters: queue(), ...(isNew && { coupons: queue() }) },
	async run(c) {
		const names = isNew && (await isCampaignOpen()) ? ["letters", "coupons"] : ["letters"];
		for await (const { body } of c.queue.iter({ names })) await record("pg", `${body} done`);
	},
});

const signup = actor({
	...common,
	run: workflow(async (flow) => {
		await flow.step("welcome", (c) => record("pg", `${c.key[0]} welcomed`));
		if (isNew) await reward(flow);
	}),
});

export default { reminder, inbox, signup, ...(isNew && { referral: actor({ ...common, run: workflow(reward) }) }) };
