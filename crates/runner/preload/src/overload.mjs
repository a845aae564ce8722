// Limits the calls in flight of an actor, and drops those that have waited for it until their caller has gone.
//
// Invariant: a call is refused only before it has done anything: at its start, or at a transaction with which it begins.

import process from "node:process";
import { Attempt } from "./attempts.mjs";
import { errorForCaller } from "./errors.mjs";
import { handlers } from "./handler.mjs";
import { gateOf } from "./ownership.mjs";
import { KV_WRITES, SCHEDULE_WRITES } from "./versions.mjs";
import { wrap } from "./wrap.mjs";
/** @import { Gate } from "./gate.mjs" */
/** @import { Handler } from "./handler.mjs" */
/** @import { Callback, Native } from "./wrap.mjs" */

/** Of one actor: the calls in flight, and the transactions that wait. */
const [CALLS_MAX, TRANSACTIONS_MAX] = [10_000, 1024];
/** A call that has waited less runs also without its caller, who may have sent it just before closing a page. */
const WAIT_MIN_MS = 1000;
/** For how long a list of the connections is used. */
const LIST_MS = 100;

/** @typedef {{ calls: number, transactions: number, listed: number, conns?: Set<string> }} Load */
/** @typedef {{ ctx: Native, conn: Native, load: Load, arrived: number, timeoutMs: number }} Call */

/** @type {WeakMap<Gate, Load>} */
const loads = new WeakMap();
/** @type {WeakMap<object, Call>} By their payloads. */
const calls = new WeakMap();
/** @type {Map<Handler | undefined, { call: Call, edits: number }>} The calls that have just begun, and have neither written nor waited. */
const fresh = new Map();
/** @type {WeakSet<any>} The handlers of those that have only asked for a transaction since. */
const droppable = new WeakSet();

/** @param {Gate} gate */
function loadOf(gate) {
  let load = loads.get(gate);
  if (!load) loads.set(gate, (load = { calls: 0, transactions: 0, listed: -Infinity }));
  return load;
}

/** @type {(message: string) => Error} */
const overloaded = (message) => errorForCaller("actor_overloaded", message);
/** @type {(gate: Gate) => string} The node knows these words. It records no answer that has them, and tries a send again. */
const notStarted = ({ actorId }) => `actor ${actorId} has not started the call`;
const dropped = () => overloaded("the call has not run, because its caller stopped waiting before its turn");

/** @param {Call} call RivetKit gives each HTTP call a connection, too, and removes that when its caller leaves. */
function hasLeft({ ctx, conn, load, arrived, timeoutMs }) {
  const now = performance.now();
  if (now - arrived < WAIT_MIN_MS) return false;
  if (now - load.listed > LIST_MS) [load.listed, load.conns] = [now, new Set(ctx.conns().map((/** @type {Native} */ one) => one.id()))];
  return now - arrived >= timeoutMs || !load.conns?.has(conn.id());
}

/** @type {(callbacks: Native, change: (action: Callback) => Callback) => Native} */
const withActions = (callbacks, change) => ({
  ...callbacks,
  actions: callbacks.actions && Object.setPrototypeOf(Object.fromEntries(Object.entries(callbacks.actions).map(([name, action]) => [name, change(action)])), null),
});

/** @type {(gate: Gate, thrown: unknown) => void} For the error of a call that has run. It may pass on the refusal of another call to the same actor. */
function hideRefusal(gate, thrown) {
  if (thrown instanceof Error && thrown.message.includes(notStarted(gate))) thrown.message = thrown.message.replaceAll(notStarted(gate), "an inner call was refused");
}

/** @type {(callbacks: Native) => Native} The error of this hook is the answer of a call that has run, too. */
const withResponseHook = ({ onBeforeActionResponse: hook, ...others }) => ({
  ...others,
  /** @type {Callback | undefined} */
  onBeforeActionResponse: hook && ((error, payload) => {
    const answer = hook(error, payload);
    answer.catch((/** @type {unknown} */ thrown) => payload?.ctx && hideRefusal(gateOf(payload.ctx), thrown));
    return answer;
  }),
});

/** @type {(callbacks: Native, timeoutMs?: number) => Native} Goes around all that a call waits for. Firings have no connection, and always run. */
export const withLimit = (callbacks, timeoutMs = Infinity) => withActions(withResponseHook(callbacks), (action) => (error, payload) => {
  if (!payload?.conn) return action(error, payload);
  const { ctx, conn } = payload;
  const gate = gateOf(ctx);
  const load = loadOf(gate);
  if (load.calls >= CALLS_MAX) return Promise.reject(overloaded(`${notStarted(gate)}: it has ${CALLS_MAX} calls in flight`));
  if (load.transactions >= TRANSACTIONS_MAX) return Promise.reject(overloaded(`${notStarted(gate)}: its queue is full, ${TRANSACTIONS_MAX} transactions wait`));
  calls.set(payload, { ctx, conn, load, arrived: performance.now(), timeoutMs });
  load.calls++;
  const answer = action(error, payload);
  answer.then(() => load.calls--, (/** @type {unknown} */ thrown) => {
    load.calls--;
    hideRefusal(gate, thrown);
  });
  return answer;
});

/** @type {(callbacks: Native) => Native} Goes directly around the program's actions. */
export const withoutAbandoned = (callbacks) => withActions(callbacks, (action) => (error, payload) => {
  const [call, handler] = [calls.get(payload), handlers.getStore()];
  if (!call || !handler) return action(error, payload);
  if (hasLeft(call)) return Promise.reject(dropped());
  // Only a call behind a waiting transaction is dropped later.
  if (call.load.transactions === 0) return action(error, payload);
  // That is after all promise jobs, and before any I/O can end.
  queueMicrotask(() => process.nextTick(() => fresh.delete(handler)));
  fresh.set(handler, { call, edits: handler.gate.edits });
  return action(error, payload);
});

/** @param {Handler | undefined} handler */
function noteAction(handler) {
  fresh.delete(handler);
  droppable.delete(handler);
}

/** @param {Native} native Must run around the input gate, where transactions wait. */
export function wrapOverload({ ActorContext, ConnHandle, JsNativeDatabase, Kv, Queue, Schedule }) {
  /** @type {(self: Native, beginTransaction: () => Promise<Native>) => Promise<Native>} */
  const begin = async (_, beginTransaction) => {
    const handler = handlers.getStore();
    if (!handler) return beginTransaction();
    const [{ gate }, first, load] = [handler, fresh.get(handler), loadOf(handler.gate)];
    noteAction(handler);
    const isFirst = load.transactions > 0 && first && !handler.statements && !gate.findChange() && gate.edits === first.edits;
    // The call may do more while it waits.
    const attempt = isFirst ? (handler.attempt ??= new Attempt(handler)) : undefined;
    if (isFirst) droppable.add(handler);
    load.transactions++;
    const transaction = await beginTransaction().finally(() => load.transactions--);
    if (!isFirst || !droppable.has(handler) || attempt?.isChanged || handler.hasSent || !hasLeft(first.call)) return transaction;
    await transaction.rollback();
    throw dropped();
  };
  wrap(JsNativeDatabase, "beginTransaction", begin);
  wrap(ActorContext, "beginStateTransaction", begin);
  for (const [type, names] of [[ActorContext, "broadcast"], [ConnHandle, "send"], [Kv, KV_WRITES], [Queue, "send"], [Schedule, SCHEDULE_WRITES]]) {
    wrap(type, names, (_, call) => (noteAction(handlers.getStore()), call()));
  }
}
