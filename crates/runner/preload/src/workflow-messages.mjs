// Completes a message that a workflow has received in an earlier generation. RivetKit would leave it in its queue, and the workflow would do it again.
//
// Invariant: the id of a message is never used again, so a replay completes no other.

import { handlers } from "./handler.mjs";
import { SQL } from "./own-sql.mjs";
import { query } from "./own-writes.mjs";
import { wrap } from "./wrap.mjs";
/** @import { Native } from "./wrap.mjs" */

const mended = new WeakSet();

/** @param {Native} Context The class of `c`. A workflow calls this method before it reads its history. */
export function wrapCompletions(Context) {
  wrap(Context, "internalKeepAwake", (c, call) => {
    const gate = handlers.getStore()?.gate;
    if (!gate || mended.has(c)) return call();
    mended.add(c);
    const manager = Object.getOwnPropertySymbols(c).map((symbol) => c[symbol]?.queueManager).find(Boolean);
    const completeKnown = manager?.completeMessageById;
    if (!completeKnown) return call();
    /** @type {(id: bigint, response: unknown) => Promise<void>} */
    manager.completeMessageById = async (id, response) => {
      await completeKnown(id, response);
      const [row] = await query(gate, [SQL.nameOfMessage, `${id}`]);
      if (row) await c.queue.complete({ id, name: row[0] }, response);
    };
    return call();
  });
}
