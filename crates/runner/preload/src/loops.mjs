// Tells apart the parallel loops of one handler that receive from the same queues.
//
// A receive leaves a `Lap` in the async context of its caller, where the next receive of that loop finds it.
// Invariant: each lap has at most one successor, and a receive without a predecessor ends all laps. So a loop keeps at most one open.

import { AsyncLocalStorage } from "node:async_hooks";
import { handlers } from "./handler.mjs";
import { wrap } from "./wrap.mjs";
/** @import { Native } from "./wrap.mjs" */

/**
 * One iteration of a loop.
 * @typedef {object} Lap
 * @property {string} key Its actor and its queues.
 * @property {boolean} [isOpen] Set from the end of its receive until its loop asks for more.
 */

/** A loop is known for its last so many sets of queues. */
const LAPS_MAX = 8;

/** @type {AsyncLocalStorage<Lap[]>} Newest first. */
export const laps = new AsyncLocalStorage();

/** @param {Native} Queue The class of `c.queue`. It calls the native module after an `await`, which is too late to change the caller's context. */
export function wrapLoops(Queue) {
  wrap(Queue, "nextBatch waitForNames", (_, call, [first]) => {
    const handler = handlers.getStore();
    const key = `${handler?.gate.actorId} ${Array.isArray(first) ? first : first?.names}`;
    const known = laps.getStore() ?? [];
    const last = known.find((lap) => lap.key === key);
    if (last?.isOpen) last.isOpen = false;
    else for (const message of handler?.messages?.values() ?? []) if (message.lap?.key === key) message.lap = undefined;
    laps.enterWith([{ key }, ...known.filter((lap) => lap !== last)].slice(0, LAPS_MAX));
    return call();
  });
}
