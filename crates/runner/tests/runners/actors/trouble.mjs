// Three hops: `front` calls `middle`, which calls `store`. The store fails in the way that its call, or a line in the witness file, asks for.
import { readFileSync } from "node:fs";

const thrown = () => new Error("the stock cannot be read", { cause: new TypeError("the password is hunter2") });
const isTold = (c, what) => readFileSync(process.env.WITNESS, "utf8").includes(`${c.key[0]} ${what}\n`);

let inSpan = (work) => work();

/** OpenTelemetry as a program sets it up. */
async function ownTracing() {
	const [{ NodeTracerProvider }, { UndiciInstrumentation }] = await Promise.all(["sdk-trace-node", "instrumentation-undici"].map((name) => import(`@opentelemetry/${name}`)));
	const { trace } = await import("@opentelemetry/api");
	new NodeTracerProvider().register();
	inSpan = (work) => trace.getTracer("test").startActiveSpan("hop", (span) => work().finally(() => span.end()));
	new UndiciInstrumentation({ ignoreRequestHook: ({ path }) => !isTold({ key: [/rvt-key=([^&]*)/.exec(path)?.[1]] }, "is instrumented") }).enable();
}

export async function buildActors({ actor, UserError, load }) {
	if (process.env.OWN_TRACING) await ownTracing();
	const { workflow } = await load("workflow");
	const hop = (next) => actor({ actions: { take: (c, how) => inSpan(() => c.client()[next].getOrCreate(c.key).take(how)) } });
	const store = actor({
		createConnState: (c) => ({ trace: c.request?.headers.get("traceparent"), state: c.request?.headers.get("tracestate") }),
		onCreate(c) {
			if (isTold(c, "is refused")) throw new UserError("no such store");
		},
		onWake(c) {
			if (isTold(c, "breaks") && !isTold(c, "is mended")) throw thrown();
		},
		actions: {
			async take(c, how) {
				if (how === "throw") throw thrown();
				if (how === "refuse") throw new UserError("sold out", { code: "sold_out" });
				while (how === "hang" && !isTold(c, "goes on")) await new Promise((resolve) => setTimeout(resolve, 50));
				while (how === "block" && !isTold(c, "goes on"));
				return how === "state" ? c.conn.state.state : c.conn.state.trace;
			},
			ask: async (_, url) => (await fetch(url, { headers: new Headers() })).json(),
			plan: (c) => c.schedule.after(1, "spoil").then(() => {}),
			// After a change it is not tried again.
			spoil: (c) => c.kv.put("is spoilt", "yes").then(() => Promise.reject(thrown())),
			tick: (c) => c.cron.every({ name: "tick", interval: 5000, action: "nap" }).then(() => {}),
			nap: (c) => c.sleep(),
		},
	});
	const hasty = actor({ options: { actionTimeout: 2000 }, actions: { take: (c, how) => c.client().store.getOrCreate(c.key).take(how) } });
	const job = actor({ run: workflow((ctx) => ctx.step({ name: "charge", maxRetries: 0, run: () => Promise.reject(thrown()) })) });
	const sleeper = actor({ actions: { spoil: () => Promise.reject(thrown()) }, run: workflow((ctx) => ctx.sleep("cool off", 3_600_000)) });
	const refuser = actor({ actions: { spoil: () => Promise.reject(thrown()) }, run: workflow(() => Promise.reject(new UserError("sold out", { code: "sold_out" }))) });
	return { front: hop("middle"), middle: hop("store"), store, hasty, job, sleeper, refuser };
}
