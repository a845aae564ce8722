// The actors of test-speed.mjs.

import { existsSync } from "node:fs";
import { setTimeout as delay } from "node:timers/promises";
import { actor, queue } from "rivetkit";
import { db } from "rivetkit/db";

/** Each reassigns a part of the state from what `c.state` gives. */
const REASSIGN = {
  list: (state) => (state.list = [...state.list]),
  object: (state) => (state.object = { ...state.object }),
  nested: (state) => (state.nested = { inner: { ...state.nested.inner, list: state.nested.inner.list.filter(Boolean) } }),
  map: (state) => (state.map = new Map(state.map)),
  set: (state) => (state.set = new Set(state.set)),
};

/** How many proxies are around a value. Node.js, Bun and Deno show them in different ways, but each proxy asks a value that is assigned for its key. */
function depthOf(value) {
  const keys = new Set();
  const asked = new Proxy({}, { get: (_, key) => void (key.description === "ProxyTarget" && keys.add(key)) });
  value.probe = asked;
  delete value.probe;
  return keys.size;
}

async function findAfterSave(c, state = c.state) {
  const [[item], list] = [state.list, REASSIGN.list(state)];
  await c.saveState({ immediate: true });
  return list.indexOf(item);
}

const reassigning = actor({
  createState: () => ({ list: [{ n: 1 }], object: { a: { n: 2 } }, nested: { inner: { a: {}, list: [{}] } }, map: new Map([[{ n: 3 }, { n: 4 }]]), set: new Set([{ n: 5 }]) }),
  createVars: () => ({}),
  connState: {},
  db: db(),
  onStateChange: (c) => void (c.vars.changes = (c.vars.changes ?? 0) + 1),
  onWebSocket(c, socket) {
    socket.addEventListener("message", async () => socket.send(`${await findAfterSave(c)}`));
    socket.send("open");
  },
  actions: {
    read: (c) => JSON.stringify([c.state.list, c.state.object, c.state.nested, [...c.state.map], [...c.state.set]]),
    reassign: (c, kind) => void REASSIGN[kind](c.state),
    depths: ({ state }) => [state.list[0], state.object.a, state.nested.inner.list[0], ...[...state.map].flat(), ...state.set].map(depthOf),
    keep(c) {
      c.vars.list = REASSIGN.list(c.state);
      c.vars.item = c.state.list[0];
    },
    findKept: ({ state, vars: { list, item } }) => [list.indexOf(item), state.list.indexOf(item), list[0] === item],
    findMembers({ state }) {
      const [[item], [key], [member]] = [state.list, state.map.keys(), state.set];
      return [state.list.includes(item), state.map.get(key).n, state.set.add(member).size, state.set.delete(member)];
    },
    change({ state: { list } }) {
      list[0].n++;
      list.push(list.shift());
    },
    share: ({ state }) => void (state.object.a = state.list[0]),
    /** A transaction with the state begins with a copy of it, which fails for a proxy. */
    moveAndCopy(c) {
      REASSIGN.list(c.state);
      c.state.object.a = c.state.list[0];
      c.state.list = [];
      return c.db.transaction(() => c.state.object.a.n, { experimental: { includeState: true } });
    },
    deleteAndChange({ state }) {
      void state.object.a;
      state.list.forEach((item) => {
        delete state.object.a;
        item.n++;
      });
      return state.list[0].n;
    },
    changeThroughConnection(c) {
      c.conn.state.item = c.state.list[0];
      c.conn.state.item.n++;
    },
    changes: (c) => c.vars.changes,
    findAfterSave: (c) => findAfterSave(c),
    startTimer(c) {
      const { state } = c;
      c.vars.found = delay(50).then(() => findAfterSave(c, state));
    },
    foundByTimer: (c) => c.vars.found,
    async findThroughOldReference(c) {
      const { state } = c;
      state.object.a.n++;
      await c.saveState({ immediate: true });
      return findAfterSave(c, state);
    },
    /** Both loops are at their first element until `endLoops`. */
    beginLoops(c) {
      c.vars.loops = [REASSIGN.set(c.state).values(), REASSIGN.map(c.state).keys()];
      for (const loop of c.vars.loops) loop.next();
    },
    endLoops: (c) => c.vars.loops.flatMap((loop) => [...loop]).length,
  },
});

const busy = actor({
  state: { count: 0 },
  db: db(),
  actions: {
    read: (c) => c.state.count,
    add: (c, step) => (c.state.count += step),
    async addAndSave(c, steps) {
      for (const step of steps) {
        c.state.count += step;
        await c.saveState({ immediate: true });
      }
    },
    async addAfterTransaction(c, step) {
      await c.db.transaction(() => c.state.count++, { experimental: { includeState: true } });
      c.state.count += step - 1;
    },
    addLater: (c) => void setTimeout(() => c.state.count++, 50),
    sleep: (c) => c.sleep(),
    async overfillAfter(c, steps) {
      await busy.config.actions.addAndSave(c, steps);
      c.state.filler = "x".repeat(17 << 20);
    },
  },
});

const sendAll = (c, bodies) => Promise.allSettled(bodies.map((body) => c.queue.send("jobs", body)));

const bulkSending = actor({
  queues: { jobs: queue() },
  db: db(),
  createVars: () => ({ generation: Math.random() }),
  options: { maxQueueSize: 40, maxQueueMessageSize: 1000 },
  actions: {
    read: (c) => c.vars.generation,
    sleep: (c) => c.sleep(),
    forbidWrites: (c) => c.db.execute("PRAGMA query_only = 1"),
    sendAll: async (c, bodies) => (await sendAll(c, bodies)).map(({ reason }) => reason?.code ?? "sent"),
    takeAll: async (c) => (await c.queue.nextBatch({ count: 100, timeout: 0 })).map(({ body }) => body),
  },
});

/** It begins when it is allowed to. */
const counting = (completable) => actor({
  state: { count: 0 },
  queues: { jobs: queue() },
  options: { maxQueueSize: 40 },
  async run(c) {
    while (!existsSync(c.key[0])) await delay(10);
    for await (const message of c.queue.iter({ completable })) {
      c.state.count++;
      if (completable) await message.complete(message.body);
    }
  },
  actions: { read: (c) => c.state.count, sendAll: async (c, bodies) => void (await sendAll(c, bodies)) },
});

/** `receive` saves through RivetKit, so that the next save is a quick one. */
const oneByOne = actor({
  state: { count: 0, received: 0 },
  queues: { jobs: queue() },
  createVars: () => ({}),
  actions: {
    read: (c) => c.state.count,
    async receive(c) {
      await c.queue.send("jobs", 0);
      c.vars.message = await c.queue.next({ completable: true });
      c.state.received++;
    },
    takeAll: async (c) => (await c.queue.nextBatch({ timeout: 0 })).length,
    async complete(c) {
      c.state.count++;
      await c.vars.message.complete();
    },
  },
});

const large = actor({
  db: db({ onMigrate: async (sql) => void (await sql.execute("CREATE TABLE IF NOT EXISTS notes (body)")) }),
  actions: {
    read: async (c) => (await c.db.execute("PRAGMA cache_size"))[0].cache_size,
    async fill(c) {
      for (let i = 0; i < 9; i++) await c.db.execute("INSERT INTO notes VALUES (zeroblob(1000000))");
    },
    resize: (c) => c.db.execute("PRAGMA cache_size = 100"),
  },
});

export const speedActors = { reassigning, busy, bulkSending, oneByOne, large, countingCompleted: counting(true), countingTaken: counting(false) };
