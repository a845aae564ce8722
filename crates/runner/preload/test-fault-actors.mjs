// The actors of test-faults.mjs.

import { setTimeout as delay } from "node:timers/promises";
import { actor, queue } from "rivetkit";

export const faultActors = {
  mailbox: actor({
    queues: { jobs: queue() },
    actions: { send: () => "sent", take: async (c) => (await c.queue.next()).body },
  }),
  careless: actor({
    actions: {
      pid: () => process.pid,
      forget(c) {
        Promise.reject(Object.assign(Object.create(null), { odd: "reason" }));
        delay(1).then(() => Promise.reject(new Error("in a timer")));
        c.queue.next();
        c.vars.onEnd = () => delay(300).then(() => Promise.reject(new Error("after the end")));
        c.sleep();
      },
    },
    createVars: () => ({}),
    onSleep: (c) => void c.vars.onEnd?.(),
  }),
};
