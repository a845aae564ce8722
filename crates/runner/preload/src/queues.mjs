// Refuses a message for a queue that its actor does not declare. RivetKit would answer "completed", and discard it.
//
// Invariant: a sender is told of success only if its message has reached the native queue.

import { errorForCaller } from "./errors.mjs";
import { HANDLER } from "./ownership.mjs";
import { wrap } from "./wrap.mjs";
/** @import { Callback, Native } from "./wrap.mjs" */

/** The handlers that have added a message to a queue. */
const senders = new WeakSet();

/** @param {Native} native */
export function wrapQueues({ Queue }) {
  wrap(Queue, "send enqueueAndWait", (queue, call) => {
    if (queue[HANDLER]) senders.add(queue[HANDLER]);
    return call();
  });
}

/** @type {(callbacks: Native) => Record<string, Callback>} */
export const withDeclaredQueues = ({ actions, onQueueSend }) => onQueueSend && {
  async onQueueSend(error, payload) {
    const result = await onQueueSend(error, payload);
    if (senders.has(payload.ctx[HANDLER])) return result;
    const hint = Object.hasOwn(actions, "send") ? ". A client's `send` does not call the action `send`: give that action another name" : "";
    throw errorForCaller("queue_not_declared", `the actor has no queue ${JSON.stringify(payload.name)}: declare it in \`queues\`${hint}`);
  },
};
