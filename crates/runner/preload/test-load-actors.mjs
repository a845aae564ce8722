// The actors of test-running.mjs.

import { existsSync } from "node:fs";
import { setTimeout as delay } from "node:timers/promises";
import { actor, queue } from "rivetkit";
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

export const loadActors = { working: working({}), hurried: working({ actionTimeout: 1500 }), graceless: working({ sleepGracePeriod: 300 }) };
