// Gives each queue message to only one operation of a workflow.
//
// Invariant: a message that the history has is not received again. RivetKit leaves a completable one in its queue, also when a later generation
// completes it. And a crash can come between the record of any other and the deletion of its receipt. No two messages ever share an id.

import { AsyncLocalStorage } from "node:async_hooks";
import { handlers } from "./handler.mjs";
import { SQL } from "./own-sql.mjs";
import { query } from "./own-writes.mjs";
import { wrap } from "./wrap.mjs";
/** @import { Native } from "./wrap.mjs" */

/** @type {WeakMap<object, { removed: Promise<void>, open: Map<string, string> }>} By the driver of a `run`, with the ids and queues of its open completable messages. */
const runs = new WeakMap();
/** @type {AsyncLocalStorage<boolean>} Set during a receive. */
const isCompletable = new AsyncLocalStorage();

/** @param {string[]} ids If they are still in the queue, an earlier generation has received them, and no sender waits. */
async function remove(ids) {
  const gate = handlers.getStore()?.gate;
  if (!gate || ids.length === 0) return;
  for (const [id, name] of await query(gate, [SQL.findMessages, JSON.stringify(ids)])) await gate.ctx.queue().completePersisted(BigInt(id), name);
}

/** @type {(context: Native) => string[]} */
const recordedIn = ({ storage }) => [...storage.history.entries.values()].flatMap(({ kind }) => (kind.type === "message" && kind.data.data?.id) || []);

/**
 * RivetKit refuses each receive while a completable message is open, also that of another branch for another queue. So only its native module hears
 * of `completable`, and this refuses less.
 * @param {Native} context
 * @param {() => Promise<{ id: string, name: string }[]>} call
 * @param {Native[]} args
 */
async function receive(context, call, args) {
  const [names, , completable] = args;
  const { removed, open } = runs.get(context.driver) ?? { removed: remove(recordedIn(context)), open: new Map() };
  runs.set(context.driver, { removed, open });
  await removed;
  for (const [id, name] of open) {
    if (names.length > 0 && !names.includes(name)) continue;
    if (recordedIn(context).includes(id)) throw new Error(`A message of the queue ${JSON.stringify(name)} is open: complete it before the next receive from that queue.`);
    // Its branch has lost a race.
    open.delete(id);
  }
  args[2] = false;
  const messages = await isCompletable.run(completable, call);
  // Branches that ask at the same time get the same ones.
  return completable ? messages.filter(({ id, name }) => !open.has(id) && open.set(id, name)) : messages;
}

/** @param {Native} native */
export function wrapWorkflowReceives({ Queue }) {
  wrap(Queue, "nextBatch", (_, call, args) => (isCompletable.getStore() && (args[0] = { ...args[0], completable: true }), call()));
}

/** @param {Native} Context The class that runs the operations of workflows. */
export function wrapMessages(Context) {
  wrap(Context, "receiveMessagesNow", receive);
  wrap(Context, "completeMessage", async (context, call, [{ id }]) => {
    await call();
    if (!runs.get(context.driver)?.open.delete(id)) await remove([id]);
  });
}
