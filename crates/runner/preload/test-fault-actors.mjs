// The actors of test-faults.mjs.

import { actor, queue } from "rivetkit";

export const faultActors = {
  mailbox: actor({
    queues: { jobs: queue() },
    actions: { send: () => "sent", take: async (c) => (await c.queue.next()).body },
  }),
};
