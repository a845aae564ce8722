// Knows the work that a move or a shutdown waits for: actions from any caller, firings, and the steps and rollbacks of workflows.
//
// Invariant: work counts until its result may leave, or until its own timeout. What a stop cuts off is reported as a failure.
// Not here: requests and streams, which the node knows itself; messages, which have no timeout (`receipts.mjs`, `last-calls.mjs`).

import { Buffer } from "node:buffer";
import { hasLastMessage, noteQuestion } from "./last-calls.mjs";
import { afterLastSteps, forgetShutdown, isOfWorkflow, isQuestion, noteMove } from "./last-steps.mjs";
import { gateOf } from "./ownership.mjs";
import { reportFailure } from "./reports.mjs";
import { atEnd, wrap } from "./wrap.mjs";
/** @import { Gate } from "./gate.mjs" */
/** @import { Callback, Native } from "./wrap.mjs" */

/** @typedef {{ gate: Gate, kind: string, what: string, began: number, timeoutMs: number }} Work */

/** What is added to the age of a step, and of the last message before a move. So they count as earlier work for all of the node's wait. */
const EARLIER_MS = 10_000;
/** The time between two searches for work that was cut off. */
const SWEEP_MS = 250;

/** @type {Map<Gate, { ctx: Native, works: Set<Work>, stopped?: number }>} The oldest work is first. */
const running = new Map();
/** @type {WeakMap<Gate, number>} */
const gracePeriods = new WeakMap();

/** @type {(ctx: Native, kind: string, what: string, timeoutMs?: number) => () => void} Returns what ends the work. */
export function beginWork(ctx, kind, what, timeoutMs = Infinity) {
  const gate = gateOf(ctx);
  const work = { gate, kind, what, began: performance.now(), timeoutMs };
  const ofActor = running.get(gate) ?? { ctx, works: new Set() };
  running.set(gate, ofActor);
  ofActor.works.add(work);
  return () => void ofActor.works.delete(work);
}

/** @type {(gate: Gate) => Work[]} */
export const workOf = (gate) => [...(running.get(gate)?.works ?? [])].filter(({ began, timeoutMs }) => performance.now() - began < timeoutMs);

/** RivetKit gives up an actor at the end of its grace period, and tells no hook of that. */
function sweep() {
  for (const [gate, ofActor] of running) {
    const [{ ctx }, works, now] = [ofActor, workOf(gate), performance.now()];
    if (works.length > 0 && ctx.aborted()) ofActor.stopped ??= now;
    if (works.length > 0 && now - (ofActor.stopped ?? now) <= (gracePeriods.get(gate) ?? 0)) continue;
    running.delete(gate);
    for (const work of works) reportFailure(ctx, work, { code: "actor.interrupted", cause: "its actor was stopped before it had ended" });
  }
}

/**
 * Notes the actions of one actor definition while they run, and answers the node's question.
 * @param {Native} callbacks
 * @param {number} graceMs
 * @param {number} [timeoutMs] That of an action.
 */
export function noteRunningWork(callbacks, graceMs, timeoutMs) {
  const { actions, onBeforeActionResponse, onMigrate, onRequest } = callbacks;
  /** @type {Callback} */
  callbacks.onMigrate = (error, payload) => onMigrate(error, payload).then(() => void gracePeriods.set(gateOf(payload.ctx), graceMs));
  /** @type {(what: string, callback: Callback) => Callback} */
  const noted = (what, callback) => (error, payload) => {
    if (!payload?.ctx) return callback(error, payload);
    const end = beginWork(payload.ctx, payload.scheduledFire ? "schedule" : "call", what, timeoutMs);
    return atEnd(callback(error, payload), end);
  };
  for (const name of Object.keys(actions)) actions[name] = noted(name, actions[name]);
  callbacks.onBeforeActionResponse &&= noted("onBeforeActionResponse", onBeforeActionResponse);
  /** @type {Callback} */
  const answer = async (error, payload) => {
    if (!isQuestion(payload?.request)) return onRequest(error, payload);
    noteQuestion(payload);
    const gate = gateOf(payload.ctx);
    noteMove(gate, payload.request);
    const ages = hasLastMessage(gate) ? [EARLIER_MS] : workOf(gate).map((work) => performance.now() - work.began + (isOfWorkflow(work) ? EARLIER_MS : 0));
    return { status: 200, body: Buffer.from(ages.length > 0 ? `${Math.ceil(ages.reduce((a, b) => Math.max(a, b)))}` : "") };
  };
  callbacks.onRequest &&= answer;
}

/** @param {Native} native */
export function wrapRunningWork({ CoreRegistry }) {
  setInterval(sweep, SWEEP_MS).unref();
  // RivetKit 3 stops all its actors at once, and first closes their connections.
  wrap(CoreRegistry, "shutdown", (_, call) => afterLastSteps(call, () => [...running.keys()].flatMap(workOf), workOf));
  wrap(CoreRegistry, "serve", (_, call) => (forgetShutdown(), call()));
}
