// The actors of test-running.mjs and test-overload.mjs.

import { existsSync } from "node:fs";
import { setTimeout as delay } from "node:timers/promises";
import { actor, queue } from "rivetkit";
import { db } from "rivetkit/db";
import { workflow } from "rivetkit/workflow";

async function untilAllowed(key) {
  console.log(`at work ${key}`);
  while (!existsSync(key)) await delay(10);
}

const working = (options) => actor({
  state: { count: 0 },
  options,
  queues: { jobs: queue() },
  run: workflow(async (flow) => {
    const { body: key } = await flow.queue.next("job");
    await flow.step("work", () => untilAllowed(key));
  }),
  actions: {
    read: (c) => c.state.count,
    work: (c) => untilAllowed(c.key[0]).then(() => ++c.state.count),
    plan: (c) => void c.schedule.after(0, "work"),
    sleep: (c) => c.sleep(),
  },
});

const trading = actor({
  state: { count: 0 },
  queues: { orders: queue() },
  async run(c) {
    for await (const { body: place } of c.queue.iter()) await c.client().trading.getOrCreate([`${place}-payee`]).forward().then(() => untilAllowed(place));
  },
  actions: {
    read: (c) => c.state.count,
    add: (c) => ++c.state.count,
    forward: (c) => c.client().trading.getOrCreate(c.key).add(),
    plan: (c) => c.schedule.after(0, "forward"),
    pay: (c, to, place) => untilAllowed(place).then(() => c.client().trading.getOrCreate([to]).forward()),
  },
});

/** It has the name of an action of `trading`, but no actor calls it. */
const shopping = actor({
  actions: {
    read: () => 0,
    forward: (c) => c.client().trading.getOrCreate(c.key).add(),
    plan: (c) => c.schedule.after(0, "forward"),
  },
});

/** The preload drops only a call that has waited so long. */
const WAIT_MIN_MS = 1000;

function insert(c) {
  c.vars.lastOrder = performance.now();
  console.log(`at order ${c.key[0]}`);
  return c.db.transaction((tx) => tx.execute("INSERT INTO orders VALUES (1)").then(() => true));
}

/** Ends when only so many callers are left, and all orders are old enough to be dropped. */
async function block(c, callers) {
  await untilAllowed(c.key[0]);
  while (c.conns.size > callers || performance.now() - c.vars.lastOrder <= WAIT_MIN_MS) await delay(10);
}

const ordering = actor({
  state: { paid: 0 },
  createVars: () => ({}),
  db: db({ onMigrate: async (sql) => void (await sql.execute("CREATE TABLE IF NOT EXISTS orders (n)")) }),
  actions: {
    read: (c) => c.db.transaction(async (tx) => (await tx.execute("SELECT count(*) AS n FROM orders"))[0].n),
    block: (c, callers) => c.db.transaction(() => block(c, callers)),
    order: insert,
    payAndOrder: (c) => (c.state.paid++, insert(c)),
    orderAndPay: (c) => Promise.all([insert(c), delay(1).then(() => c.state.paid++)]),
    planAndOrder: (c) => (void c.schedule.after(3_600_000, "read"), insert(c)),
    waitAndOrder: (c) => delay(1).then(() => insert(c)),
  },
});

export const loadActors = { working: working({}), hurried: working({ actionTimeout: 1500 }), graceless: working({ sleepGracePeriod: 300 }), ordering, trading, shopping };
