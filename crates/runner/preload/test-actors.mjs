// The actors of test.mjs. A line that begins with `at ` tells the test how far an actor has come.

import { AsyncLocalStorage } from "node:async_hooks";
import { execFileSync } from "node:child_process";
import { once } from "node:events";
import { existsSync } from "node:fs";
import http from "node:http";
import net from "node:net";
import { setTimeout as delay } from "node:timers/promises";
import { inspect, types } from "node:util";
import v8 from "node:v8";
import { actor, queue, setup, UserError } from "rivetkit";
import { db } from "rivetkit/db";
import { db as drizzle } from "rivetkit/db/drizzle";
import { workflow } from "rivetkit/workflow";
import { faultActors } from "./test-fault-actors.mjs";
import { perform } from "./test-programs.mjs";
import { loadActors } from "./test-load-actors.mjs";
import { ruleActors } from "./test-rule-actors.mjs";
import { speedActors } from "./test-speed-actors.mjs";
import { workActors } from "./test-work-actors.mjs";
import { workflowActors } from "./test-workflow-actors.mjs";

const at = (c, place) => console.log(`at ${place} ${c.key[0]}`);
const outside = (c) => fetch(`${process.env.RIVET_ENDPOINT}/outside/${c.key[0]}`);
const callee = (c) => c.client().callee.getOrCreate(c.key);
const change = (c) => ++c.state.count;
/** Weak references to the gates of actors that were put to sleep. */
const watchedGates = [];

/** The test kills the first runner while its actors wait here. The next one does not wait. */
async function awaitKill(c) {
  if (!process.env.TO_BE_KILLED) return;
  at(c, "kill");
  await new Promise(() => {});
}

/** Keeps the event loop busy after the change, so that RivetKit asks for its save late. */
function changeInBusyTurn(c) {
  setImmediate(() => Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 100));
  return change(c);
}

/** Waits until the test holds the commits of an actor whose id it does not know yet. */
async function awaitHold(c) {
  at(c, `start ${c.actorId}`);
  while (!existsSync(c.key[0])) await delay(10);
}

function stream(pull) {
  return new Response(new ReadableStream({ pull }, { highWaterMark: 0 }));
}

/** A stream that has a first chunk, and goes on when the action `proceed` is called. */
function streamInTwoParts(c, finish) {
  let isFirst = true;
  return stream(async (body) => {
    if (isFirst) body.enqueue(Buffer.from("first"));
    else await new Promise((resolve) => (c.vars.proceed = resolve)).then(() => finish(body));
    isFirst = false;
  });
}

const requests = {
  head: (c) => new Response(null, { headers: { count: change(c) } }),
  chunk: (c) => streamInTwoParts(c, (body) => body.enqueue(Buffer.from(`${change(c)}`))),
  end: (c) => streamInTwoParts(c, (body) => change(c) && body.close()),
  error: (c) => streamInTwoParts(c, (body) => change(c) && body.error(new Error("broken"))),
  tokens: (c) =>
    stream(async (body) => {
      await new Promise(setImmediate);
      const count = change(c);
      body.enqueue(Buffer.from(`${count} `));
      if (count === 200) body.close();
    }),
  endless: (c) =>
    stream((body) => {
      c.vars.chunks++;
      body.enqueue(new Uint8Array(65536).fill(change(c)));
    }),
};

async function inTransaction(c, kind, body) {
  if (kind !== "manual") return c.db.transaction(body, { experimental: { includeState: kind === "with state" } });
  await c.db.execute("BEGIN");
  const result = await body(c.db);
  await c.db.execute("COMMIT");
  return result;
}

/** Runs each job in the async context of the one before it. */
function inQueue(c, job) {
  const jobs = (c.vars.jobs ??= []);
  return new Promise((resolve, reject) => {
    const run = () => job().then(resolve, reject).then(() => (jobs.shift(), jobs[0]?.()));
    if (jobs.push(run) === 1) run();
  });
}

const stopped = new Set();
/** The first run for an actor is aborted by a stop from outside. */
async function stopOnce(c) {
  if (stopped.has(c.key[0])) return change(c);
  stopped.add(c.key[0]);
  const request = { method: "POST", headers: { "content-type": "application/json" }, body: "{}" };
  fetch(`${process.env.RIVET_ENDPOINT}/actors/${c.actorId}/sleep?namespace=default`, request).catch(() => {});
  return delay(30_000, 0, { signal: c.abortSignal });
}

function changeAndSleep(c) {
  change(c);
  c.sleep();
  return delay(30_000, 0, { signal: c.abortSignal });
}

/** A connection that all actors share. */
let shared;

async function shareTransaction(c, end) {
  await c.db.execute("BEGIN");
  const job = await new Promise((resolve) => ((c.vars.give = resolve), at(c, "transaction")));
  await job();
  await delay(100);
  await c.db.execute(end);
}

const probe = actor({
  state: { count: 0 },
  createVars: () => ({ chunks: 0 }),
  options: { stateSaveInterval: 60_000 },
  onBeforeConnect(c, params) {
    if (params?.refuse) throw new UserError(`${change(c)}`);
  },
  onConnect(c, conn) {
    if (conn.params?.change) change(c);
  },
  onRequest: (c, request) => requests[request.url.split("/").pop()](c),
  onWebSocket(c, socket) {
    socket.addEventListener("message", ({ data }) => {
      change(c);
      if (data === "close") socket.close(1000);
      else socket.send("changed");
    });
    socket.send("ready");
  },
  actions: {
    read: (c) => c.state.count,
    change,
    chunks: (c) => c.vars.chunks,
    // Not at once, so that the answer of this action does not hide what the stream does.
    proceed: (c) => void setTimeout(c.vars.proceed, 50),
    fail(c) {
      throw new UserError(`${change(c)}`);
    },
    broadcast: (c) => c.broadcast("event", change(c)),
    broadcastMany(c, count) {
      for (let i = 0; i < count; i++) c.broadcast("event", i % 3 ? c.state.count : change(c), i);
    },
    broadcastAndDestroy(c) {
      c.broadcast("event", change(c));
      c.destroy();
      return change(c);
    },
    broadcastBadName(c, isHeld) {
      if (isHeld) change(c);
      c.broadcast(7);
    },
    flood(c) {
      change(c);
      for (let i = 0; i < 80; i++) c.broadcast("event", "x".repeat(1 << 20));
    },
    sendToAll: (c) => change(c) && c.conns.forEach((conn) => conn.send("event")),
    hangUp: (c) => change(c) && c.conn.disconnect("actor.done"),
    put: (c) => void c.kv.put("key", "value").catch(() => {}),
    fetchChanged: async (c) => void (change(c) && (await outside(c))),
    fetchOnly: async (c) => void (await outside(c)),
    callChanged: (c) => change(c) && callee(c).visit(),
    destroyAndCall: (c) => (c.destroy(), callee(c).visit()),
    callOnly: (c) => callee(c).visit(),
    async connectToCallee(c) {
      c.vars.callee = callee(c).connect();
      await c.vars.callee.read();
    },
    callConnected: (c) => c.vars.callee.visit().finally(() => c.vars.callee.dispose()),
    callInTransaction: (c) => c.db.transaction(async () => change(c) && callee(c).visit()),
    async callInOwnTransaction(c) {
      await c.db.execute("BEGIN");
      change(c);
      await callee(c).visit();
      await c.db.execute("COMMIT");
    },
    askEarly(c, kind) {
      const answer = callee(c).visit();
      return inTransaction(c, kind, () => answer);
    },
    readBack(c, kind) {
      change(c);
      return inTransaction(c, kind, async (sql) => {
        await sql.execute("CREATE TABLE IF NOT EXISTS items (n)");
        c.broadcast("event");
        return callee(c).readCaller();
      });
    },
    callBack: (c, kind, action) => inTransaction(c, kind, () => change(c) && callee(c).callCaller(action).catch((error) => error.code)),
    dial: async (_, port) => void (await once((shared = net.connect(port, "127.0.0.1")), "connect")),
    shareTransaction,
    async joinTransaction(c, table, isLate) {
      const sql = c.db;
      await new Promise((resolve) => c.vars.give(() => sql.execute(`CREATE TABLE ${table} (n)`).then(resolve)));
      if (isLate) await sql.execute("SELECT 1");
    },
    undoState(c) {
      const untilRead = () => new Promise((_, undo) => (change(c), (c.vars.proceed = undo), at(c, "transaction")));
      return c.db.transaction(untilRead, { experimental: { includeState: true } }).catch(() => {});
    },
    async readAndProceed(c) {
      const { count } = c.state;
      await Promise.all([outside(c), c.vars.proceed()]);
      return count;
    },
    retryInTimer(c) {
      const plain = { key: c.key };
      setTimeout(async () => {
        while (!existsSync(plain.key[0])) await delay(10);
        change(c);
        for (const ms of [0, 500, 10_000]) await delay(ms).then(() => outside(plain)).catch(() => {});
        at(plain, "end");
      });
    },
    async spawnAndDie(c) {
      execFileSync("true");
      await awaitKill(c);
    },
    stopOnce: (c) => stopOnce(c),
    async stopAndFetchLate(c, how) {
      const [key] = c.key;
      if (!process.env.TO_BE_KILLED) return "repeated";
      c[how]();
      await delay(2000);
      await outside({ key: [key] });
      await awaitKill({ key: [key] });
    },
    writeAndDestroy(c) {
      change(c);
      const buffer = Buffer.alloc(1);
      for (const letter of "abc") shared.write(buffer.fill(letter));
      shared.destroy();
    },
    async pings() {
      for (let i = 0; i < 20; i++) await Promise.all([once(shared, "data"), shared.write("."), delay(5)]);
    },
    tick: (c, isOn) => void (isOn ? (c.vars.timer = setInterval(() => change(c), 2)) : clearInterval(c.vars.timer)),
    async requestFlags(c) {
      change(c);
      const request = http.request(`${process.env.RIVET_ENDPOINT}/outside/${c.key[0]}`, { method: "POST" });
      const seen = [];
      for (const step of [() => request.write({}), () => request.write("a"), () => request.end("b")]) {
        try {
          step();
          seen.push([request.headersSent, request.writableEnded]);
        } catch (error) {
          seen.push(error.code);
        }
      }
      (await once(request, "response"))[0].resume();
      return seen;
    },
    fetchBriefly: (c) => change(c) && fetch(`${process.env.RIVET_ENDPOINT}/outside/none`, { signal: AbortSignal.timeout(50) }).catch((error) => at(c, error.name)),
    book: (c, n, fails) =>
      inQueue(c, async () => {
        await c.db.execute("BEGIN");
        at(c, "transaction");
        await c.db.execute(`CREATE TABLE t${n} (n)`);
        while (fails && c.vars.jobs.length < 2) await delay(10);
        if (!fails) await delay(7000);
        await c.db.execute(fails ? "ROLLBACK" : "COMMIT");
        if (fails) throw new UserError("sold out");
      }),
    async webhookInSecondTransaction(c, url) {
      const first = c.db.transaction(async () => change(c));
      return (await Promise.all([first, c.db.transaction(async () => (await fetch(url)).json())]))[1];
    },
    webhookAfterChange: (c, url) => c.db.transaction(async () => change(c) && (await fetch(url)).json(), { timeout: 15_000 }),
    select: async (c) => (await c.db.execute("SELECT 7 AS n"))[0].n,
    holdTransaction: (c) => c.db.transaction(() => (at(c, "transaction"), new Promise(() => {}))),
    fetchAndDie: (c) => outside(c).then(() => awaitKill(c)),
    async readBackSlowly(c, kind) {
      let answer;
      await inTransaction(c, kind, async (sql) => {
        await sql.execute("CREATE TABLE IF NOT EXISTS items (n)");
        change(c);
        answer = callee(c).readCallerAsStranger();
        await delay(10_000);
      });
      return answer;
    },
    callInTransactionAndDie: (c) => c.db.transaction(() => callee(c).visit().then(() => awaitKill(c))),
    changeInTransaction(c) {
      const slowly = async () => {
        change(c);
        at(c, "transaction");
        await delay(100);
      };
      return c.db.transaction(slowly, { experimental: { includeState: true } });
    },
    keysAndTables: async (c) => [
      await c.kv.list(""),
      await c.db.execute("SELECT name FROM sqlite_master WHERE name NOT GLOB '_rivet_*'"),
    ],
    async callAndDie(c) {
      await callee(c).visit();
      await awaitKill(c);
    },
    async die(c, hasEvent) {
      if (hasEvent) c.broadcast("event");
      await awaitKill(c);
      return "repeated";
    },
    plan: (c, action) => c.schedule.after(50, action),
    async planAndCancel(c) {
      return c.schedule.cancel(await c.schedule.after(900, "change"));
    },
    async changeAndDie(c) {
      // The answer of `plan` would save an earlier change. The test makes the file after that answer.
      while (!existsSync(c.key[0])) await delay(10);
      change(c);
      await awaitKill(c);
    },
    watchAndSleep(c) {
      // In `fetch`, the preload asks its async context for the gate.
      const { getStore } = AsyncLocalStorage.prototype;
      const stores = [];
      AsyncLocalStorage.prototype.getStore = function () {
        stores.push(getStore.call(this));
        return stores.at(-1);
      };
      void fetch("data:,");
      AsyncLocalStorage.prototype.getStore = getStore;
      watchedGates.push(new WeakRef(stores.find((store) => store?.gate).gate));
      c.sleep();
    },
    keptGates() {
      // It collects the garbage first.
      v8.queryObjects(WeakRef, { format: "count" });
      return watchedGates.filter((gate) => gate.deref()).length;
    },
    changeAndSleep(c) {
      change(c);
      c.sleep();
    },
  },
});

const hibernating = actor({
  connState: { count: 0 },
  options: { canHibernateWebSocket: true, stateSaveInterval: 60_000 },
  actions: { read: (c) => c.conn.state.count, change: (c) => ++c.conn.state.count },
});

const creating = actor({
  async createState(c) {
    await awaitHold(c);
    return { count: 1 };
  },
  actions: { read: (c) => c.state.count },
});

const waking = actor({
  state: { count: 0, hasSlept: false },
  async onWake(c) {
    if (!c.state.hasSlept) return;
    await awaitHold(c);
    change(c);
    if (c.key[0].includes("calls")) await callee(c).visit();
  },
  onSleep: (c) => at(c, "sleep"),
  actions: {
    read: (c) => c.state.count,
    sleep(c) {
      c.state.hasSlept = true;
      c.sleep();
    },
  },
});

/** Its consumer reads the state of a transaction, which then rolls back. */
const reading = actor({
  state: { count: 0 },
  db: db(),
  queues: { jobs: queue() },
  createVars: () => ({}),
  async run(c) {
    for await (const message of c.queue.iter({ completable: true })) {
      const undo = await new Promise((resolve) => ((c.vars.give = resolve), at(c, "message")));
      await Promise.all([message.complete(c.state.count), outside(c), undo()]);
      at(c, "end");
    }
  },
  actions: {
    read: (c) => c.state.count,
    undoState(c) {
      const untilRead = () => new Promise((_, undo) => (change(c), c.vars.give(undo)));
      return c.db.transaction(untilRead, { experimental: { includeState: true } }).catch(() => {});
    },
  },
});

async function untilAllowed(c) {
  while (!existsSync(c.key[0])) await delay(10);
}

/** Its work changes the state once, and then throws because the actor sleeps. */
const sleeper = (sleepTimeout) =>
  actor({
    state: { count: 0 },
    createVars: (c) => ({ countAtStart: c.state.count }),
    queues: { jobs: queue(), second: queue(), never: queue() },
    options: { sleepTimeout },
    onWake(c) {
      if (c.key[0].includes("background")) setTimeout(() => untilAllowed(c).then(() => c.queue.next({ names: ["never"] })).catch(() => {}));
    },
    async run(c) {
      const names = c.key[0].includes("two-queues") ? ["jobs", "second"] : ["jobs"];
      const [{ body }] = await Promise.all(names.map((name) => c.queue.next({ names: [name] })));
      await untilAllowed(c);
      if (body.sleeps) await changeAndSleep(c);
      change(c);
      if (body.peeks) await c.queue.waitForAvailable(["jobs"]);
      if (body.pauses) await delay(60_000, 0, { signal: c.abortSignal });
      await c.queue.next({ names: ["never"], timeout: body.timeout });
    },
    onSleep: (c) => void (c.state.count > 0 && at(c, "sleep")),
    actions: {
      read: (c) => c.state.count,
      countAtStart: (c) => c.vars.countAtStart,
      plan: (c) => c.schedule.after(0, "fire"),
      fire: (c) => untilAllowed(c).then(() => changeAndSleep(c)),
    },
  });

const mapping = actor({
  db: drizzle({ warnOnManualTransactions: false }),
  createVars: () => ({}),
  actions: {
    read: () => 0,
    shareTransaction,
    async joinTransaction(c) {
      // RivetKit caches it at its first use.
      void c.db;
      await new Promise((resolve) => c.vars.give(() => c.db.run("CREATE TABLE joined (n)").then(resolve)));
    },
  },
});

const pool = actor({
  state: { count: 0 },
  db: db(),
  queues: { jobs: queue(), other: queue() },
  async run(c) {
    const kind = c.key[0].split("-").pop();
    const take = () => c.queue.next({ names: ["jobs"] });
    const work = async ({ body }) => {
      if (kind === "polls") await c.queue.tryNext({ names: ["other"] });
      if (body === "die") await awaitKill(c);
      change(c);
    };
    const loop = async () => {
      if (kind === "iter") for await (const message of c.queue.iter()) await work(message);
      else for (;;) await work(await (kind === "helpers" ? delay(1).then(take) : take()));
    };
    while (kind === "pairs") await Promise.all([take().then(work), take().then(work)]);
    await Promise.all([loop(), loop(), loop()]);
  },
  actions: {
    read: (c) => c.state.count,
    receipts: async (c) => (await c.db.execute("SELECT key FROM _rivet_meta WHERE key GLOB 'clinch.message.*'")).length,
  },
});

const consumer = (completable) =>
  actor({
    state: { count: 0 },
    queues: { jobs: queue() },
    options: { stateSaveInterval: 60_000 },
    async run(c) {
      for await (const message of c.queue.iter({ completable })) {
        if (message.body === "stop") await stopOnce(c);
        if (message.body === "watch") await Promise.race([awaitKill(c), c.queue.waitForAvailable(["other"])]);
        if (message.body === "poll") await c.queue.tryNext({ names: ["other"] }).then(() => awaitKill(c));
        if (message.body === "undo" && !stopped.has(c.key[0])) {
          stopped.add(c.key[0]);
          await c.db.execute("BEGIN");
          await c.db.execute("CREATE TABLE undone (n)");
          await Promise.all([message.complete("done"), c.db.execute("ROLLBACK")]);
          continue;
        }
        // The answer to the sender would save the change. The test makes the file after that answer.
        while (message.body === "die" && !existsSync(c.key[0])) await delay(10);
        change(c);
        if (message.body === "die") await awaitKill(c);
        if (completable) await message.complete("done");
        if (message.body === "last") await awaitKill(c);
      }
    },
    actions: { read: (c) => c.state.count },
  });

const steps = actor({
  state: { count: 0 },
  queues: { jobs: queue() },
  options: { stateSaveInterval: 60_000 },
  run: workflow(async (flow) => {
    for (const round of [1, 2]) {
      await flow.queue.next(`job ${round}`);
      await flow.step(`first ${round}`, async (c) => changeInBusyTurn(c));
      await flow.step(`second ${round}`, async (c) => change(c) && (await awaitKill(c)));
    }
  }),
  actions: { read: (c) => c.state.count },
});

/** Changes an object that is in its state, without going through `c.state`. */
const changeKept = (c) => ++c.vars.kept.count;

const keeping = actor({
  state: {},
  createVars: () => ({}),
  options: { stateSaveInterval: 60_000 },
  onWake(c) {
    c.state.filler = c.key[0].includes("large") ? Array(5000).fill(0) : [];
    c.state.kept = c.vars.kept = { count: (c.state.kept ?? c.state.list?.[0])?.count ?? 0 };
  },
  actions: {
    read: (c) => c.state.kept.count,
    change: changeKept,
    filter(c) {
      c.state.list = [c.state.kept].filter(Boolean);
      delete c.state.kept;
    },
    keepProxy(c) {
      const { vars } = c;
      vars.reads = 0;
      const card = {
        get id() {
          if (types.isProxy(this)) vars.reads++;
          return 1;
        },
      };
      c.state.list = [...(c.state.list ?? []), card];
    },
    proxyReads: (c) => c.vars.reads,
    broadcast: (c) => c.broadcast("event", changeKept(c)),
  },
});

const keepingSteps = actor({
  state: { kept: { count: 0 } },
  createVars: () => ({}),
  queues: { jobs: queue() },
  options: { stateSaveInterval: 60_000 },
  run: workflow(async (flow) => {
    await flow.queue.next("job");
    await flow.step("keep", async (c) => void (c.state.kept = c.vars.kept = { count: 0 }));
    await flow.step("change", async (c) => changeKept(c));
    await flow.step("die", awaitKill);
  }),
  actions: { read: (c) => c.state.kept.count },
});

const items = db({
  onMigrate: (sql) => sql.execute("CREATE TABLE IF NOT EXISTS items (n UNIQUE, note)"),
  warnOnManualTransactions: false,
});

/** Runs statements. At `PAUSE` it waits for the action `proceed`. */
async function runSql(c, statements) {
  for (const statement of statements) {
    at(c, statement);
    if (statement === "PAUSE") await new Promise((resolve) => (c.vars.proceed = resolve));
    else await c.db.execute(statement);
  }
}

const table = actor({
  db: items,
  createVars: () => ({}),
  onWebSocket(c, socket) {
    socket.addEventListener("message", ({ data }) => runSql(c, data.split(";")).catch(() => at(c, "error")));
    socket.send("ready");
  },
  actions: {
    read: async (c) => (await c.db.execute("SELECT total(n) AS n FROM items"))[0].n + Number(await c.kv.get("n")),
    sql: (c, ...statements) => runSql(c, statements),
    sqlInBackground: (c, ...statements) => void runSql(c, statements),
    proceed: (c) => c.vars.proceed(),
    put: (c, n) => (at(c, "put"), c.kv.put("n", `${n}`)),
    async cancelInTransaction(c) {
      const id = await c.schedule.after(600_000, "read");
      await c.db.execute("BEGIN");
      await c.schedule.cancel(id);
      await c.saveState({ immediate: true });
      await c.db.execute("COMMIT");
      return c.schedule.list();
    },
    plan: (c) => c.schedule.after(50, "dieAndInsert"),
    async dieAndInsert(c) {
      await awaitKill(c);
      await c.db.execute("INSERT INTO items (n) VALUES (1)");
    },
  },
});

const interpreter = actor({
  state: { count: 0, items: [], inners: [], visits: 0 },
  db: items,
  createVars: () => ({}),
  // A save by RivetKit's timer would change the results of a plain runner.
  options: { stateSaveInterval: 3_600_000, noSleep: true },
  actions: {
    perform: (c, steps) => perform(c, steps, { fetch: outside, call: () => c.client().callee.getOrCreate(["of all"]).read() }),
    visit: (c) => void c.state.visits++,
    async save(c) {
      c.state.visits++;
      await c.saveState({ immediate: true });
    },
    read: async (c) => [inspect([c.state.items, c.state.inners.map(Object.entries), c.state.count], { depth: 9 }), await c.db.execute("SELECT rowid, * FROM items"), await c.kv.get("key")],
  },
});

setup({
  use: {
    ...faultActors,
    ...loadActors,
    ...speedActors,
    ...ruleActors,
    keeping,
    keepingSteps,
    ...workActors,
    ...workflowActors,
    table,
    interpreter,
    probe,
    hibernating,
    creating,
    waking,
    idling: sleeper(1500),
    sleeping: sleeper(600_000),
    mapping,
    pool,
    reading,
    steps,
    taking: consumer(false),
    completing: consumer(true),
    callee: actor({
      state: { count: 0 },
      actions: {
        read: (c) => c.state.count,
        readCaller: (c) => c.client().probe.getOrCreate(c.key).read(),
        callCaller: (c, action) => c.client().probe.getOrCreate(c.key)[action](),
        // Without the ray id of its caller.
        async readCallerAsStranger(c) {
          const query = new URLSearchParams({ "rvt-namespace": "default", "rvt-method": "get", "rvt-key": c.key[0] });
          return (await (await fetch(`${process.env.RIVET_ENDPOINT}/gateway/probe/action/read?${query}`, { method: "POST", body: '{"args":[]}' })).json()).output;
        },
        visit(c) {
          at(c, "callee");
          return change(c);
        },
      },
    }),
  },
}).start();
