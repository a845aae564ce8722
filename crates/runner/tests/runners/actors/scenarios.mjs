// The actors of the scenarios. They write what happens to them into the file WITNESS, so that a test can see it without a call,
// which would wake them.
import { createHash, randomUUID } from "node:crypto";
import { once } from "node:events";
import { appendFileSync, readFileSync } from "node:fs";
import { setTimeout as delay } from "node:timers/promises";

const ROW_BYTES = 64 << 10;

const witness = (c, what) => appendFileSync(process.env.WITNESS, `${c.key[0]} ${what}\n`);
const seen = (c, what) => readFileSync(process.env.WITNESS, "utf8").split(`${c.key[0]} ${what}\n`).length - 1;

export async function buildActors({ actor, queue, UserError, load }) {
	const [{ db }, { workflow }] = await Promise.all([load("db"), load("workflow")]);

	// It has the name of an example actor.
	const counter = actor({
		state: { count: 0 },
		onDestroy: (c) => witness(c, "destroyed"),
		actions: {
			crash: (c) => {
				witness(c, "crashes");
				process.kill(process.pid, "SIGKILL");
			},
			increment: (c, by) => {
				c.state.count += by;
				c.broadcast("newCount", c.state.count);
				return c.state.count;
			},
		},
	});

	// A counter that remembers which call made each increment.
	const enter = (c, id) => {
		c.state.entries += `${id} `;
		return { position: ++c.state.count, pid: process.pid, start: c.vars.start };
	};
	const ledger = actor({
		state: { count: 0, entries: "" },
		createVars: () => ({ start: randomUUID() }),
		actions: {
			add: enter,
			// On the runner with this pid, the call waits until the process has been frozen and goes on.
			addAfterFreeze: async (c, id, pid) => {
				if (pid !== process.pid) return enter(c, id);
				const thawed = once(process, "SIGCONT");
				witness(c, "waits");
				await thawed;
				try {
					const answer = enter(c, `${id}-of-the-frozen-runner`);
					await c.saveState({ immediate: true });
					return answer;
				} finally {
					witness(c, "went on");
				}
			},
			read: (c) => ({ count: c.state.count, entries: c.state.entries }),
		},
	});

	const alarm = actor({
		state: { rings: 0 },
		// With frequent saves of RivetKit, schedules become due during them.
		options: { sleepTimeout: 200, stateSaveInterval: 5 },
		onWake: (c) => witness(c, "wakes"),
		onSleep: (c) => witness(c, "sleeps"),
		actions: {
			set: async (c, ms) => void (await c.schedule.after(ms, "ring")),
			ring: (c) => {
				c.state.rings += 1;
				witness(c, "rings");
			},
			rings: (c) => c.state.rings,
		},
	});

	const hibernator = actor({
		state: { count: 0 },
		connState: { calls: 0 },
		createVars: () => ({ start: randomUUID() }),
		options: { canHibernateWebSocket: true },
		onWake: (c) => witness(c, "wakes"),
		onSleep: (c) => witness(c, "sleeps"),
		onWebSocket: (c, socket) => {
			socket.addEventListener("message", ({ data }) => {
				socket.send(JSON.stringify({ data, count: ++c.state.count, start: c.vars.start, pid: process.pid }));
			});
		},
		actions: {
			call: (c) => ({ calls: ++c.conn.state.calls, connection: c.conn.id, start: c.vars.start, pid: process.pid }),
			// An open WebSocket keeps an idle actor awake.
			rest: (c) => c.sleep(),
			announce: (c, text) => c.broadcast("announcement", text),
		},
	});

	// Each round replaces all rows in one transaction, with a letter of its own.
	const BODY = `printf('%.*c', ${ROW_BYTES}, char(65 + round % 26))`;
	const table = actor({
		db: db({ onMigrate: (sql) => sql.execute("CREATE TABLE IF NOT EXISTS rows (id INTEGER PRIMARY KEY, round INTEGER, body TEXT)") }),
		actions: {
			fill: (c, round, bytes) =>
				c.db.transaction(async (sql) => {
					await sql.execute("DELETE FROM rows");
					await sql.execute(
						`WITH RECURSIVE made(id, round) AS (SELECT 1, CAST(? AS INTEGER) UNION ALL SELECT id + 1, round FROM made WHERE id < ?)
						 INSERT INTO rows SELECT id, round, ${BODY} FROM made`,
						round,
						bytes / ROW_BYTES,
					);
					witness(c, `commits ${round}`);
					return round;
				}),
			check: async (c) => ({
				integrity: await c.db.execute("PRAGMA integrity_check"),
				rounds: await c.db.execute(`SELECT round, sum(length(body)) AS bytes, sum(body != ${BODY}) AS wrong FROM rows GROUP BY round`),
			}),
		},
	});

	const journey = actor({
		state: { steps: [] },
		run: workflow(async (context) => {
			for (const name of ["first", "second", "third"]) {
				await context.step({
					name,
					timeout: 600_000,
					run: async (c) => {
						witness(c, `${name} step`);
						// The first attempt lasts until its runner is killed.
						if (name === "second" && seen(c, "second step") === 1) await new Promise(() => {});
						c.state.steps.push(name);
					},
				});
			}
		}),
		actions: { steps: (c) => c.state.steps },
	});

	const streams = actor({
		createVars: () => ({ listeners: [] }),
		onRequest: async (c, request) => {
			const { pathname, searchParams } = new URL(request.url);
			if (pathname === "/events") {
				const start = (listener) => {
					c.vars.listeners.push(listener);
					listener.enqueue(Buffer.from("data: hello\n\n"));
				};
				return new Response(new ReadableStream({ start }), { headers: { "content-type": "text/event-stream" } });
			}
			if (pathname === "/cookies") return new Response(searchParams.get("body"), { headers: searchParams.getAll("set").map((cookie) => ["set-cookie", cookie]) });
			if (pathname === "/download") {
				const pieces = Array.from({ length: Number(searchParams.get("pieces")) }, (_, index) => Buffer.alloc(100_000, index));
				return new Response(ReadableStream.from(pieces));
			}
			const hash = createHash("sha256");
			for await (const piece of request.body) hash.update(piece);
			return new Response(hash.digest("hex"));
		},
		actions: {
			send: (c, text) => c.vars.listeners.forEach((listener) => listener.enqueue(Buffer.from(`data: ${text}\n\n`))),
			end: (c) => c.vars.listeners.splice(0).forEach((listener) => listener.close()),
		},
	});

	const fragile = actor({
		state: { count: 0 },
		options: { sleepTimeout: 200 },
		onWake: (c) => {
			if (seen(c, "is broken") > seen(c, "is mended")) throw new UserError("the licence file is missing");
			if (seen(c, "has a bug") > 0) throw new Error("a text for the log only");
			witness(c, "wakes");
		},
		onSleep: (c) => witness(c, "sleeps"),
		actions: { increment: (c, by) => (c.state.count += by) },
	});

	// It keeps each note in its state and in a table. Once it ticks, only a schedule keeps that going.
	const note = async (c, text) => {
		c.state.notes.push(text);
		await c.db.execute("INSERT INTO notes VALUES (?)", text);
	};
	const diary = (options) =>
		actor({
			state: { notes: [] },
			db: db({ onMigrate: (sql) => sql.execute("CREATE TABLE IF NOT EXISTS notes (text TEXT)") }),
			options,
			actions: {
				note,
				noteAfterFreeze: async (c, text) => {
					const thawed = once(process, "SIGCONT");
					witness(c, "waits");
					await thawed;
					await note(c, text).finally(() => witness(c, "went on"));
				},
				tick: async (c) => {
					await c.schedule.after(1000, "tick");
					witness(c, `ticks at ${process.pid}`);
				},
				read: async (c) => ({ state: c.state.notes, sql: (await c.db.execute("SELECT text FROM notes")).map(({ text }) => text) }),
			},
		});

	// Each job takes a moment, so that some are running when the actor must stop.
	const work = async (c, id) => {
		await delay(40);
		c.state.done.push({ id, pid: process.pid });
	};
	const worker = actor({
		state: { done: [] },
		queues: { jobs: queue() },
		async run(c) {
			for await (const message of c.queue.iter()) await work(c, message.body);
		},
		actions: {
			work,
			later: async (c, id, ms) => void (await c.schedule.after(ms, "work", id)),
			done: (c) => c.state.done,
		},
	});

	const trader = actor({
		state: { coins: 0 },
		actions: {
			add: (c, coins) => (c.state.coins += coins),
			async pay(c, to, ms) {
				c.state.coins--;
				await delay(ms);
				await c.client().trader.getOrCreate([to]).add(1);
				return process.pid;
			},
		},
	});

	const diaries = { awakeDiary: diary({ noSleep: true }), sleepyDiary: diary({ sleepTimeout: 100 }) };
	return { counter, ledger, alarm, hibernator, table, journey, streams, fragile, worker, trader, ...diaries };
}
