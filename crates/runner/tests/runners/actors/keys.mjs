// The actors of the scenarios with idempotency keys.
import { appendFileSync, readFileSync } from "node:fs";
import { setTimeout as delay } from "node:timers/promises";

/** Tells the test that a call runs, and waits until it may go on. */
async function pause(c) {
	appendFileSync(process.env.WITNESS, `${c.key[0]} waits\n`);
	while (!readFileSync(process.env.WITNESS, "utf8").includes(`${c.key[0]} goes on\n`)) await delay(10);
}

export function buildActors({ actor, queue, UserError }) {
	const counter = actor({
		state: { count: 0 },
		queues: { additions: queue() },
		async run(c) {
			for await (const message of c.queue.iter()) c.state.count += message.body;
		},
		actions: {
			increment: (c, by) => (c.state.count += by),
			async waitAndAdd(c) {
				await pause(c);
				return ++c.state.count;
			},
			async addAndWait(c) {
				c.state.count++;
				await c.saveState({ immediate: true });
				await pause(c);
			},
			addAndFail(c) {
				throw new UserError(`failed at ${++c.state.count}`, { code: "late" });
			},
			close(c) {
				c.destroy();
				return c.state.count;
			},
		},
	});
	return { counter };
}
