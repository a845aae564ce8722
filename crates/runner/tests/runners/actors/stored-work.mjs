// The actors of the fixture with unfinished work. While it is written, their keys say how far their work gets.
import { appendFileSync, readFileSync } from "node:fs";
import { digest } from "./patches.mjs";

const isWriting = Boolean(process.env.IS_WRITING);
const witness = (c, what) => appendFileSync(process.env.WITNESS, `${c.key[0]} ${what}\n`);
const hang = (c) => new Promise(() => witness(c, "hangs"));

function isFirstAttempt(c) {
	const isFirst = !readFileSync(process.env.WITNESS, "utf8").includes(`${c.key[0]} begins\n`);
	witness(c, "begins");
	return isFirst;
}

async function work(c, body, fire) {
	// A later firing must not pass for the stored one.
	if (fire && fire.scheduledAt !== c.state.due) return;
	if (isWriting && c.key[0].startsWith("retried") && isFirstAttempt(c)) throw new Error("not yet");
	if (isWriting && !c.key[0].startsWith("failed")) await hang(c);
	witness(c, `gets ${digest(body)}`);
	// After a change it is listed at once, with the number of its attempt.
	await c.kv.put("attempt", "made");
	throw new Error("out of stock");
}

export async function buildActors({ actor, queue, load }) {
	const { workflow } = await load("workflow");
	const clerk = actor({
		state: { due: 0 },
		queues: { jobs: queue() },
		createConnState: (_, params) => ({ seat: params && 7 }),
		onDisconnect(c, { params, state }) {
			if (params) witness(c, `loses ${params.user} in seat ${state.seat}`);
		},
		async run(c) {
			for await (const { body } of c.queue.iter()) await work(c, body);
		},
		actions: {
			work,
			message: async (c, body) => void (await c.queue.send("jobs", body)),
			schedule: async (c, body) => void (await c.schedule.at((c.state.due = Date.now()), "work", body)),
			async firing(c, body) {
				await c.cron.every({ name: "job", interval: 15_000, action: "work", args: [body] });
				c.state.due = (await c.cron.get("job")).nextRunAt;
			},
		},
	});
	async function fill(step) {
		if (isWriting && !isFirstAttempt(step)) await hang(step);
		try {
			step.state.text = isWriting ? "x".repeat(17 << 20) : "";
		} catch (error) {
			witness(step, `hears ${error.message.split(",")[0]}`);
		}
	}
	return { clerk, hoarder: actor({ state: { text: "" }, run: workflow((flow) => flow.step("fill", fill)) }) };
}
