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

const insert = (c) => c.db.transaction((tx) => tx.execute("INSERT INTO orders VALUES (1)").then(() => true));

const ordering = actor({
  state: { paid: 0 },
  db: db({ onMigrate: async (sql) => void (await sql.execute("CREATE TABLE IF NOT EXISTS orders (n)")) }),
  actions: {
    read: (c) => c.db.transaction(async (tx) => (await tx.execute("SELECT count(*) AS n FROM orders"))[0].n),
    block: (c) => c.db.transaction(() => untilAllowed(c.key[0])),
    order: insert,
    payAndOrder: (c) => (c.state.paid++, insert(c)),
    orderAndPay: (c) => Promise.all([insert(c), delay(1).then(() => c.state.paid++)]),
    planAndOrder: (c) => (void c.schedule.after(3_600_000, "read"), insert(c)),
    waitAndOrder: (c) => delay(1).then(() => insert(c)),
  },
});

export const loadActors = { working: working({}), hurried: working({ actionTimeout: 1500 }), graceless: working({ sleepGracePeriod: 300 }), ordering };
