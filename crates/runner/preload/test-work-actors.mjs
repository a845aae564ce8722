// The actors of test-work.mjs. A job says what each attempt does, and how many attempts throw.

import { AsyncResource } from "node:async_hooks";
import { once } from "node:events";
import fs from "node:fs";
import http from "node:http";
import net from "node:net";
import { setTimeout as delay } from "node:timers/promises";
import { actor, queue, UserError } from "rivetkit";
import { db } from "rivetkit/db";
import * as undici from "undici";

const { RIVET_ENDPOINT, TO_BE_KILLED } = process.env;
/** By key, what has happened in this process. It is no change of an actor. */
const logs = new Map();
const logOf = (c) => logs.get(c.key[0]) ?? logs.set(c.key[0], []).get(c.key[0]);
const post = (path) => once(http.request(RIVET_ENDPOINT + path, { method: "POST" }).end(), "response").then(([response]) => once(response.resume(), "end"));
/** It answers later than a first retry is due. */
const slow = http.createServer((_, response) => void delay(3000).then(() => response.end())).listen(0, "127.0.0.1").unref();
const slowUrl = await once(slow, "listening").then(() => `http://127.0.0.1:${slow.address().port}`);

/** Runs code as a web route does, in the async context of no actor. */
const outside = AsyncResource.bind((work) => work());

const effects = {
  nothing() {},
  reads: (c) => Promise.all([c.state.count, c.kv.get("a"), c.db.execute("SELECT 1"), fetch(`${RIVET_ENDPOINT}/outside/read`)]),
  "refused fetch": () => fetch(`${RIVET_ENDPOINT}/missing`, { method: "POST" }),
  async "exported traces"() {
    const [{ OTLPTraceExporter }, { NodeTracerProvider, BatchSpanProcessor }] = await Promise.all(["exporter-trace-otlp-http", "sdk-trace-node"].map((name) => import(`@opentelemetry/${name}`)));
    const provider = new NodeTracerProvider({ spanProcessors: [new BatchSpanProcessor(new OTLPTraceExporter({ url: `${RIVET_ENDPOINT}/outside/spans` }))] });
    provider.getTracer("jobs").startSpan("job").end();
    await provider.forceFlush();
  },
  async "a report to Sentry"() {
    const { NodeClient, makeNodeTransport } = await import("@sentry/node");
    const reporter = new NodeClient({ dsn: `${RIVET_ENDPOINT.replace("//", "//key@")}/outside/1`, transport: makeNodeTransport, integrations: [], stackParser: () => [] });
    reporter.captureMessage("job");
    await reporter.flush();
  },
  "a request to a path like that of an export": () => post("/outside/v1/logs"),
  "a branch that reads until after the first delay": (c) => void fetch(slowUrl).then(() => c.state.count++),
  "a branch whose request is open at the retry": () => void delay(1000).then(() => fetch(slowUrl, { method: "POST" })),
  "refused fetch of a Request with a body": () => fetch(new Request(`${RIVET_ENDPOINT}/missing`, { method: "POST", body: "text" })),
  async "a fetch of other code on its connection"() {
    const init = { method: "POST", dispatcher: new undici.Agent({ connections: 1 }) };
    await Promise.all([fetch(`${RIVET_ENDPOINT}/missing`, init), outside(() => fetch(`${RIVET_ENDPOINT}/outside/post`, init))]);
  },
  "refused request of undici": () => undici.request(`${RIVET_ENDPOINT}/missing`, { method: "POST" }),
  "refused request": () => post("/missing"),
  "a wait beside the change of another call": () => delay(700),
  state: (c) => c.state.count++,
  "kept reference": (c) => c.vars.kept.count++,
  "a branch that outlives the error": (c) => void delay(300).then(() => c.state.count++),
  "a branch that outlives the retry"(c) {
    void (async () => {
      while (logOf(c).length < 2) await delay(50);
      c.state.count++;
    })();
  },
  "a transaction that outlives the error": (c) => void c.db.transaction((tx) => delay(300).then(() => tx.execute("INSERT INTO items VALUES (1)"))),
  async "a message on a busy runner"(c) {
    await c.queue.send("jobs", { name: "b" });
    const end = Date.now() + 3000;
    const block = () => {
      Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 150);
      if (Date.now() < end) setImmediate(block);
    };
    block();
  },
  overfill: (c) => (c.state.text = "x".repeat(16 << 20)),
  spoil(c) {
    const plain = {};
    c.state.plain = plain;
    plain.cannotBeEncoded = () => {};
  },
  flood(c) {
    const text = "x".repeat(1 << 20);
    c.state.count++;
    for (let count = 0; count < 65; count++) c.broadcast("text", text);
  },
  async "change after the stop"(c) {
    if (logOf(c).length === 1) await once(c.abortSignal, "abort");
    c.state.count++;
  },
  kv: (c) => c.kv.put("a", "b"),
  sql: (c) => c.db.execute("INSERT INTO items VALUES (1)"),
  transaction: (c) => c.db.transaction((tx) => tx.execute("INSERT INTO items VALUES (1)")),
  schedule: (c) => c.schedule.after(600_000, "read"),
  message: (c) => c.queue.send("others", 1),
  call: (c) => c.client().callee.getOrCreate(c.key).read(),
  fetch: () => fetch(`${RIVET_ENDPOINT}/outside/post`, { method: "POST" }),
  "unanswered fetch": () => void fetch(`${RIVET_ENDPOINT}/outside/post`, { method: "POST" }),
  request: () => post("/outside/post"),
  "request of undici": () => undici.request(`${RIVET_ENDPOINT}/outside/post`, { method: "POST" }),
  "fetch of undici": () => undici.fetch(`${RIVET_ENDPOINT}/outside/post`, { method: "POST" }),
  socket: () => once(net.connect(new URL(RIVET_ENDPOINT).port, "127.0.0.1").end("GET /outside/socket HTTP/1.0\r\n\r\n").resume(), "close"),
  successor: (c, job) => c.schedule.after(100, "work", job),
  "successor beyond the limit": (c, job) => Promise.all([0, 1, 2].map(() => c.schedule.after(600_000, "work", job))),
  refusal() {
    throw new UserError("no");
  },
  overload() {
    // As a call of an actor in another process throws it.
    throw new UserError("it has not run", { code: "actor_overloaded" });
  },
  async kill(c) {
    console.log(`at kill ${c.key[0]}`);
    if (TO_BE_KILLED) await delay(600_000);
  },
};

async function work(c, job, fire) {
  const { name = "job", effect = "nothing", failures = 0 } = job;
  const log = logOf(c);
  log.push({ name, at: Date.now(), fire: fire && `${fire.kind} ${fire.id} ${fire.scheduledAt}`, due: fire && `${fire.scheduledAt}` });
  const count = log.filter((one) => one.name === name).length;
  if (count > 1) console.log(`at retry ${c.key[0]}`);
  const fails = count <= failures;
  if (fails || ["kill", "overfill", "spoil", "flood", "change after the stop"].includes(effect)) await effects[effect](c, job);
  if (fails) throw new Error(`${name} has failed`);
}

const worker = (more) => actor({
  state: { count: 0 },
  createVars: () => ({}),
  db: db({ onMigrate: (sql) => sql.execute("CREATE TABLE IF NOT EXISTS items (n)") }),
  queues: { jobs: queue(), others: queue() },
  actions: {
    work,
    read: (c) => c.state.count,
    add: (c) => void c.state.count++,
    keep: (c) => void (c.state.kept = c.vars.kept = { count: 0 }),
    log: (c) => JSON.stringify(logOf(c)),
    plan: (c, job, bytes = 0) => c.schedule.after(0, "work", { ...job, padding: "x".repeat(bytes) }),
    repeat: (c, interval, job) => c.cron.every({ name: "tick", interval, action: "work", args: [job] }),
    stop: (c) => c.cron.delete("tick"),
    untilNext: async (c) => (await c.cron.get("tick")).nextRunAt - logOf(c)[0].due,
    sql: (c, text) => c.db.execute(text),
    nap: (c) => c.sleep(),
    flood: (c) => effects.flood(c),
    /** Stores a job as if so many of its attempts had failed. The next start runs it. */
    async inherit(c, isMessage, job, count) {
      const id = isMessage ? (await c.queue.send("jobs", job)).id : await c.schedule.after(600_000, "work", job);
      await c.db.execute("INSERT INTO _rivet_meta VALUES (?, CAST(? AS BLOB))", `clinch.tries.clinch.${isMessage ? "message" : "schedule"}.${id}`, JSON.stringify({ count }));
      await c.db.execute("UPDATE _rivet_schedule_events SET trigger_at = ?", Date.now());
      c.state.hasInherited = true;
      c.sleep();
    },
    leftovers: async (c) => (await c.db.execute("SELECT key FROM _rivet_meta WHERE key GLOB 'clinch.*' AND key NOT IN ('clinch.call', 'clinch.secret')")).map(({ key }) => key),
  },
  ...more,
});

async function loop(c, name, completable) {
  for await (const message of c.queue.iter({ names: [name], completable })) {
    await work(c, message.body);
    if (completable) await message.complete();
  }
}

export const workActors = {
  planner: worker(),
  fullPlanner: worker({ options: { maxSchedules: 1 } }),
  looping: worker({ run: (c) => loop(c, "jobs", false) }),
  careful: worker({ run: (c) => loop(c, "jobs", true), options: { maxQueueSize: 2 } }),
  heir: worker({ run: (c) => c.state.hasInherited && loop(c, "jobs", false) }),
  twoLoops: worker({ run: (c) => Promise.all([loop(c, "jobs", false), loop(c, "others", false)]) }),
  batching: worker({
    async run(c) {
      await c.queue.next({ names: ["others"] });
      for (const { body } of await c.queue.nextBatch({ names: ["jobs"], count: 2 })) await work(c, body);
    },
  }),
  stumbling: worker({ run: (c) => work(c, { name: "run", effect: c.key[0].endsWith("UserError") ? "refusal" : "state", failures: 1 }) }),
  lobby: actor({
    options: { onConnectTimeout: 500, createConnStateTimeout: 500 },
    state: { users: 0 },
    createConnState: (_, params) => delay(params?.loginMs ?? 0, {}),
    onConnect: (c, conn) => void (conn.params && c.state.users++),
    onDisconnect: (c, conn) => void (conn.params && c.state.users--),
    actions: {
      read: (c) => c.state.users,
      async linger(c) {
        while (!fs.existsSync(c.key[0])) await delay(20);
      },
    },
  }),
  doorman: actor({
    options: { onBeforeConnectTimeout: 60_000 },
    state: { starts: 0 },
    onWake: (c) => void c.state.starts++,
    onSleep: () => console.log("doorman sleeps"),
    async onBeforeConnect(c, waits) {
      if (!waits) return;
      console.log("doorman knocks");
      while (!fs.existsSync(c.key[0])) await delay(20);
    },
    actions: { read: (c) => c.state.starts },
  }),
  private: worker({
    run: (c) => loop(c, "jobs", false),
    onBeforeConnect(_, params) {
      if (params !== "password") throw new UserError("who are you?");
    },
    createConnState: (_, params) => ({ length: params.length }),
    onConnect: (_, conn) => void conn.state.length.toString(),
  }),
};
