// Lets a runner that shuts down finish the work that calls actors, while all its actors still serve. An actor that stops takes no call,
// so those that await each other would stand still until their grace period ends.
//
// Invariant: a call that is held back never runs here, and its refusal says so. A call whose cause is older than the hold is not held back.
// Before an actor moves, its node holds back HTTP calls by the same rule (`socket/generation.rs`), and this module the others.

import { unescape } from "node:querystring";
import { setTimeout as delay } from "node:timers/promises";
import { notBegun } from "./errors.mjs";
import { gateOf } from "./ownership.mjs";
import { isAborted } from "./receipts.mjs";
import { CAUSE, causeIn } from "./traces.mjs";
import { atEnd } from "./wrap.mjs";
/** @import { Gate } from "./gate.mjs" */
/** @import { Handler } from "./handler.mjs" */
/** @import { Callback, Native } from "./wrap.mjs" */

/** The longest hold, and the time between its looks. */
const [HOLD_MS, LOOK_MS] = [10_000, 20];
/** Allows for the clocks of other machines. */
const SLACK_MS = 1000;
/** The time for the node to learn of the shutdown, so that it sends a refused call to the next generation. */
const NOTICE_MS = 100;

/** @type {Set<string>} The names of the actions that have called an actor, and perhaps `onRequest`. Only these are held back. */
const callers = new Set();
/** @type {Map<string, number>} By name, how many run. */
const counts = new Map();
/** @type {WeakMap<Gate, Map<string, number>>} By name, the HTTP calls that are admitted. Their actions do not get the headers. */
const admitted = new WeakMap();
/** @type {WeakMap<Gate, number>} For the actors that are about to move, when the node has first said so. */
const finishing = new WeakMap();
/** @type {{ lastCause: number, ended: Promise<unknown> } | undefined} */
let hold;

/**
 * Tells the callee when the work has begun that awaits this call. No stop waits for the end of `run`, so each of its calls is new work.
 * @param {Headers} headers
 * @param {Handler} handler
 */
export function passCause(headers, { isRunning, isLasting, kind, what, cause, began }) {
  headers.set(CAUSE, `${isRunning && !isLasting ? (cause ?? began) : Date.now()}`);
  if (isRunning && (kind === "call" || kind === "schedule")) callers.add(what);
}

/** @type {(name: string, headers?: Native) => Promise<never> | undefined} */
function refusalOf(name, headers) {
  if (!hold || !callers.has(name) || (causeIn(headers) ?? Infinity) <= hold.lastCause) return undefined;
  return hold.ended.then(() => Promise.reject(notBegun(Boolean(headers))));
}

/** @param {Native} payload That of a node's question about running work. */
export function noteQuestion({ ctx, request }) {
  if (causeIn(request.headers) && !finishing.has(gateOf(ctx))) finishing.set(gateOf(ctx), performance.now());
}

/**
 * Refuses a firing or a call over a connection that is too late for the node to wait for it. RivetKit 2 would not stop while it is held.
 * @param {Gate} gate
 */
function lateRefusalOf(gate) {
  const waited = performance.now() - (finishing.get(gate) ?? Infinity);
  const isLate = waited >= 0 && (isAborted(gate) || (waited >= SLACK_MS / 2 && waited <= HOLD_MS + SLACK_MS));
  return isLate ? delay(NOTICE_MS).then(() => Promise.reject(notBegun(false))) : undefined;
}

/** @type {(counted: Map<string, number>, name: string, step: number) => void} */
const add = (counted, name, step) => void counted.set(name, (counted.get(name) ?? 0) + step);

/** @type {(name: string, callback: Callback) => Callback} */
const counting = (name, callback) => (error, payload) => {
  add(counts, name, 1);
  return atEnd(callback(error, payload), () => add(counts, name, -1));
};

/** @param {Native} callbacks Those of one actor definition, with all other wrappers. */
export function holdLateCalls(callbacks) {
  const { actions, onBeforeConnect, onRequest } = callbacks;
  /** @type {Callback} */
  callbacks.onBeforeConnect = (error, payload) => {
    const path = callers.size > 0 && /^\/action\/([^?]*)/.exec(payload?.request?.uri ?? "")?.[1];
    const name = path && unescape(path);
    if (!name || !callers.has(name)) return onBeforeConnect(error, payload);
    return refusalOf(name, payload.request.headers) ?? onBeforeConnect(error, payload).then((/** @type {unknown} */ result) => {
      const gate = gateOf(payload.ctx);
      const ofActor = admitted.get(gate) ?? new Map();
      admitted.set(gate, ofActor);
      add(ofActor, name, 1);
      return result;
    });
  };
  for (const name of Object.keys(actions)) {
    const action = counting(name, actions[name]);
    /** @type {Callback} */
    actions[name] = (error, payload) => {
      if (!payload?.ctx || !callers.has(name)) return action(error, payload);
      const gate = gateOf(payload.ctx);
      const ofActor = payload.scheduledFire ? undefined : admitted.get(gate);
      if (!ofActor?.get(name)) return refusalOf(name) ?? lateRefusalOf(gate) ?? action(error, payload);
      add(ofActor, name, -1);
      return action(error, payload);
    };
  }
  const request = counting("onRequest", onRequest);
  /** @type {Callback} */
  const holding = (error, payload) => {
    if (!payload?.request || payload.request.uri.startsWith("/inspector/")) return onRequest(error, payload);
    return refusalOf("onRequest", payload.request.headers) ?? request(error, payload);
  };
  callbacks.onRequest &&= holding;
}

/**
 * Holds back new work that calls actors, and waits for the end of the other.
 * @template T
 * @param {() => T} shutDown
 */
export async function afterLastCalls(shutDown) {
  if (callers.size === 0) return shutDown();
  const deadline = performance.now() + HOLD_MS;
  const idle = (async () => {
    do await delay(LOOK_MS);
    while (performance.now() < deadline && [...callers].some((name) => counts.get(name)));
  })();
  hold = { lastCause: Date.now() + SLACK_MS, ended: idle.then(() => delay(NOTICE_MS)).then(() => (hold = undefined)) };
  await idle;
  return shutDown();
}
