// Gives each queue message to only one operation of a workflow.
//
// Invariant: a message that the history has is not received again. RivetKit leaves a completable one in its queue, also when a later generation
// completes it. And a crash can come between the record of any other and the deletion of its receipt. No two messages ever share an id.

import { handlers } from "./handler.mjs";
import { SQL } from "./own-sql.mjs";
import { query } from "./own-writes.mjs";
import { wrap } from "./wrap.mjs";
/** @import { Native } from "./wrap.mjs" */

/** @type {WeakMap<object, { removed: Promise<void>, open: Set<string> }>} By the driver of a `run`, with the completable messages that it has taken. */
const runs = new WeakMap();

/** @param {string[]} ids If they are still in the queue, an earlier generation has received them, and no sender waits. */
async function remove(ids) {
  const gate = handlers.getStore()?.gate;
  if (!gate || ids.length === 0) return;
  for (const [id, name] of await query(gate, [SQL.findMessages, JSON.stringify(ids)])) await gate.ctx.queue().completePersisted(BigInt(id), name);
}

/** @param {Native} context */
function runOf({ driver, storage }) {
  const recorded = () => [...storage.history.entries.values()].flatMap(({ kind }) => (kind.type === "message" && kind.data.data?.id) || []);
  const run = runs.get(driver) ?? { removed: remove(recorded()), open: new Set() };
  runs.set(driver, run);
  return run;
}

/** @param {Native} Context The class that runs the operations of workflows. */
export function wrapMessages(Context) {
  wrap(Context, "receiveMessagesNow", async (context, call, [, , completable]) => {
    const { removed, open } = runOf(context);
    await removed;
    /** @type {{ id: string }[]} */
    const messages = await call();
    // Branches that ask at the same time get the same ones.
    return completable ? messages.filter(({ id }) => !open.has(id) && open.add(id)) : messages;
  });
  wrap(Context, "completeMessage", async (context, call, [{ complete, id }]) => {
    await call();
    if (!complete) await remove([id]);
    runs.get(context.driver)?.open.delete(id);
  });
}
