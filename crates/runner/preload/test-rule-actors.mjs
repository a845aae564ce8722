// The actors of test-rules.mjs. With OLDER_CODE, they lack an action, a queue and a step.

import { AsyncResource } from "node:async_hooks";
import { once } from "node:events";
import { existsSync } from "node:fs";
import net from "node:net";
import { setTimeout as delay } from "node:timers/promises";
import { actor, queue } from "rivetkit";
import { db } from "rivetkit/db";
import { db as drizzle } from "rivetkit/db/drizzle";
import { Loop, workflow } from "rivetkit/workflow";

const isNewer = !process.env.OLDER_CODE;
const at = (key, place) => console.log(`at ${place} ${key}`);
const outside = async (key) => void (await fetch(`${process.env.RIVET_ENDPOINT}/outside/${key}`));
const outsideActors = AsyncResource.bind((work) => work());

async function untilAllowed(key) {
  while (!existsSync(key)) await delay(10);
}

/** Connections that outlive their actors, by port. Like a checked-out client of `pg`, they have no error listener. */
const sockets = new Map();

const effects = {
  fetch: (c) => outside(c.key[0]),
  socket: (_, port) => new Promise((resolve) => sockets.get(port).write(".", resolve)),
  call: (c) => c.client().callee.getOrCreate(c.key).read(),
  reading: (c) => c.db.transaction((tx) => tx.execute("SELECT * FROM items")),
  writing: (c) => c.db.transaction((tx) => tx.execute("INSERT INTO items VALUES (1)")),
  save: (c) => c.saveState({ immediate: true }),
  unawaitedSave: async (c) => void effects.save(c),
  saveInTimer: (c) => inTimer(c, effects.save),
  fetchInTimer: (c) => inTimer(c, effects.fetch),
};

/** Runs an effect in a promise that has no handler, and waits for its end. */
function inTimer(c, effect) {
  const [key] = c.key;
  return new Promise((resolve) => setTimeout(() => (c.state.count++, effect(c).finally(() => resolve(at(key, "finally"))))));
}

const items = { onMigrate: (sql) => sql.execute("CREATE TABLE IF NOT EXISTS items (n)"), warnOnManualTransactions: false };

const guarded = actor({
  state: { count: 0 },
  queues: { jobs: queue() },
  onRequest: () => new Response("raw"),
  actions: { read: (c) => c.state.count, add: (c) => ++c.state.count },
});

const ruled = actor({
  state: { count: 0 },
  db: db(items),
  createVars: () => ({}),
  options: { stateSaveInterval: 60_000, sleepGracePeriod: 1000 },
  onWake: (c) => c.key[0].includes("during-a-start") && (c.state.count++, effects.save(c)),
  actions: {
    read: (c) => c.state.count,
    dial: async (_, port) => void (await once(sockets.set(port, net.connect(port, "127.0.0.1")).get(port), "connect")),
    async cause(c, effect, changes, port) {
      const [key] = c.key;
      if (changes && !effect.endsWith("InTimer")) c.state.count++;
      await effects[effect](c, port).then(() => at(key, "done"), () => at(key, "error"));
    },
    async writeOften(c, port) {
      for (let i = 0; i < 200; i++) await (c.state.count++, effects.socket(c, port));
    },
    async searchesOfWrites(c, port) {
      let reads = 0;
      c.state.large = { rows: Array(2000).fill(0), get probe() { return void reads++; } };
      await effects.save(c);
      const before = reads;
      for (let i = 0; i < 1000; i++) sockets.get(port).write(".");
      return reads - before;
    },
    async writeInBulk(c, port) {
      c.state.count++;
      // More than fit into 64 MiB at 256 bytes each.
      for (let i = 0; i < 270_000; i++) sockets.get(port).write(".");
      await effects.socket(c, port);
    },
    subscribe(c, port) {
      const [key] = c.key;
      const callee = c.client().callee.getOrCreate([key]);
      const forward = async (text) => (`${text}` === "own" && c.state.count++, `${text}` === "call" && (await callee.read()), outside(key));
      sockets.get(port).on("data", (text) => forward(text).catch(() => at(key, "refused")));
    },
    setCron: (c) => c.cron.every({ name: "tick", interval: 3_600_000, action: "read" }),
    deleteCron: (c) => c.cron.delete("tick"),
    holdTransaction: (c) => c.db.transaction(() => (at(c.key[0], "transaction"), untilAllowed(c.key[0]))),
    async tellAndUndo(c, reader) {
      const [key] = c.key;
      await c.client().ruled.getOrCreate([reader]).countLater(key);
      await c.db.execute("BEGIN");
      await c.db.execute("INSERT INTO items VALUES (1)");
      await new Promise((resolve) => ((c.vars.onCount = resolve), at(key, "transaction")));
      await c.db.execute("ROLLBACK");
    },
    countLater(c, other) {
      const [key] = c.key;
      c.waitUntil(untilAllowed(key).then(async () => at(key, `rows ${await c.client().ruled.getOrCreate([other]).count()}`)));
    },
    async count(c) {
      const rows = c.db.execute("SELECT * FROM items");
      c.vars.onCount();
      return (await rows).length;
    },
    outlast(c) {
      const [key] = c.key;
      c.waitUntil(untilAllowed(key).then(() => void (c.state.count += 100)).finally(() => at(key, "end")).catch(() => {}));
      c.sleep();
    },
    async report(c, dsn) {
      const Sentry = await outsideActors(() => import("@sentry/node"));
      // The harness takes this file from the manual.
      const { report } = await outsideActors(() => import("./error-reports.mjs"));
      outsideActors(() => Sentry.init({ dsn, defaultIntegrations: false, skipOpenTelemetrySetup: true, sendClientReports: false }));
      c.state.count++;
      await outside(c.key[0]).catch(report);
    },
  },
});

/** Returns a function that runs one job in the async context of this call, as a shared queue does. */
function slot() {
  const { promise, resolve } = Promise.withResolvers();
  const result = promise.then((job) => job());
  return Object.assign((job) => (resolve(job), result), { result });
}

const signing = (provider) =>
  actor({
    db: provider(items),
    createVars: (c) => ({ db: c.db }),
    actions: {
      read: async (c) => (await c.db.execute("SELECT * FROM items")).length,
      async borrow(c) {
        const sql = await new Promise((resolve) => ((c.vars.lend = resolve), at(c.key[0], "borrow")));
        const [rows] = await Promise.all([sql.execute("SELECT * FROM items WHERE n = 1"), sql.execute("INSERT INTO items VALUES (2)")]);
        return rows.length;
      },
      async lend(c) {
        await c.db.execute("BEGIN");
        await c.db.execute("INSERT INTO items VALUES (1)");
        c.vars.lend(c.db);
        await delay(100);
        await c.db.execute("ROLLBACK");
      },
      async lendAndWrite(c) {
        await new Promise((resolve) => (Object.assign(c.vars, { lent: c.db, resume: resolve }), at(c.key[0], "lent")));
        await c.db.execute("INSERT INTO items VALUES (1)");
      },
      async beginAndThrow(c) {
        await c.vars.lent.execute("BEGIN");
        c.vars.resume();
        throw new Error("no ROLLBACK");
      },
      async undo(c) {
        await c.db.execute("BEGIN");
        c.vars.slot = slot();
        at(c.key[0], "transaction");
        await c.vars.slot.result;
        await c.db.execute("ROLLBACK");
      },
      async join(c, isKept) {
        const sql = isKept ? c.vars.db : c.db;
        await c.vars.slot(async () => sql[provider === db ? "execute" : "run"]("INSERT INTO items VALUES (1)"));
      },
      watch: (c) => (at(c.key[0], "watch"), untilAllowed(c.key[0])),
    },
  });

const note = (c, name) => void (c.state.notes.push(name), at(c.key[0], name));

const planning = actor({
  state: { notes: [] },
  queues: { known: queue(), ...(isNewer && { added: queue() }) },
  options: { sleepTimeout: 1000 },
  onSleep: (c) => at(c.key[0], "sleep"),
  async run(c) {
    for await (const { name } of c.queue.iter({ names: [isNewer ? "added" : "known"] })) await untilAllowed("deployed").then(() => note(c, name));
  },
  actions: {
    read: (c) => c.state.notes,
    async plan(c) {
      for (const name of ["once", "cancelled"]) await c.schedule.after(0, "added", name);
      for (const name of ["recurring", "deleted"]) await c.cron.every({ name, interval: 5000, action: "added", args: [name] });
    },
    // Their times cover the interval, so some fire twice in quick succession when the actor starts late.
    async planMany(c, count) {
      for (let n = 0; n < count; n++) await Promise.all([c.cron.every({ name: `${n}`, interval: 5000, action: "added", args: [n] }), delay(5000 / count)]);
      await c.cron.every({ name: "relay", interval: 5000, action: "relay", args: ["relay"] });
    },
    async cancelMany(c) {
      for (const { name } of await c.cron.list()) await c.cron.delete(name);
    },
    relay: (c) => c.client().planning.getOrCreate(["callee"]).added("relayed").finally(() => at(c.key[0], "relayed")),
    pending: async (c) => [...(await c.schedule.list()), ...(await c.cron.list())].map(({ args }) => args[0]).sort(),
    async cancel(c) {
      await c.schedule.cancel((await c.schedule.list()).find(({ args }) => args[0] === "cancelled").id);
      await c.cron.delete("deleted");
    },
    ...(isNewer && { added: (c, name) => untilAllowed("deployed").then(() => name === "recurring" && c.cron.delete(name)).then(() => note(c, name)) }),
  },
});

const selling = actor({
  state: { notes: [] },
  options: { sleepTimeout: 1000 },
  run: workflow(async (flow) => {
    await flow.rollbackCheckpoint("start");
    await flow.step({ name: "charge", run: async (c) => note(c, "charge"), rollback: async (c) => note(c, "refund") });
    await flow.loop("parts", async (part) => {
      if (isNewer) await part.step("added", async (c) => note(c, "added"));
      await part.step("pack", async (c) => (at(c.key[0], "pack"), untilAllowed("rolled-back")));
      return Loop.break();
    });
    await flow.step("ship", async (c) => note(c, "ship"));
  }),
  actions: { read: (c) => c.state.notes },
});

export const ruleActors = { guarded, ruled, signing: signing(db), signingDrizzle: signing(drizzle), planning, selling };
