// The actor of the scenarios `callers`. The Rust example `with_typescript` sends to it.
import { appendFileSync, readFileSync } from "node:fs";
import { setTimeout as delay } from "node:timers/promises";

const say = (c, what) => appendFileSync(process.env.WITNESS, `${c.key[0]} ${what}\n`);
const isTold = (c, what) => readFileSync(process.env.WITNESS, "utf8").includes(`${c.key[0]} ${what}\n`);

export async function buildActors({ actor, queue, load, UserError }) {
	const { db } = await load("db");
	const refusal = (c) => new UserError(`actor ${c.actorId} has not started the call`, { code: "actor_overloaded" });
	const counter = actor({
		state: { count: 0 },
		db: db(),
		queues: { jobs: queue() },
		onWake(c) {
			if (isTold(c, "is broken")) throw new UserError("broken");
		},
		onSleep: (c) => say(c, "sleeps"),
		onDestroy: (c) => say(c, "destroyed"),
		onBeforeActionResponse(c, name, _args, output) {
			if (name === "passOnRefusalInHook") throw refusal(c);
			return output;
		},
		actions: {
			increment: (c, by) => (c.state.count += by),
			sleep: (c) => c.sleep(),
			take: async (c, name) => (await c.queue.next({ names: [name] })).body,
			sendToSelf: async (c, name, body) => void (await c.queue.send(name, body)),
			block: (c) => c.db.transaction(async () => {
				say(c, "blocks");
				while (!isTold(c, "goes on")) await delay(20);
			}),
			wait: (c) => c.db.transaction(async () => say(c, "has waited")),
			passOnRefusal(c) {
				c.state.count++;
				throw refusal(c);
			},
			passOnRefusalInHook: (c) => ++c.state.count,
		},
	});
	return { counter };
}
