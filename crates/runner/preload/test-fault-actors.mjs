// The actors of test-faults.mjs.

import { existsSync } from "node:fs";
import { setTimeout as delay } from "node:timers/promises";
import { actor, queue } from "rivetkit";
import { db } from "rivetkit/db";
import { migrations } from "rivetkit/unstable/migrations";
import { Loop, workflow } from "rivetkit/workflow";

async function fail(ms, text) {
  await delay(ms);
  throw new Error(text);
}

/** Counts the firings of its schedules, beside the steps of its `run`. */
const ticking = (more) => actor({
  state: { ticks: 0, steps: 0 },
  createVars: () => ({ isDone: false }),
  queues: { jobs: queue() },
  db: db(),
  actions: {
    read: (c) => c.state,
    end: (c) => void (c.vars.isDone = true),
    nap: (c) => c.sleep(),
    tick: (c, left) => c.schedule.after(20, "count", left),
    async count(c, left) {
      c.state.ticks++;
      if (left > 1) await c.schedule.after(20, "count", left - 1);
    },
    async timeOut(c) {
      for (const ms of [500, 1000, 1500]) await c.schedule.after(ms, "count", 1);
      await c.db.transaction(() => delay(3000), { timeout: 2000 });
    },
  },
  ...more,
});

/** Counts its users, and notes who has left. Its key says how. */
const room = (options) => actor({
  options,
  state: { online: 0, left: [] },
  connState: { seat: "" },
  onConnect(c, conn) {
    if (conn.params?.user === "refused") throw new Error("not this one");
    if (conn.params?.user) [conn.state.seat] = [`${conn.params.user}'s`, c.state.online++];
  },
  async onDisconnect(c, conn) {
    if (!conn.params?.user) return;
    if (c.key[0].includes("slow")) await delay(1500);
    c.state.online--;
    c.state.left.push(conn.state.seat);
    if (c.key[0].includes("destroy")) c.destroy();
  },
  onWebSocket: (_, socket) => socket.send("hello"),
  actions: {
    read: (c) => ({ online: c.state.online, left: c.state.left.toSorted().join(" ") }),
    hang: (c) => (console.log(`at hang ${c.key[0]}`), new Promise(() => {})),
    sleep: (c) => c.sleep(),
  },
});

const count = "UPDATE guests SET n = n + 1";
/** How the `onConnect` of a reception counts a guest. */
const entries = {
  state: (c) => c.state.guests++,
  sql: (c) => c.db.execute(count),
  transaction: (c) => c.db.transaction((tx) => tx.execute(count)),
  begin: (c) => c.db.execute(`BEGIN; ${count}; COMMIT`),
};

async function payNobody(c) {
  c.state.count++;
  await c.client().paying.getForId("0".repeat(31) + "1").read();
}

/** The event begins a save before the work has ended. */
async function tally(c) {
  console.log(`at tally ${c.key[0]}`);
  while (!existsSync(c.key[0])) await delay(20);
  c.state.count++;
  if (c.key[0].endsWith("event")) c.broadcast("event");
}

/** The keys whose step has had its slow attempt. */
const overdue = new Set();

const stoppedFlow = (options) => ticking({
  options,
  run: workflow(async (flow) => {
    const { body: key } = await flow.queue.next("job");
    await flow.step("add", async (c) => ((c ?? flow).state.steps++, console.log(`at step ${key}`), void (await delay(1500))));
    await flow.step("end", async (c) => void (c ?? flow).state.ticks++);
  }),
});

export const faultActors = {
  paying: actor({
    state: { count: 0 },
    options: { sleepGracePeriod: 500 },
    onRequest: payNobody,
    actions: {
      payNobody,
      async outlastStop(c) {
        if (c.state.count++ > 0) return;
        await c.saveState({ immediate: true });
        c.sleep();
        await new Promise(() => {});
      },
      read: (c) => c.state.count,
    },
  }),
  forwarding: actor({
    state: { count: 0 },
    onRequest(c, request) {
      c.state.count++;
      const { status, chunks, headers, isEndless } = JSON.parse(decodeURIComponent(request.headers.get("x-answer")));
      if (!chunks) return c.client().forwarding.getForId("0".repeat(31) + "1").fetch("/");
      const start = (stream) => {
        for (const chunk of chunks) stream.enqueue(Buffer.from(chunk, "latin1"));
        if (!isEndless) stream.close();
      };
      return new Response(new ReadableStream({ start }), { status, headers });
    },
    actions: { read: (c) => c.state.count },
  }),
  tallying: actor({
    state: { count: 0 },
    queues: { jobs: queue() },
    onWebSocket: (_, socket) => socket.send("hello"),
    onDisconnect: (c, conn) => conn.params?.user && tally(c),
    async run(c) {
      while (await c.queue.next()) await tally(c);
    },
    actions: { tally, plan: (c) => c.schedule.after(0, "tally"), read: (c) => c.state.count },
  }),
  presence: actor({
    state: { count: 0 },
    onWebSocket: (_, socket) => socket.send("hello"),
    onConnect: (c, conn) => void (conn.params?.user && c.state.count++),
    onDisconnect: (c, conn) => void (conn.params?.user && c.state.count--),
    actions: { read: (c) => c.state.count },
  }),
  reception: actor({
    state: { guests: 0, left: 0 },
    db: db({ onMigrate: (sql) => sql.execute("CREATE TABLE IF NOT EXISTS guests AS SELECT 0 AS n") }),
    options: { onConnectTimeout: 600_000 },
    async onConnect(c, conn) {
      if (!conn.params?.entry) return;
      await entries[conn.params.entry](c);
      await c.saveState({ immediate: true });
      console.log(`at hang ${c.key[0]}`);
      await new Promise(() => {});
    },
    onDisconnect: (c, conn) => void (conn.params?.entry && c.state.left++),
    actions: { read: async (c) => ({ entered: c.state.guests + (await c.db.execute("SELECT n FROM guests"))[0].n, left: c.state.left }) },
  }),
  migrated: actor({
    db: db({ onMigrate: migrations({ tableName: "versions", migrations: [{ version: 1, sql: "CREATE TABLE items (n)" }] }) }),
    actions: { read: () => 0, advance: (c) => c.db.execute("UPDATE versions SET schema_version = 2").then(() => c.sleep()) },
  }),
  hoardingFlow: actor({
    state: { text: "", outcome: "" },
    queues: { jobs: queue() },
    actions: { read: (c) => c.state.outcome },
    run: workflow(async (flow) => {
      const { body: waitMs } = await flow.queue.next("job");
      const fill = async (c) => {
        (c ?? flow).state.text = "x".repeat(16 << 20);
        await delay(waitMs);
        return "filled";
      };
      const { failure } = await flow.tryStep({ name: "fill", maxRetries: 1, run: fill });
      await flow.step("note", async (c) => void ((c ?? flow).state.outcome = `${failure?.attempts}, ${(c ?? flow).state.text.length}: ${failure?.error.message}`));
    }),
  }),
  floodedFlow: actor({
    state: { count: 0 },
    queues: { jobs: queue() },
    actions: {
      read: (c) => c.state.count,
      flood(c) {
        c.state.count++;
        for (let count = 0; count < 65; count++) c.broadcast("text", "x".repeat(1 << 20));
      },
    },
    run: workflow(async (flow) => {
      const { body: key } = await flow.queue.next("job");
      await flow.step("wait", async () => (console.log(`at step ${key}`), void (await delay(1500))));
      await flow.step("end", async () => console.log(`at end ${key}`));
    }),
  }),
  busyFlow: ticking({
    run: workflow((flow) => flow.loop("steps", async (lap) => {
      const isDone = await lap.step("add", async (c) => ((c ?? lap).state.steps++, (c ?? lap).vars.isDone));
      return isDone ? Loop.break(true) : Loop.continue(undefined);
    })),
  }),
  busyBooks: ticking({
    async run(c) {
      while (!c.aborted && !c.vars.isDone) {
        await c.db.transaction(async () => void c.state.steps++, { experimental: { includeState: true } });
        c.state.steps++;
        await c.saveState({ immediate: true });
      }
    },
  }),
  branchingFlow: ticking({
    run: workflow(async (flow) => {
      const branch = (work) => ({ run: (scope) => scope.step("work", (c) => work(c ?? scope)) });
      for (const kind of ["managed", "manual"]) {
        await flow.join(kind, {
          slow: branch((c) => (kind === "managed" ? c.db.transaction(() => delay(600)) : c.db.execute("BEGIN").then(() => delay(600)).then(() => c.db.execute("COMMIT"))).then(() => {})),
          quick: branch((c) => delay(300).then(() => void c.state.steps++)),
        });
      }
      await flow.step("end", async (c) => void (c ?? flow).state.ticks++);
    }),
  }),
  stoppedFlow: stoppedFlow({}),
  hastyFlow: stoppedFlow({ sleepGracePeriod: 5000 }),
  overdueFlow: ticking({
    options: { sleepGracePeriod: 2000 },
    run: workflow(async (flow) => {
      const { body: key } = await flow.queue.next("job");
      await flow.step("wait", async () => overdue.has(key) || (overdue.add(key), console.log(`at step ${key}`), await delay(25_000)));
      await flow.step("end", async (c) => void (c ?? flow).state.ticks++);
    }),
  }),
  slowFlow: ticking({
    run: workflow(async (flow) => {
      for (let step = 0; step < 10; step++) await flow.step(`add ${step}`, async (c) => void (await delay(200), (c ?? flow).state.steps++));
    }),
  }),
  mailbox: actor({
    queues: { jobs: queue() },
    actions: { send: () => "sent", take: async (c) => (await c.queue.next()).body },
  }),
  careless: actor({
    actions: {
      pid: () => process.pid,
      forget(c) {
        Promise.reject(Object.assign(Object.create(null), { odd: "reason" }));
        fail(1, "in a timer");
        void (async () => void (await c.queue.next()))();
        c.vars.onEnd = () => fail(300, "after the end");
        c.sleep();
      },
    },
    createVars: () => ({}),
    onSleep: (c) => void c.vars.onEnd?.(),
  }),
  room: room({}),
  hibernatingRoom: room({ canHibernateWebSocket: true }),
  cloakroom: actor({ connState: {}, onWebSocket: (_, socket) => socket.send("hello"), actions: { read: () => 0 } }),
  doorman: actor({ db: db({}), onConnect: (c) => c.db.execute("SELECT 1"), onDisconnect() {}, actions: { read: () => 0 } }),
  hoarder: actor({
    state: { text: "" },
    actions: { read: (c) => c.state.text.length, fill: (c, length) => void (c.state.text = "x".repeat(length)) },
  }),
  clerk: actor({
    state: { count: 0 },
    db: db({}),
    actions: { read: (c) => c.state.count, add: (c) => ++c.state.count, query: (c, sql) => c.db.execute(sql) },
  }),
  nested: actor({
    state: { steps: [] },
    actions: { read: (c) => c.state.steps.join(" ") },
    run: workflow(async (flow) => {
      const step = (scope, name) => scope.step(name, async (c) => void (c ?? scope).state.steps.push(name));
      await flow.loop({
        name: "outer",
        state: 0,
        async run(outer, round) {
          await outer.loop("inner", async (inner) => Loop.break(await step(inner, "loop")));
          await outer.join("both", { only: { run: (branch) => step(branch, "join") } });
          await outer.race("first", [{ name: "only", run: (branch) => step(branch, "race") }]);
          await outer.sleep("nap", 300);
          return round === 1 ? Loop.break(true) : Loop.continue(round + 1);
        },
      });
      await step(flow, "end");
    }),
  }),
};
