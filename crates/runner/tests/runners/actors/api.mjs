// The actors of the scenarios with scoped tokens and Rivet's API. The example actors of the nodes are served beside them.
import { appendFileSync } from "node:fs";

const witness = (c, what) => appendFileSync(process.env.WITNESS, `${c.key[0]} ${what}\n`);

export function buildActors({ actor, queue }) {
	const cart = actor({
		state: { count: 0 },
		options: { sleepTimeout: 600_000 },
		createConnState: (c) => ({ subject: c.request?.headers.get("x-clinch-subject") ?? null }),
		queues: { jobs: queue(), others: queue() },
		onWake: (c) => witness(c, "wakes"),
		onSleep: (c) => witness(c, "sleeps"),
		onRequest: (c, request) => Response.json([request.url, ...request.headers]),
		actions: {
			increment: (c, by) => (c.state.count += by),
			announce: (c, text) => c.broadcast("announced", text),
			subject: (c) => c.conn.state.subject,
		},
	});
	return { cart };
}
