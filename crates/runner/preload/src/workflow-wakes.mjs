// Wakes an actor whose stop leaves its workflow with work: one that it has interrupted, or whose message has just come.
//
// Invariant: a workflow that waits for a time, or for a message that is not there, causes no wake. Nor does a message of `onSleep`, which would never end.

import { handlers } from "./handler.mjs";
import { isOfWorkflow } from "./last-steps.mjs";
import { SQL } from "./own-sql.mjs";
import { query, reschedule } from "./own-writes.mjs";
import { workOf } from "./running.mjs";
import { wrap } from "./wrap.mjs";
/** @import { Gate } from "./gate.mjs" */
/** @import { Native } from "./wrap.mjs" */

/** @type {WeakSet<Gate>} Those whose workflow has noticed their stop before its end. */
export const interrupted = new WeakSet();
/** @type {WeakMap<Gate, string[]>} The queues for which its workflow has last waited. None stands for all. */
const awaited = new WeakMap();
/** @type {WeakMap<Gate, string[]>} The ids of the messages that its `onSleep` has sent. */
const lastSent = new WeakMap();

/** @param {Gate} gate One that stops. Returns whether it will be woken. */
export async function wakeIfUnfinished(gate) {
  if (!gate.isWorkflow || gate.phase !== "running" || gate.failure) return false;
  const names = awaited.get(gate);
  const hasMessage = async () => !!names && (await query(gate, [SQL.anyMessageIn, JSON.stringify(names), `[${lastSent.get(gate) ?? ""}]`])).length > 0;
  const hasWork = interrupted.has(gate) || workOf(gate).some(isOfWorkflow) || (await hasMessage());
  if (hasWork) await reschedule(gate, [[SQL.wakeAt, Date.now()]]);
  return hasWork;
}

/** @param {Native} native */
export function wrapWorkflowWaits({ Queue }) {
  wrap(Queue, "waitForNamesAvailable", (_, call, [names]) => {
    const handler = handlers.getStore();
    if (handler?.gate.isWorkflow && handler.isLasting) awaited.set(handler.gate, names);
    return call();
  });
  wrap(Queue, "send", (_, call) => {
    const handler = handlers.getStore();
    if (!handler?.gate.isWorkflow || handler.what !== "onSleep") return call();
    return call().then((/** @type {Native} */ message) => (lastSent.set(handler.gate, [...(lastSent.get(handler.gate) ?? []), `${message.id()}`]), message));
  });
}
