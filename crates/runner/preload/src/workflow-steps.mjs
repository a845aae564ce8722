// Lets a stop wait for the steps of a workflow and for their rollbacks, and lets none begin that it would cut off.
//
// Invariant: none begins once the stop has begun. RivetKit does not check that inside a `race`.
// Not here: when they wait for a stop that is coming (`last-steps.mjs`).

import { setTimeout as delay } from "node:timers/promises";
import { handlers } from "./handler.mjs";
import { delayOfStart } from "./interrupted.mjs";
import { isLeaving, isStepHeld } from "./last-steps.mjs";
import { isAborted } from "./receipts.mjs";
import { beginWork, workOf } from "./running.mjs";
import { interrupted } from "./workflow-wakes.mjs";
import { wrap } from "./wrap.mjs";
/** @import { Native } from "./wrap.mjs" */

/** RivetKit's default timeout of a step. */
const STEP_MS = 30_000;
/** It gives the rollback of a step none. A stop waits for that as long as for an action. */
const ROLLBACK_MS = 60_000;
const LOOK_MS = 10;

/** @type {WeakMap<object, AbortSignal>} By the driver of a `run`, the signal of its stop. Its reason is the error that interrupts a workflow. */
const stops = new WeakMap();

/** @param {Native} context The outermost one of a `run` comes first. Those in a race have another signal. */
export function stopOf({ driver, abortSignal }) {
  if (!stops.has(driver)) stops.set(driver, abortSignal);
  return stops.get(driver) ?? abortSignal;
}

/** @param {Native} context */
function checkStop(context) {
  const [stop, gate] = [stopOf(context), handlers.getStore()?.gate];
  if (stop.aborted && gate) interrupted.add(gate);
  stop.throwIfAborted();
}

/**
 * @template T
 * @param {Native} context
 * @param {string} name
 * @param {number} timeoutMs
 * @param {() => Promise<T>} body
 */
async function asWork(context, name, timeoutMs, body) {
  const [stop, gate] = [stopOf(context), handlers.getStore()?.gate];
  while (gate?.ctx && !stop.aborted && (isAborted(gate) || isStepHeld(gate, workOf))) await delay(LOOK_MS);
  checkStop(context);
  if (!gate?.ctx) return body();
  const end = beginWork(gate.ctx, "background", name, timeoutMs);
  return body().finally(() => (end(), stop.aborted && interrupted.add(gate)));
}

/** @param {unknown} error That of a rollback. RivetKit goes on with it at the next start of `run`, but asks for none. */
async function rollBackLater(error) {
  const gate = handlers.getStore()?.gate;
  await gate?.ctx?.setRunWakeAt?.(Date.now() + delayOfStart(gate.actorId)).catch(gate.report);
  throw error;
}

/** @param {Native} Context The class that runs the operations. */
export function wrapSteps(Context) {
  wrap(Context, "checkEvicted", (context, call) => (checkStop(context), call()));
  wrap(Context, "sleepOrEvict", (context, call) => call().finally(() => checkStop(context)));
  wrap(Context, "executeStep", (context, call, [{ name, timeout = STEP_MS }]) => asWork(context, name, timeout > 0 ? timeout : Infinity, call));
  // A timeout would fail the workflow for a deploy. The step is cut off instead, and runs again.
  wrap(Context, "executeWithTimeout", (_, call, [step]) => call().catch((/** @type {unknown} */ error) => (isLeaving ? step : Promise.reject(error))));
  wrap(Context, "registerRollbackAction", (context, call, args) => {
    const [{ name, rollback }] = args;
    /** @type {(...given: unknown[]) => Promise<unknown>} */
    const undo = (...given) => asWork(context, name, ROLLBACK_MS, () => Promise.resolve(rollback(...given)).catch(rollBackLater));
    if (rollback) args[0] = { name, rollback: undo };
    return call();
  });
}
