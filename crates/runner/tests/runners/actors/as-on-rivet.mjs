// The actors of the scenarios `as-on-rivet` and `replacing`.
import { appendFileSync } from "node:fs";
import { setTimeout as delay } from "node:timers/promises";

export const settings = { maxIncomingMessageSize: 64 << 20 };

const say = (c, what) => appendFileSync(process.env.WITNESS, `${c.key[0]} ${what}\n`);

export function buildActors({ actor, queue, UserError }) {
	const thing = actor({
		state: {},
		queues: { jobs: queue() },
		options: { maxQueueSize: 1, noSleep: true },
		onRequest: (c) => Response.json(c.key),
		onWebSocket: (_, socket) => socket.addEventListener("message", ({ data }) => socket.send(data)),
		actions: {
			key: (c) => c.key,
			measure: (_, text) => text.length,
			take: async (c) => (await c.queue.next()).body,
			collect: (c) => void (c.state = { stock: new Map([[7, "left"]]), tags: new Set(["red"]), none: {} }),
			count: (c) => void (c.state = { big: 2n ** 70n }),
			work: (c, ms) => (say(c, "works"), delay(ms, "done")),
			block: () => Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0),
		},
	});
	const table = actor({
		createState(_, seats) {
			if (seats < 2) throw new UserError("too few seats");
			return { seats };
		},
		onWake(c) {
			if (c.state.seats === 13) throw new UserError("closed");
		},
		actions: { seats: (c) => c.state.seats },
	});
	const sleeper = actor({
		createVars: () => ({}),
		onSleep: (c) => (say(c, "sleeps"), new Promise((resolve) => (c.vars.finish = resolve))),
		onRequest: (c) => (setTimeout(() => c.vars.finish?.(), 500), new Response(c.vars.finish ? "stopping" : "running")),
		actions: { sleep: (c) => c.sleep() },
	});
	return { thing, table, sleeper };
}
