// Lets a runner that shuts down finish the work that calls actors, while all its actors still serve. An actor that stops takes no call,
// so those that await each other would stand still until their grace period ends.
//
// Invariant: a call whose cause is older than the hold is not held back. The node sends a held HTTP call again. A held firing, message or call over
// a connection is refused only when its actor has begun to stop, and otherwise runs here after the hold.
// Before an actor moves, its node holds back HTTP calls by the same rule (`socket/generation.rs`), and this module the others.

import { unescape } from "node:querystring";
import { setTimeout as delay } from "node:timers/promises";
import { abortedWait, notBegun } from "./errors.mjs";
import { handlers } from "./handler.mjs";
import { gateOf, openGates } from "./ownership.mjs";
import { isAborted, withReceipts } from "./receipts.mjs";
import { CAUSE, causeIn } from "./traces.mjs";
import { wrap } from "./wrap.mjs";
/** @import { Gate } from "./gate.mjs" */
/** @import { Handler } from "./handler.mjs" */
/** @import { Callback, Native } from "./wrap.mjs" */

/** The longest hold, and the time between its looks. */
const [HOLD_MS, LOOK_MS] = [10_000, 20];
/** Allows for the clocks of other machines. */
const SLACK_MS = 1000;
/** The time for the node to learn of the shutdown, so that it sends a refused call to the next generation. */
const NOTICE_MS = 100;
/** A hold lasts this much longer, while the stop begins. The actors of RivetKit 2 may then serve for minutes more, if their pool says so. */
const STOP_MS = 2000;

/** @type {Map<string, Set<string>>} By type, the actions that have called an actor, and perhaps `onRequest` and `run`. Only these are held back. */
const callers = new Map();
/** @type {Set<string>} The types that an actor has called. No other is part of a circle, so it needs no hold to move. */
const callees = new Set();
/** @type {WeakMap<Gate, Map<string, number>>} By name, the HTTP calls that are admitted. Their actions do not get the headers. */
const admitted = new WeakMap();
/** @type {WeakMap<Gate, { lastCause: number, end: number }>} The holds of the actors that are about to move. */
const moving = new WeakMap();
/** @type {WeakMap<Gate, Promise<void>>} What the held work of an actor waits for. It is shared, so that calls keep their order. */
const waits = new WeakMap();
/** @type {{ lastCause: number, ended: Promise<unknown> } | undefined} */
let hold;

/** @type {(gate: Gate) => string} */
const typeOf = (gate) => gate.identity.name();
/** @type {(gate: Gate, name: string) => boolean} */
const isCaller = (gate, name) => callers.get(typeOf(gate))?.has(name) === true;
/** @type {(handler: Handler) => boolean} */
const isLoop = ({ what, isLasting, gate }) => what === "run" && isLasting && !gate.isWorkflow;
/** @type {(handler: Handler) => boolean} */
const hasOpenMessage = ({ messages, uncompleted }) => Boolean(messages?.size || uncompleted?.size);
/** @type {(handler: Handler) => boolean} */
const isAtMessage = (handler) => isLoop(handler) && hasOpenMessage(handler) && !handler.gate.waiters.includes(handler);
/** @type {(gate: Gate) => boolean} Whether its hold waits for a queue loop. */
export const hasLastMessage = (gate) => Boolean(gate.ctx) && isHeld(gate) && isCaller(gate, "run") && [...gate.handlers].some(isAtMessage);

/**
 * Tells the callee when the work has begun that awaits this call. No stop waits for the end of `run`, so only a message makes its calls earlier work.
 * @param {Headers} headers
 * @param {Handler} handler
 */
export function passCause(headers, handler) {
  const { gate, isRunning, isLasting, kind, what, cause, began } = handler;
  const isAwaited = isRunning && (kind === "call" || kind === "schedule" || isAtMessage(handler));
  if (isAwaited) callers.set(typeOf(gate), (callers.get(typeOf(gate)) ?? new Set()).add(what));
  // The hold waits for this work, so it must not hold back its calls.
  const latest = (isAwaited && isHeld(gate) && (hold ?? moving.get(gate))?.lastCause) || Infinity;
  headers.set(CAUSE, `${Math.min(latest, isRunning && !isLasting ? (cause ?? began) : Date.now())}`);
}

/** @type {(headers: Native) => Promise<never> | undefined} */
function refusalOf(headers) {
  if (!hold || (causeIn(headers) ?? Infinity) <= hold.lastCause) return undefined;
  return hold.ended.then(() => Promise.reject(notBegun(true)));
}

/** @param {Native} payload That of a node's question about running work. */
export function noteQuestion({ ctx, request }) {
  const lastCause = causeIn(request.headers);
  if (!lastCause) return;
  const gate = gateOf(ctx);
  if (callees.has(typeOf(gate)) && !moving.has(gate)) moving.set(gate, { lastCause, end: performance.now() + HOLD_MS + STOP_MS });
}

/** @type {(gate: Gate) => boolean} After its own `c.sleep()`, no start need follow that would repeat a refused firing. */
const isHeld = (gate) => !gate.hasAskedToSleep && (Boolean(hold) || performance.now() < (moving.get(gate)?.end ?? 0));

/** @param {Gate} gate Ends with its hold, or fails if it begins to stop. The receipt of a firing then stays for its next start. */
async function outlastHold(gate) {
  do await delay(LOOK_MS);
  while (isHeld(gate) && !isAborted(gate));
  waits.delete(gate);
  if (isAborted(gate) && !gate.hasAskedToSleep) throw notBegun(false);
}

/** @param {Gate} gate */
function waitOf(gate) {
  if (isHeld(gate) && !waits.has(gate)) waits.set(gate, withReceipts(gate, outlastHold(gate)));
  return waits.get(gate);
}

/**
 * Makes the queue seem empty to a loop that calls actors, during a hold. A stop may end such a wait at any time, so no program loses by that.
 * @param {Native} native
 */
export function holdMessages({ Queue }) {
  /** @type {(call: () => Promise<unknown>, options?: { timeoutMs?: number }) => Promise<unknown>} */
  const holding = (call, options) => {
    const handler = handlers.getStore();
    const isIdle = handler && isLoop(handler) && !hasOpenMessage(handler) && !handler.gate.transactions.of(handler);
    const wait = isIdle && options?.timeoutMs === undefined && isCaller(handler.gate, "run") ? waitOf(handler.gate) : undefined;
    return wait ? wait.then(call, () => Promise.reject(abortedWait())) : call();
  };
  wrap(Queue, "nextBatch", (_, call, [options]) => holding(call, options));
  wrap(Queue, "waitForNames", (_, call, [, options]) => holding(call, options));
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
      if (ofActor?.get(name)) return (add(ofActor, name, -1), action(error, payload));
      return waitOf(gate)?.then(() => action(error, payload)) ?? action(error, payload);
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
 * @param {() => { gate: Gate, what: string }[]} running The work that is not past its timeout.
 */
export async function afterLastCalls(shutDown, running) {
  if (callers.size === 0) return shutDown();
  const start = performance.now();
  const isBusy = () => [...openGates.values()].flat().some((gate) => hasRequest(gate) || hasLastMessage(gate)) || running().some(({ gate, what }) => isCaller(gate, what));
  const idle = (async () => {
    do await delay(LOOK_MS);
    while (performance.now() < start + HOLD_MS && isBusy());
  })();
  hold = { lastCause: Date.now() + SLACK_MS, ended: idle.then(() => delay(NOTICE_MS)) };
  await idle;
  setTimeout(() => (hold = undefined), STOP_MS).unref();
  return shutDown();
}
