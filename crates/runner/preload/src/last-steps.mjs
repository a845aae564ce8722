// Says when a workflow must wait before its next step, because its actor is about to stop. A step that began then could be cut off, and run again.
//
// Invariant: a stop waits for the steps that run, so a workflow goes on as long as that work may await it.
// Not here: how it waits, and what it does after the stop has begun (`workflow-steps.mjs`).

import { setTimeout as delay } from "node:timers/promises";
import { afterLastCalls, callsBy, callsOf } from "./last-calls.mjs";
import { causeIn } from "./traces.mjs";
/** @import { Gate } from "./gate.mjs" */
/** @import { Work } from "./running.mjs" */
/** @import { Native } from "./wrap.mjs" */

/** A shutdown takes work that begins so soon after its signal for earlier work, and a node waits for any call of this age. */
const LONG_MS = 1000;
/** While the last calls finish, one of this age may be awaiting the workflow. */
const WAITING_MS = 250;
/** A node repeats its question much sooner, unless it waits for a call. */
const QUESTION_MS = 2000;
/** The actors of RivetKit 2 may serve for minutes after the shutdown has begun, if their pool says so. */
const STOP_MS = 10_000;
const LOOK_MS = 20;

/** @type {WeakMap<Gate, { first: number, last: number, finishes?: number }>} The times of a node's questions, and of the first that says that the actor finishes. */
const moves = new WeakMap();
/** @type {((gate: Gate) => boolean) | undefined} During a shutdown, whether a workflow goes on. */
let goesOn;
/** @type {NodeJS.Timeout | undefined} */
let endTimer;

/** @type {(work: Work) => boolean} Whether it is a step, or the rollback of one. */
export const isOfWorkflow = ({ kind }) => kind === "background";
/** @type {(work: Work) => boolean} */
const hasCalled = ({ gate, began }) => (callsBy.get(gate) ?? 0) >= began;

/**
 * @param {Gate} gate
 * @param {number} ms
 */
function hasCallOfAge(gate, ms) {
  const now = Date.now();
  return gate.handlers.values().some(({ kind, what, began, timeoutMs }) => (kind === "call" || kind === "schedule") && what !== "onWebSocket" && now - began >= ms && now - began < timeoutMs);
}

/** @type {(gate: Gate, since: number) => boolean} Whether the last calls, which finish since that time, may be awaiting its workflow. */
const delaysLastCall = (gate, since) => performance.now() - since >= WAITING_MS && hasCallOfAge(gate, WAITING_MS);

/**
 * @param {Gate} gate
 * @param {Native} request A node's question about running work.
 */
export function noteMove(gate, { headers }) {
  const now = performance.now();
  const { first = now, finishes = causeIn(headers) && now } = moves.get(gate) ?? {};
  moves.set(gate, { first, last: now, finishes });
}

/**
 * @param {Gate} gate
 * @param {(gate: Gate) => Work[]} workOf
 */
export function isStepHeld(gate, workOf) {
  const move = moves.get(gate);
  const isMoving = move && performance.now() - move.last < QUESTION_MS;
  if (!isMoving) return goesOn?.(gate) === false;
  if (workOf(gate).some(({ began }) => began < move.first)) return false;
  return !(move.finishes ? delaysLastCall(gate, move.finishes) : hasCallOfAge(gate, LONG_MS));
}

/**
 * Waits for the work that runs, and then for the steps that have begun meanwhile.
 * @template T
 * @param {() => Promise<T>} shutDown
 * @param {() => Work[]} allWork
 * @param {(gate: Gate) => Work[]} workOf
 */
export async function afterLastSteps(shutDown, allWork, workOf) {
  /** @type {(work: Work | undefined) => boolean} */
  const runs = (work) => !!work && workOf(work.gate).includes(work);
  const last = performance.now() + LONG_MS;
  for (; ; await delay(LOOK_MS)) {
    const earlier = allWork().find(({ began }) => began <= last);
    if (!earlier) break;
    goesOn = () => runs(earlier);
  }
  const heldAt = performance.now();
  /** @type {(work: Work) => boolean} */
  const isOlder = (work) => isOfWorkflow(work) && work.began <= heldAt;
  for (; ; await delay(LOOK_MS)) {
    // A later step that calls actors may await a workflow that is held.
    const steps = allWork().filter((work) => isOlder(work) || (isOfWorkflow(work) && !hasCalled(work)));
    if (steps.length === 0) break;
    const [caller] = steps.filter(hasCalled).sort((a, b) => a.began - b.began);
    goesOn = (gate) => workOf(gate).some(isOlder) || (runs(caller) && (callsOf.get(gate) ?? 0) >= caller.began);
  }
  const finishes = performance.now();
  goesOn = (gate) => delaysLastCall(gate, finishes);
  return afterLastCalls(() => {
    goesOn = () => false;
    // RivetKit's own shutdown may return before its actors have begun to stop.
    endTimer = setTimeout(endHold, STOP_MS).unref();
    return shutDown();
  }, allWork);
}

export function endHold() {
  clearTimeout(endTimer);
  goesOn = undefined;
}
