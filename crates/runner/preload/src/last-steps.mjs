// Says when a workflow must wait before its next step, because its actor is about to stop. A step that began then could be cut off, and run again.
//
// Invariant: a workflow waits only for its own actor, or for a second. Others may await it, and its deadlines run on. So a runner that shuts down
// while steps run has itself drained, and each actor leaves when it is ready.
// Not here: how a step waits (`workflow-steps.mjs`).

import { setTimeout as delay } from "node:timers/promises";
import { afterLastCalls } from "./last-calls.mjs";
import { isAborted } from "./receipts.mjs";
import { askNode, evictionMs } from "./serving.mjs";
import { causeIn } from "./traces.mjs";
import { features } from "./versions.mjs";
/** @import { Gate } from "./gate.mjs" */
/** @import { Work } from "./running.mjs" */
/** @import { Native } from "./wrap.mjs" */

/** The request with which a node asks for the age of the oldest work, in ms. The body is empty if there is none. */
export const QUESTION = "/inspector/clinch-running";
/** A node adds this header with the key of this runner, if the question comes through a gateway. */
const RUNNER = "x-clinch-runner";
/** A shutdown takes work that begins so soon after its signal for earlier work, and a node waits for any call of this age. */
const LONG_MS = 1000;
/** While the last calls of an actor finish, one of this age may be awaiting its workflow. */
const WAITING_MS = 250;
/** A node repeats its question much sooner, unless it waits for a call. */
const QUESTION_MS = 2000;
/** RivetKit's shutdown returns before its actors have begun to stop. Those of RivetKit 2 may even serve for minutes more, if their pool says so. */
const STOP_MS = 10_000;
const LOOK_MS = 20;

/** @type {WeakMap<Gate, { first: number, last: number, finishes?: number }>} The times of a node's questions, and of the first that says that the actor finishes. */
const moves = new WeakMap();
/** @type {WeakMap<Gate, string>} */
const runnerKeys = new WeakMap();
/** Whether a shutdown holds all workflows. */
let holdsAll = () => false;
/** Whether this runner has had itself drained. What a step awaits may then find no other runner. */
export let isLeaving = false;

/** @type {(work: Work) => boolean} Whether it is a step, or the rollback of one. */
export const isOfWorkflow = ({ kind }) => kind === "background";

/**
 * @param {Gate} gate
 * @param {number} ms
 */
function hasCallOfAge(gate, ms) {
  const now = Date.now();
  return gate.handlers.values().some(({ kind, what, began, timeoutMs }) => (kind === "call" || kind === "schedule") && what !== "onWebSocket" && now - began >= ms && now - began < timeoutMs);
}

/**
 * @param {Gate} gate
 * @param {Native} request A question about running work.
 */
export function noteMove(gate, { headers }) {
  const now = performance.now();
  const { first = now, finishes = causeIn(headers) && now } = moves.get(gate) ?? {};
  moves.set(gate, { first, last: now, finishes });
  if (headers[RUNNER]) runnerKeys.set(gate, headers[RUNNER]);
}

/**
 * A workflow goes on as long as work that the move waits for may await it.
 * @param {Gate} gate
 * @param {(gate: Gate) => Work[]} workOf
 */
export function isStepHeld(gate, workOf) {
  const [move, now] = [moves.get(gate), performance.now()];
  if (!move || now - move.last >= QUESTION_MS) return holdsAll();
  if (workOf(gate).some(({ began }) => began < move.first)) return false;
  return !(move.finishes ? now - move.finishes >= WAITING_MS && hasCallOfAge(gate, WAITING_MS) : hasCallOfAge(gate, LONG_MS));
}

/** @param {number} ms */
function holdAll(ms) {
  const end = performance.now() + ms;
  holdsAll = () => performance.now() < end;
}

/** @param {Gate} gate One that runs here. Returns whether the node has agreed. */
async function drainRunner(gate) {
  if (!features.stopsItsActors && (await evictionMs()) > 0) return false;
  await askNode(`/gateway/${gate.actorId}${QUESTION}`);
  const key = runnerKeys.get(gate);
  return !!key && (await askNode(`/runners/${encodeURIComponent(key)}/drain`, "{}"))?.status === 200;
}

/**
 * Waits for the work that runs, then for the calls between actors, and then for the steps that have begun meanwhile.
 * @param {() => Promise<void>} shutDown
 * @param {() => Work[]} allWork
 * @param {(gate: Gate) => Work[]} workOf
 */
export async function afterLastSteps(shutDown, allWork, workOf) {
  const last = performance.now() + LONG_MS;
  for (; ; await delay(LOOK_MS)) {
    const earlier = allWork().find(({ began }) => began <= last);
    if (!earlier) break;
    holdsAll = () => !workOf(earlier.gate).includes(earlier);
  }
  holdAll(LONG_MS);
  const stop = () => (holdAll(STOP_MS), shutDown());
  await afterLastCalls(async () => {
    const step = allWork().find((work) => isOfWorkflow(work) && !isAborted(work.gate));
    isLeaving = !!step && (await drainRunner(step.gate));
    if (!isLeaving) await stop();
    return isLeaving;
  }, allWork);
  if (!isLeaving) return;
  while (allWork().some(isOfWorkflow)) await delay(LOOK_MS);
  await stop();
}

/** A process may start another registry after a shutdown. */
export function forgetShutdown() {
  holdAll(0);
  isLeaving = false;
}
