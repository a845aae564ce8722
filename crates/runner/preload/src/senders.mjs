// Decides for which actors a request, a query or a write to a socket waits.
//
// Invariant: a request leaves only after the changes of the actor in whose async context it starts, and of one whose `c` was just used there.
// The other waits have a time limit, promise nothing and fail nothing.

import { setImmediate as nextTurn } from "node:timers/promises";
import { noteChange } from "./attempts.mjs";
import { handlers } from "./handler.mjs";
import { limitBorrower } from "./pools.mjs";
import { reportFailure } from "./reports.mjs";
/** @import { Gate } from "./gate.mjs" */
/** @import { Handler } from "./handler.mjs" */

/** How long one commit may delay writes to sockets, and the requests of other actors. The gates in `late` have used that up. */
const SOCKET_LIMIT = { ms: 250, late: new WeakSet(), isOfSocket: true };
const OTHERS_LIMIT = { ms: 2000, late: new WeakSet(), isOfSocket: false };

/** @type {Set<Gate>} The actors that have a running call, or were used since they last owed nothing. */
export const activeGates = new Set();
/** @type {Promise<unknown> | undefined} Shared by the requests of one turn of the event loop. */
let nextRound;
/** @type {WeakMap<object, { began: number, count: number, end: Promise<void> }>} The last time limit on each wait. The writes of one millisecond share it. */
const limits = new WeakMap();
/** @type {WeakMap<Gate, number>} The writes to sockets that have left before their commit, and are not reported yet. */
const earlyWrites = new WeakMap();
const EARLY_WRITE = "a write to a socket has left before the changes of its actor were committed. Await c.saveState({ immediate: true }) before it";

/** @param {Gate} gate The running code uses this actor. */
export function noteUse(gate) {
  const handler = handlers.getStore();
  if (handler?.gate === gate && !handler.isDetached) {
    handler.isStillInUse = !gate.ctx;
    if (handler.otherGate?.failure) handler.otherGate = undefined;
  } else if (handler && (gate.ctx || handler.isDetached)) handler.otherGate = gate;
  if (gate.ctx) activeGates.add(gate);
}

/** @returns {Promise<unknown> | undefined} What a request of the running code must wait for, if anything. */
export function beforeRequest(callsActor = false, bytes = 0) {
  const handler = handlers.getStore();
  if (callsActor) noteChange();
  const waits = handler ? [ownWait(handler, callsActor, bytes), otherWait(handler)] : [];
  if (activeGates.size > (handler && activeGates.has(handler.gate) ? 1 : 0)) waits.push((nextRound ??= handlers.run(undefined, runRound)));
  return waits.some(Boolean) ? Promise.all(waits) : undefined;
}

/** @param {Handler} handler The same for its query through a driver. Other actors do not delay that. */
export function beforeQuery(handler) {
  const waits = [ownWait(handler, false, 0), otherWait(handler)];
  return waits.some(Boolean) ? Promise.all(waits) : undefined;
}

/** The same for a write to a socket. It never rejects, because the socket may carry the bytes of others. */
export function beforeWrite(isChange = true) {
  if (isChange) noteChange();
  const handler = handlers.getStore();
  if (handler && !handler.isDetached && (handler.gate.failure || SOCKET_LIMIT.late.has(handler.gate))) noteEarlyWrites(handler.gate, 1);
  const waits = [handler?.gate, handler?.otherGate].map((gate) => gate && limitedWait(gate, SOCKET_LIMIT));
  return waits.every(Boolean) ? Promise.all(waits) : waits.find(Boolean);
}

/** @type {(gate: Gate, count: number) => void} Those of one turn of the event loop share a report. */
function noteEarlyWrites(gate, count) {
  const [{ ctx }, before] = [gate, earlyWrites.get(gate)];
  if (!ctx) return;
  earlyWrites.set(gate, (before ?? 0) + count);
  if (before) return;
  void nextTurn().then(() => {
    reportFailure(ctx, { kind: "background", what: "socket" }, { code: "actor.write_before_commit", cause: EARLY_WRITE, count: earlyWrites.get(gate) });
    earlyWrites.delete(gate);
  });
}

/** @type {(handler: Handler, callsActor: boolean, bytes: number) => Promise<unknown> | undefined} */
function ownWait(handler, callsActor, bytes) {
  const { gate } = handler;
  // A library may have started a timer for the whole process in an actor that has since saved everything and stopped.
  const isLeftOver = !gate.ctx && !gate.hasEndedUnsaved && !handler.isRunning && !handler.isStillInUse;
  if (handler.isDetached || (isLeftOver && !callsActor)) return undefined;
  if (gate.failure) return Promise.reject(gate.failure);
  handler.hasSent = true;
  handler.attempt?.beforeRequest?.();
  const span = gate.transactions.of(handler);
  const commit = span ? span.prepared : gate.transactions.includes(handler) || gate.mayPassTransaction(handler) ? undefined : gate.confirm(callsActor, bytes);
  const own = gate.ownTransactions.beforeOutput(handler);
  return limitBorrower(handler, gate, own ? Promise.all([commit, own]) : commit);
}

/** @param {Handler} handler */
function otherWait(handler) {
  const gate = handler.otherGate;
  // The next job in this context may have nothing to do with that actor.
  const release = () => void (handler.otherGate === gate && (handler.otherGate = undefined));
  return (gate && limitBorrower(handler, gate, gate.confirmUnlessInTransaction()))?.then(release) ?? release();
}

/** @type {(gate: Gate, limit: typeof SOCKET_LIMIT) => Promise<void> | undefined} */
function limitedWait(gate, { ms, late, isOfSocket }) {
  const wait = gate.ctx && !gate.failure && !late.has(gate) && (isOfSocket ? gate.confirmWrite() : gate.confirmUnlessInTransaction());
  if (!wait) return undefined;
  const [last, began] = [limits.get(wait), Date.now()];
  if (last?.began === began) return (last.count++, last.end);
  const giveUp = () => {
    if (isOfSocket && limit.count > 0) noteEarlyWrites(gate, limit.count);
    limit.count = 0;
  };
  /** @type {Promise<void>} */
  const end = new Promise((resolve) => {
    const timer = setTimeout(() => {
      if (!isOfSocket && !late.has(gate)) gate.report(`its commit takes more than ${ms} ms, so requests of other actors no longer wait for it`);
      giveUp();
      resolve(void late.add(gate));
    }, ms);
    void wait.catch(giveUp).then(() => (late.delete(gate), resolve(clearTimeout(timer))));
  });
  const limit = { began, count: 1, end };
  limits.set(wait, limit);
  return end;
}

/** Gives all actors time to commit, because a job of a shared queue runs in the async context of the job before it. */
async function runRound() {
  await nextTurn();
  nextRound = undefined;
  await Promise.all([...activeGates].map((gate) => {
    const wait = limitedWait(gate, OTHERS_LIMIT);
    const isBusy = gate.isHolding || gate.transactions.current || (gate.phase === "starting" ? gate.handlers.size : gate.runningCalls) > 0;
    if (!isBusy) activeGates.delete(gate);
    return wait;
  }));
}
