// Lets a stop wait for the steps of a workflow and for their rollbacks, and lets none begin that it would cut off.
//
// Invariant: none begins once the stop has begun. RivetKit does not check that inside a `race`.
// Not here: when they wait for a stop that is coming (`last-steps.mjs`).

import { setImmediate as nextTurn, setTimeout as delay } from "node:timers/promises";
import { handlers } from "./handler.mjs";
import { isStepHeld } from "./last-steps.mjs";
import { isAborted } from "./receipts.mjs";
import { beginWork, workOf } from "./running.mjs";
import { wrap } from "./wrap.mjs";
/** @import { Native } from "./wrap.mjs" */

/** RivetKit gives the rollback of a step no timeout. A stop waits for it as long as for an action. */
const ROLLBACK_MS = 60_000;
const LOOK_MS = 10;

/** @type {WeakMap<object, AbortSignal>} By the driver of a `run`, the signal of its stop. Its reason is the error that interrupts a workflow. */
const stops = new WeakMap();

/** @param {Native} context The outermost one of a `run` comes first. Those in a race have another signal. */
function stopOf({ driver, abortSignal }) {
  if (!stops.has(driver)) stops.set(driver, abortSignal);
  return stops.get(driver) ?? abortSignal;
}

/**
 * @template T
 * @param {Native} context
 * @param {string} name
 * @param {() => Promise<T>} body
 * @param {number} [timeoutMs] The workflow itself ends a step at its timeout.
 */
async function asWork(context, name, body, timeoutMs) {
  const [gate, stop] = [handlers.getStore()?.gate, stopOf(context)];
  while (gate?.ctx && !stop.aborted && (isAborted(gate) || isStepHeld(gate, workOf))) await delay(LOOK_MS);
  stop.throwIfAborted();
  if (!gate?.ctx) return body();
  const end = beginWork(gate.ctx, "background", name, timeoutMs);
  try {
    return await body();
  } finally {
    end();
  }
}

/**
 * A branch that the stop interrupts ends after all others. RivetKit would not record a later winner, and a rollback would end at the race.
 * @param {{ name: string, run: (context: Native) => Promise<unknown> }[]} branches
 * @param {AbortSignal} stop
 */
function interruptedLast(branches, stop) {
  /** @type {Promise<unknown>[]} */
  const begun = [];
  return branches.map(({ name, run }) => ({
    name,
    run(/** @type {Native} */ context) {
      const result = run(context);
      begun.push(result);
      return result.catch(async (error) => {
        if (stop.aborted) await Promise.allSettled(begun).then(() => nextTurn());
        throw error;
      });
    },
  }));
}

/** @param {Native} Context The class that runs the operations. */
export function wrapSteps(Context) {
  wrap(Context, "checkEvicted", (context, call) => (stopOf(context).throwIfAborted(), call()));
  wrap(Context, "executeStep", (context, call, [{ name }]) => asWork(context, name, call));
  wrap(Context, "registerRollbackAction", (context, call, args) => {
    const [{ name, rollback }] = args;
    if (rollback) args[0] = { name, rollback: (/** @type {unknown[]} */ ...given) => asWork(context, name, () => rollback(...given), ROLLBACK_MS) };
    return call();
  });
  wrap(Context, "executeRace", (context, call, args) => ((args[1] = interruptedLast(args[1], stopOf(context))), call()));
}
