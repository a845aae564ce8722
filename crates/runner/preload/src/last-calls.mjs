// Lets a runner that shuts down finish the work that calls actors, while all its actors still serve. An actor that stops takes no call,
// so those that await each other would stand still until their grace period ends.
//
// Invariant: a call that is held back never runs here, and its refusal says so. A call whose cause is older than the hold is not held back.
// Before an actor moves, its node holds back HTTP calls by the same rule (`socket/generation.rs`), and this module the others.

import { unescape } from "node:querystring";
import { setTimeout as delay } from "node:timers/promises";
import { notBegun } from "./errors.mjs";
import { gateOf, openGates } from "./ownership.mjs";
import { isAborted } from "./receipts.mjs";
import { CAUSE, causeIn } from "./traces.mjs";
/** @import { Gate } from "./gate.mjs" */
/** @import { Handler } from "./handler.mjs" */
/** @import { Callback, Native } from "./wrap.mjs" */

/** The longest hold, and the time between its looks. */
const [HOLD_MS, LOOK_MS] = [10_000, 20];
/** Allows for the clocks of other machines. */
const SLACK_MS = 1000;
/** The time for the node to learn of the shutdown, so that it sends a refused call to the next generation. */
const NOTICE_MS = 100;
/** Calls are refused for this long while RivetKit stops its actors. Those of RivetKit 2 may serve for minutes more, if their pool says so. */
const STOP_MS = 2000;

/** @type {Map<string, Set<string>>} By type, the actions that have called an actor, and perhaps `onRequest`. Only these are held back. */
const callers = new Map();
/** @type {Set<string>} The types that an actor has called. No other is part of a circle, so its connections and firings are left alone. */
const callees = new Set();
/** @type {WeakMap<Gate, Map<string, number>>} By name, the HTTP calls that are admitted. Their actions do not get the headers. */
const admitted = new WeakMap();
/** @type {WeakMap<Gate, number>} For the actors that are about to move, when the node has first said so. */
const finishing = new WeakMap();
/** @type {{ lastCause: number, ended: Promise<unknown> } | undefined} */
let hold;

/** @type {(gate: Gate) => string} */
const typeOf = (gate) => gate.identity.name();
/** @type {(gate: Gate, name: string) => boolean} */
const isCaller = (gate, name) => callers.get(typeOf(gate))?.has(name) === true;

/**
 * Tells the callee when the work has begun that awaits this call. No stop waits for the end of `run`, so each of its calls is new work.
 * @param {Headers} headers
 * @param {Handler} handler
 */
export function passCause(headers, { gate, isRunning, isLasting, kind, what, cause, began }) {
  headers.set(CAUSE, `${isRunning && !isLasting ? (cause ?? began) : Date.now()}`);
  if (isRunning && (kind === "call" || kind === "schedule")) callers.set(typeOf(gate), (callers.get(typeOf(gate)) ?? new Set()).add(what));
}

/** @type {(headers?: Native) => Promise<never> | undefined} */
function refusalOf(headers) {
  if (!hold || (causeIn(headers) ?? Infinity) <= hold.lastCause) return undefined;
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

/** @param {Native} callbacks Those of one actor definition, with all other wrappers. */
export function holdLateCalls(callbacks) {
  const { actions, onBeforeConnect, onRequest } = callbacks;
  /** @type {Callback} */
  callbacks.onBeforeConnect = (error, payload) => {
    if (!payload?.request) return onBeforeConnect(error, payload);
    const [gate, { uri, headers }] = [gateOf(payload.ctx), payload.request];
    if (causeIn(headers)) callees.add(typeOf(gate));
    const path = callers.size > 0 && /^\/action\/([^?]*)/.exec(uri)?.[1];
    const name = path && unescape(path);
    if (!name || !isCaller(gate, name)) return onBeforeConnect(error, payload);
    return refusalOf(headers) ?? onBeforeConnect(error, payload).then((/** @type {unknown} */ result) => {
      const ofActor = admitted.get(gate) ?? new Map();
      admitted.set(gate, ofActor);
      add(ofActor, name, 1);
      return result;
    });
  };
  for (const name of Object.keys(actions)) {
    const action = actions[name];
    /** @type {Callback} */
    actions[name] = (error, payload) => {
      const gate = payload?.ctx && gateOf(payload.ctx);
      if (!gate || !isCaller(gate, name)) return action(error, payload);
      const ofActor = payload.scheduledFire ? undefined : admitted.get(gate);
      if (ofActor?.get(name)) add(ofActor, name, -1);
      else if (callees.has(typeOf(gate))) return refusalOf() ?? lateRefusalOf(gate) ?? action(error, payload);
      return action(error, payload);
    };
  }
  /** @type {Callback} */
  const holding = (error, payload) => {
    if (!payload?.request || payload.request.uri.startsWith("/inspector/")) return onRequest(error, payload);
    return (isCaller(gateOf(payload.ctx), "onRequest") && refusalOf(payload.request.headers)) || onRequest(error, payload);
  };
  callbacks.onRequest &&= holding;
}

/** @type {(gate: Gate) => boolean} */
const hasRequest = (gate) => Boolean(gate.ctx) && isCaller(gate, "onRequest") && [...gate.handlers].some(({ what }) => what === "onRequest");

/**
 * Holds back new work that calls actors, and waits for the end of the other.
 * @template T
 * @param {() => T} shutDown
 * @param {() => { gate: Gate, what: string, began: number }[]} running The work that is not past its timeout.
 */
export async function afterLastCalls(shutDown, running) {
  if (callers.size === 0) return shutDown();
  const start = performance.now();
  // Connections keep bringing new work to a type that no actor calls.
  const isBusy = () => [...openGates.values()].flat().some(hasRequest) ||
    running().some(({ gate, what, began }) => isCaller(gate, what) && (began <= start + LOOK_MS || callees.has(typeOf(gate))));
  const idle = (async () => {
    do await delay(LOOK_MS);
    while (performance.now() < start + HOLD_MS && isBusy());
  })();
  hold = { lastCause: Date.now() + SLACK_MS, ended: idle.then(() => delay(NOTICE_MS)) };
  await idle;
  setTimeout(() => (hold = undefined), STOP_MS).unref();
  return shutDown();
}
