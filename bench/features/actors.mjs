// The twins of the Rust example actors, with the same actions. Each has the name of its twin behind `ts-`.
import { actor, queue, setup } from "rivetkit";
import { db } from "rivetkit/db";
import { workflow } from "rivetkit/workflow";

/** @typedef {(c: any, ...args: any[]) => unknown} Handler */
/** @typedef {"run" | "onWake" | "onSleep" | "onRequest" | "onWebSocket"} Hook */
/** @typedef {{ state?: object, db?: object, queues?: object, actions?: Record<string, Handler> } & { [hook in Hook]?: Handler }} Twin */

/** @type {(twin: Twin) => ReturnType<typeof actor>} */
const awake = (twin) => actor({ .../** @type {object} */ (twin), options: { sleepTimeout: 3_600_000 } }); // Else a later row would pay for their stops.

const counter = awake({
	state: { count: 0 },
	actions: {
		increment: (c, by) => (c.state.count += by),
		getCount: (c) => c.state.count,
		announce: (c, text) => void c.broadcast("announcement", text),
	},
});

const echo = awake({ actions: { echo: (_, value) => value } });

const observer = awake({
	state: { notes: [] },
	actions: {
		note: (c, ...texts) => void c.state.notes.push(...texts),
		reassign: (c, text) => void (c.state.notes = [...c.state.notes, text]),
	},
});

const kvStore = awake({
	actions: {
		put: (c, key, value) => c.kv.put(key, value),
		putBatch: (c, entries) => c.kv.batchPut(entries.map((/** @type {string[]} */ pair) => pair.map((text) => Buffer.from(text)))),
		putEach: async (c, entries) => void (await Promise.all(entries.map((/** @type {string[]} */ [key, value]) => c.kv.put(key, value)))),
		list: (c, prefix) => c.kv.list(prefix),
	},
});

const tenant = awake({
	db: db({
		async onMigrate(database) {
			await database.execute("CREATE TABLE IF NOT EXISTS invoices (id INTEGER PRIMARY KEY, city TEXT, status TEXT)");
			await database.execute("CREATE INDEX IF NOT EXISTS by_city ON invoices (city, status)");
		},
	}),
	actions: {
		add: (c, city) => c.db.execute("INSERT INTO invoices (city, status) VALUES (?, 'open')", city),
		find: (c, city) => c.db.execute("SELECT * FROM invoices WHERE city = ? ORDER BY id", city),
		count: async (c) => (await c.db.execute("SELECT count(*) AS n FROM invoices"))[0].n,
	},
});

const inventory = awake({ state: { stock: 100 }, actions: { reserve: (c, count) => (c.state.stock -= count) } });

const order = awake({
	actions: { process: (c, warehouse, count) => c.client()["ts-inventory"].getOrCreate([warehouse]).reserve(count) },
});

const reminder = awake({
	state: { fired: [] },
	actions: {
		after: (c, ms) => c.schedule.after(ms, "fire"),
		fire: (c) => void c.state.fired.push({ message: null, kind: "after" }),
		fired: (c) => c.state.fired,
	},
});

const queueWorker = awake({
	state: { seen: [] },
	queues: { tasks: queue() },
	async run(c) {
		for await (const { name, body, complete } of c.queue.iter({ names: ["tasks"], completable: true })) {
			c.state.seen.push({ name, body });
			await complete({ doubled: body.n * 2 });
		}
	},
});

const purchase = awake({
	state: { steps: [] },
	queues: { approval: queue() },
	run: workflow(async (/** @type {any} */ flow) => {
		const step = (/** @type {string} */ name) => flow.step(name, async (/** @type {any} */ c) => void c.state.steps.push(name));
		await step("reserve");
		await step("charge");
		await flow.queue.next("approval");
		await step("ship");
		await step("shipped");
	}),
	actions: { start() {}, approve: async (c) => void (await c.queue.send("approval", true)), steps: (c) => c.state.steps },
});

const lifecycle = awake({
	state: { log: [] },
	onWake: (c) => void c.state.log.push("onWake"),
	onSleep: (c) => void c.state.log.push("onSleep"),
	actions: { goToSleep: (c) => c.sleep() },
});

const rawHttp = awake({
	async onRequest(_, request) {
		const length = new URL(request.url).searchParams.get("n");
		return new Response(length ? new Uint8Array(Number(length)) : String((await request.arrayBuffer()).byteLength));
	},
});

const rawSocket = awake({
	onWebSocket(_, socket) {
		socket.addEventListener("message", (/** @type {any} */ { data }) => socket.send(`echo:${data}`));
		socket.send("{}");
	},
});

const twins = { counter, echo, observer, kvStore, tenant, inventory, order, reminder, queueWorker, purchase, lifecycle, rawHttp, rawSocket };
const use = Object.fromEntries(Object.entries(twins).map(([name, twin]) => [`ts-${name}`, twin]));
setup({ use, noWelcome: true, maxIncomingMessageSize: 1 << 20 }).start();
