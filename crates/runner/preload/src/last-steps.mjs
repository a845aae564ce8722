// Says when a workflow must wait before its next step, because its actor is about to stop. A step that began then could be cut off, and run again.
//
// Invariant: while another runner could take it, a workflow waits only for its own actor, or for a second. Others may await it, and its deadlines run on.
// Not here: how a step waits (`workflow-steps.mjs`).

import { setTimeout as delay } from "node:timers/promises";
import { afterLastCalls } from "./last-calls.mjs";
import { askNode, evictionMs, hasOtherRunner } from "./serving.mjs";
import { causeIn } from "./traces.mjs";
import { features } from "./versions.mjs";
/** @import { Gate } from "./gate.mjs" */
/** @import { Work } from "./running.mjs" */
/** @import { Native } from "./wrap.mjs" */

/** The request with which a node asks for the age of the oldest work, in ms. The body is empty if there is none. */
const QUESTION = "/inspector/clinch-running";
/** Its header with the key of this runner. A node removes it from the raw request of a caller, which can have the same path here. */
const RUNNER = "x-clinch-runner";
/** A shutdown takes work that begins so soon after its signal for earlier work, and a node waits for any call of this age. */
const LONG_MS = 1000;
/** While the last calls of an actor finish, one of this age may be awaiting its workflow. */
const WAITING_MS = 250;
/** A node repeats its question much sooner, unless it waits for a call. */
const QUESTION_MS = 2000;
/** RivetKit's shutdown returns before its actors have begun to stop. Those of RivetKit 2 may even serve for minutes more, if their pool says so. */
const STOP_MS = 10_000;
/** For so long, the workflows of a last runner go on for actors that await them. */
const CALLED_MS = 50_000;
const LOOK_MS = 20;

/** @type {WeakMap<Gate, { first: number, last: number, finishes?: number }>} The times of a node's questions, and of the first that says that the actor finishes. */
const moves = new WeakMap();
/** @type {string | undefined} RivetKit hides it. */
let runnerKey;
/** @type {(gate: Gate) => boolean} Whether a shutdown holds its workflow. */
let isHeld = () => false;
/** Whether a shutdown waits for later steps. What they await may be held or stopped. */
export let isLeaving = false;

/** @type {(work: Work) => boolean} Whether it is a step, or the rollback of one. */
export const isOfWorkflow = ({ kind }) => kind === "background";
/** @type {(request?: Native) => boolean} */
export const isQuestion = (request) => request?.uri === QUESTION && RUNNER in request.headers;

/**
 * @param {Gate} gate
 * @param {number} ms
 */
function hasCallOfAge(gate, ms, isOfActor = false) {
  const now = Date.now();
  const calls = gate.handlers.values().filter(({ kind, what, cause }) => (kind === "call" || kind === "schedule") && what !== "onWebSocket" && (cause || !isOfActor));
  return calls.some(({ began, timeoutMs }) => now - began >= ms && now - began < timeoutMs);
}

/** @type {(gate: Gate, since: number) => boolean} Whether the last calls, which finish since that time, may be awaiting its workflow. */
const delaysLastCall = (gate, since) => performance.now() - since >= WAITING_MS && hasCallOfAge(gate, WAITING_MS);

/**
 * @param {Gate} gate
 * @param {Native} request A question about running work.
 */
export function noteMove(gate, { headers }) {
  const now = performance.now();
  const { first = now, finishes = causeIn(headers) && now } = moves.get(gate) ?? {};
  moves.set(gate, { first, last: now, finishes });
  runnerKey = headers[RUNNER];
}

/**
 * A workflow goes on as long as work that the move waits for may await it.
 * @param {Gate} gate
 * @param {(gate: Gate) => Work[]} workOf
 */
export function isStepHeld(gate, workOf) {
  const [move, now] = [moves.get(gate), performance.now()];
  if (!move || now - move.last >= QUESTION_MS) return isHeld(gate);
  if (workOf(gate).some(({ began }) => began < move.first)) return false;
  return !(move.finishes ? delaysLastCall(gate, move.finishes) : hasCallOfAge(gate, LONG_MS));
}

/** @param {Gate} gate One that runs here. Returns whether the node now moves all actors to other runners. */
async function drainRunner(gate) {
  if (!runnerKey) await askNode(`/gateway/${gate.actorId}${QUESTION}`);
  return !!runnerKey && (await hasOtherRunner(runnerKey)) && (await askNode(`/runners/${encodeURIComponent(runnerKey)}/drain`, "{}"))?.status === 200;
}

/**
 * Holds the workflows until no step runs. If that takes long, the node moves each actor when it is ready. Without another runner, all serve here until then.
 * @param {() => Work | undefined} findStep
 */
async function untilNoStep(findStep) {
  const began = performance.now();
  isHeld = (gate) => performance.now() > began + CALLED_MS || !hasCallOfAge(gate, WAITING_MS, true);
  if (findStep() && !features.stopsItsActors && (await evictionMs()) > 0) return;
  for (let nextTry = began + LONG_MS, step; (step = findStep()); await delay(LOOK_MS)) {
    if (performance.now() < nextTry) continue;
    isLeaving = true;
    const isDrained = await drainRunner(step.gate);
    if (isDrained) isHeld = () => false;
    nextTry = isDrained ? Infinity : performance.now() + LONG_MS;
  }
}

/**
 * Waits for the work that runs, then for the steps that have begun meanwhile, and then for the calls between actors.
 * @param {() => Promise<void>} shutDown
 * @param {() => Work[]} allWork
 * @param {(gate: Gate) => Work[]} workOf
 */
export async function afterLastSteps(shutDown, allWork, workOf) {
  const last = performance.now() + LONG_MS;
  for (; ; await delay(LOOK_MS)) {
    const earlier = allWork().find(({ began }) => began <= last);
    if (!earlier) break;
    isHeld = () => !workOf(earlier.gate).includes(earlier);
  }
  await untilNoStep(() => allWork().find(isOfWorkflow));
  const finishes = performance.now();
  isHeld = (gate) => !delaysLastCall(gate, finishes);
  return afterLastCalls(() => {
    const end = performance.now() + STOP_MS;
    isHeld = () => performance.now() < end;
    return shutDown();
  }, allWork);
}

/** A process may start another registry after a shutdown. */
export function forgetShutdown() {
  [isHeld, isLeaving, runnerKey] = [() => false, false, undefined];
}
