// Decides for which actors an outgoing request waits.
//
// The async context may name the wrong actor or none: a job of a shared queue runs in that of the
// job before it. So a request waits for every actor of this process that owes a commit. It waits
// without a limit only for those that are known to take part. A database driver writes too often for that:
// a write to a socket trusts the context of a running handler, and otherwise waits for the actors that have a call.

import { setImmediate as nextTurn } from "node:timers/promises";
import { handlers } from "./handler.mjs";
/** @import { Gate } from "./gate.mjs" */
/** @import { Handler, Outgoing } from "./handler.mjs" */

/** How long the other actors may delay a request. */
const OTHERS_MS = 2000;

/** @type {Set<Gate>} The actors that have a running call, or were used since they last owed nothing. */
export const activeGates = new Set();
/** @type {Set<Gate>} Those that have had a running call since the last look. */
export const calledGates = new Set();
/** @type {WeakSet<Gate>} Those that have used up that time. They delay nobody until their commit ends. */
const lateGates = new WeakSet();
/** @typedef {"all" | "called"} Scope For which other actors an output waits. */
/** @type {{ [scope in Scope]?: Promise<unknown> }} Shared by the requests of one turn of the event loop. */
const nextRounds = {};

/**
 * Notes that the running code uses an actor.
 * @param {Gate} gate
 */
export function noteUse(gate) {
  const handler = handlers.getStore();
  if (handler?.gate === gate) {
    handler.isStillInUse = !gate.ctx;
    if (handler.otherGate?.failure) handler.otherGate = undefined;
  } else if (handler && gate.ctx) handler.otherGate = gate;
  if (gate.ctx) activeGates.add(gate);
}

/** @param {Gate} gate That of a generation that has ended. */
export function dropGate(gate) {
  activeGates.delete(gate);
  calledGates.delete(gate);
}

/**
 * What a request of the running code must wait for, if anything.
 * @param {Outgoing} request
 * @returns {Promise<unknown> | undefined}
 */
export function beforeRequest(request, bytes = 0) {
  const handler = handlers.getStore();
  if (!handler || (isLeftOver(handler) && !request.callsActor)) return withOthers(handler, undefined, "all");
  return withOthers(handler, refusalOf(handler) ?? ownWait(handler, request, bytes), "all");
}

/** The same for a write to a socket. Handlers share those, so it must not wait for a transaction, which may need the socket too. */
export function beforeWrite(isFetch = false) {
  const handler = handlers.getStore();
  const scope = isFetch ? "all" : handler?.isRunning ? undefined : "called";
  if (!handler || isLeftOver(handler)) return withOthers(handler, undefined, scope);
  const span = handler.gate.transactions.of(handler);
  const own = refusalOf(handler) ?? (span ? span.prepared : unlessInTransaction(handler.gate, handler.call));
  const wait = withOthers(handler, own, scope);
  wait?.catch((error) => (handler.refusal = { error }));
  return wait;
}

/**
 * Whether only the async context is left of an actor that has saved everything. A library may have started a timer for the whole process in it.
 * @param {Handler} handler
 */
function isLeftOver({ gate, isRunning, isStillInUse }) {
  return !gate.ctx && !gate.hasEndedUnsaved && !isRunning && !isStillInUse;
}

/** @param {Handler} handler */
const refusalOf = ({ gate }) => gate.failure && Promise.reject(gate.failure);

/**
 * @param {Handler | undefined} handler
 * @param {Promise<unknown> | undefined} own
 * @param {Scope | undefined} scope
 */
function withOthers(handler, own, scope) {
  const waits = [own, handler && otherWait(handler)];
  const hasOthers = scope === "called" ? calledGates.size > 0 : activeGates.size > (handler && activeGates.has(handler.gate) ? 1 : 0);
  if (scope && hasOthers) waits.push((nextRounds[scope] ??= handlers.run(undefined, runRound, scope)));
  return waits.some(Boolean) ? Promise.all(waits) : undefined;
}

/**
 * The wait for the actor of the async context.
 * @param {Handler} handler
 * @param {Outgoing} request
 * @param {number} bytes
 */
function ownWait(handler, { callsActor }, bytes) {
  const { gate } = handler;
  const { marks, transactions } = gate;
  const span = transactions.of(handler);
  if (span) return span.prepared;
  // A mark of its own keeps a generation that was replaced from calling other actors.
  const call = callsActor && gate.phase === "running" && !transactions.current ? ++marks.calls : Math.max(handler.call, marks.lastRunning);
  if (transactions.includes(handler)) return marks.extendTo(call, callsActor);
  const wait = gate.confirm(call, handler, bytes, callsActor);
  if (wait) transactions.heldRequests++;
  return wait && transactions.watch(wait, handler, false);
}

/**
 * The wait for another actor that the running code has used.
 * @param {Handler} handler
 */
function otherWait(handler) {
  const gate = handler.otherGate;
  if (!gate) return undefined;
  if (gate.failure) return Promise.reject(gate.failure);
  // The next job in this context may have nothing to do with that actor.
  const release = () => void (handler.otherGate === gate && (handler.otherGate = undefined));
  const wait = gate.ctx && handlers.run(undefined, () => unlessInTransaction(gate));
  return wait ? wait.then(release) : release();
}

/**
 * Waits for what an actor owes, but not for its transaction, which may await the request.
 * @param {Gate} gate
 * @returns {Promise<unknown> | undefined}
 */
function unlessInTransaction(gate, ownCall = 0) {
  const { marks, transactions: { current, onOpen } } = gate;
  const call = Math.max(ownCall, marks.lastRunning);
  const mark = () => (gate.phase === "starting" || marks.cover(call) ? undefined : marks.extendTo(call));
  if (current) return mark();
  const wait = gate.confirm(call);
  if (wait) gate.transactions.heldRequests++;
  return wait && new Promise((resolve, reject) => {
    const stop = () => void (onOpen.delete(stop) && resolve(mark()));
    onOpen.add(stop);
    wait.then(resolve, reject).finally(() => onOpen.delete(stop));
  });
}

/**
 * Waits for what the actors owe. One that cannot commit fails no request of another.
 * @param {Scope} scope
 */
async function runRound(scope) {
  await nextTurn();
  nextRounds[scope] = undefined;
  /** @type {Map<Gate, Promise<unknown>>} */
  const waits = new Map();
  for (const gate of [...(scope === "all" ? activeGates : calledGates)]) {
    const isOutside = scope === "called" && gate.marks.lastRunning === 0;
    if (isOutside) calledGates.delete(gate);
    if (isOutside || lateGates.has(gate)) continue;
    const wait = !gate.failure && !gate.isSettled(gate.marks.lastRunning) && unlessInTransaction(gate);
    if (wait) waits.set(gate, wait.catch(() => activeGates.delete(gate)).then(() => waits.delete(gate) && lateGates.delete(gate)));
    else if (!gate.transactions.current && gate.marks.lastRunning === 0 && (gate.phase !== "starting" || gate.handlers.size === 0)) activeGates.delete(gate);
  }
  if (waits.size === 0) return;
  await new Promise((resolve) => {
    const timer = setTimeout(resolve, OTHERS_MS);
    void Promise.all(waits.values()).then(() => resolve(clearTimeout(timer)));
  });
  for (const gate of waits.keys()) {
    if (!lateGates.has(gate)) gate.report(`its commit takes more than ${OTHERS_MS} ms, so requests of other actors no longer wait for it`);
    lateGates.add(gate);
  }
}
