// Runs a schedule or a queue message again if its runner dies before the effect is saved.
//
// RivetKit deletes or advances a due schedule, or deletes a received message, commits, and then hands it
// to the actor. A trigger copies the row in that same commit. The copy is a receipt: it is deleted when
// the effect is saved, and a start puts back what is left. Triggers are temporary, and receipts are
// rows of RivetKit's own table of settings, so the schema stays as it is.

import { setTimeout as delay } from "node:timers/promises";
import { Attempt } from "./attempts.mjs";
import { describe } from "./errors.mjs";
import { Handler, handlers } from "./handler.mjs";
import { laps } from "./loops.mjs";
import { FAILED, FIRING, MESSAGE, SCHEDULE, SECRET, SQL, TRIES } from "./own-sql.mjs";
import { commit } from "./own-writes.mjs";
import { GATE, adopt, gateOf } from "./ownership.mjs";
import { restartRun, watchRestart } from "./restarts.mjs";
import { keepWork, lateChange } from "./retries.mjs";
import { features } from "./versions.mjs";
import { wrap } from "./wrap.mjs";
/** @import { Gate } from "./gate.mjs" */
/** @import { Lap } from "./loops.mjs" */
/** @import { Native } from "./wrap.mjs" */

/** A stop waits for running schedules and messages until this much of the grace period is left. */
const LAST_SAVE_MS = 5000;
const SETTLE_MIN_MS = 10_000;
/** A handler keeps the receipts of so many queues. Beyond that, the oldest count as finished. */
const OPEN_QUEUES_MAX = 64;

let isShuttingDown = false;

/**
 * Puts back what the last generation took and did not finish. Without that, nothing is committed.
 * @param {Gate} gate
 */
export async function restoreReceipts(gate) {
  const schedules = [SQL.restoreSchedules, SQL.restoreFirings, SQL.forgetSchedules, SQL.forgetDummySchedule, ...SQL.resumeSchedules(gate.actions)];
  const triggers = [SQL.keepSchedules, SQL.keepFirings, SQL.forgetDeletedFirings, ...SQL.postponeSchedules(gate.actions)];
  const messages = features.queues ? [SQL.restoreMessages, SQL.forgetMessages, SQL.forgetDummyMessage, SQL.forgetOldTries] : [];
  const results = await commit(gate, [...schedules, ...triggers, ...messages, SQL.loadWork].map((sql) => [sql]));
  for (const [key, value] of results.at(-1).rows) {
    if (key === SECRET) gate.secret = value;
    else if (key === FAILED) gate.hasUnlisted = true;
    else gate.tries.set(key.slice(TRIES.length), JSON.parse(value));
  }
}

/**
 * @param {Gate} gate
 * @param {string[]} receipts
 */
function forget(gate, receipts) {
  for (const receipt of receipts) gate.openWork.delete(receipt);
  gate.forgotten.push(...receipts, ...receipts.filter((receipt) => gate.tries.delete(receipt)).map((receipt) => TRIES + receipt));
  // Those that come during one commit share the next.
  const begin = () => {
    gate.nextForget = undefined;
    return (gate.lastForget = gate.execute(SQL.forget, [JSON.stringify(gate.forgotten.splice(0))]));
  };
  return (gate.nextForget ??= Promise.resolve(gate.lastForget).then(begin, begin));
}

/**
 * Deletes receipts that the running code has just made, in its transaction if it has one.
 * @param {Gate} gate
 * @param {string[]} receipts
 */
function discard(gate, receipts) {
  if (!gate.database.isInTransaction) return forget(gate, receipts);
  return gate.execute(SQL.forget, [JSON.stringify(receipts)], true);
}

/**
 * Deletes receipts with the save of the changes so far, or after it. If that fails, their work runs again.
 * @param {Handler} handler
 * @param {string[]} receipts
 */
async function settle(handler, receipts) {
  const { gate, statements } = handler;
  if (receipts.length === 0 || gate.phase === "destroying" || gate.phase === "ended") return;
  // An actor may stop before that is done, which is no error.
  /** @param {unknown} error */
  const report = (error) => gate.ctx && gate.report(error);
  const finished = { receipts };
  /** @type {unknown} */
  let written;
  void statements?.then(() => (written = statements));
  gate.finished.set(finished, () => !gate.transactions.isWanted && handler.statements === written && handler.openWrites === 0);
  const hold = () => gate.hold(() => (gate.finished.delete(finished), forget(gate, receipts)), 0, "own", finished);
  const settled = (gate.ownTransactions.beforeOutput(handler)?.then(hold) ?? hold()).catch(report);
  try {
    gate.ctx.waitUntil(settled.then(() => null));
  } catch {
    // The actor is about to stop, and waits for nothing new.
  }
  await withReceipts(gate, settled);
}

/** @type {(gate: Gate) => boolean} */
export const isAborted = ({ ctx, memory }) => !ctx || ctx.aborted?.() || memory.actorAbort?.signal.aborted;

/**
 * Whether the actor's stop is certainly no ordinary sleep, which would repeat the same work after each wake.
 * RivetKit gives no reason for a stop, but counts `run` as idle only while some code waits for a message. A call keeps the actor awake.
 * @param {Handler} handler
 */
function isForcedToStop(handler) {
  const { gate, isLasting } = handler;
  const isIdle = gate.waiters.some((one) => one === handler || (isLasting && !one.isRunning && !one.wasWaiting));
  return isAborted(gate) && (isShuttingDown || !(gate.hasAskedToSleep || isIdle));
}

/**
 * Settles the work of a handler that has ended. If it has thrown, that work is kept. During a forced stop, the next generation does it.
 * @param {Handler} handler
 * @param {{ thrown: unknown }} [failure]
 */
export async function settleHandler(handler, failure) {
  const { gate } = handler;
  const receipts = [...handler.receipts.splice(0), ...takeMessageReceipts(handler)];
  if (failure && isForcedToStop(handler)) return;
  if (!failure || gate.phase !== "running" || gate.failure || handler.kind === "start" || (gate.isWorkflow && handler.isLasting)) return settle(handler, receipts);
  const work = [...receipts, ...(handler.uncompleted ?? [])].filter((receipt) => [SCHEDULE, FIRING, MESSAGE].some((kind) => receipt.startsWith(kind)));
  // What an ordinary sleep has aborted would be aborted again after each wake.
  if (isAborted(gate) && (work.length === 0 || describe(failure.thrown).isAbort)) return settle(handler, receipts);
  const kept = keepAndRestart(handler, work, failure.thrown).catch((error) => gate.ctx && gate.report(error));
  await Promise.all([withReceipts(gate, kept), settle(handler, receipts.filter((receipt) => !work.includes(receipt)))]);
  if (handler.isReplaced) void withReceipts(gate, watchRestart(gate, () => isAborted(gate))).catch((error) => gate.ctx && gate.report(error));
}

/**
 * @param {Handler} handler One that has thrown.
 * @param {string[]} receipts
 * @param {unknown} thrown
 */
async function keepAndRestart(handler, receipts, thrown) {
  const restarts = handler.isLasting && (receipts.length > 0 || !describe(thrown).isRefusal);
  if (restarts) handler.isReplaced = handler.wasWaiting = true;
  const messageMs = receipts.length > 0 ? await keepWork(handler, receipts, thrown) : undefined;
  if (restarts) await restartRun(handler, messageMs, () => isAborted(handler.gate));
}

/**
 * @template T
 * @param {Gate} gate
 * @param {Promise<T>} step
 */
export function withReceipts(gate, step) {
  gate.receiptSteps++;
  return step.finally(() => gate.receiptSteps--);
}

/**
 * After `onSleep` no receipt can be deleted, and its work would run again. So that hook waits.
 * @param {Gate} gate
 * @param {number} graceMs
 */
export async function untilSettled(gate, graceMs) {
  // Within the grace period: a later end of this hook would cancel the `run` of the next generation, if that waits for this one's.
  gate.lastSaveAt = Date.now() + Math.max(graceMs / 2, graceMs - LAST_SAVE_MS);
  const deadline = Math.max(Date.now() + SETTLE_MIN_MS, gate.lastSaveAt);
  const isBusy = () => gate.receiptSteps > 0 || [...gate.handlers].some((one) => one.receipts.length > 0 || one.messages?.size);
  while (isBusy() && Date.now() < deadline) await delay(5);
}

/** @param {Gate} gate */
function handlerOf(gate) {
  const one = handlers.getStore();
  return one?.gate === gate ? one : new Handler(gate, false);
}

/**
 * Runs a wait for messages.
 * @param {Native} queue
 * @param {{ timeoutMs?: number } | undefined} options
 * @param {(handler: Handler) => Promise<Native>} wait
 */
async function asWaiter({ [GATE]: gate }, options, wait) {
  const handler = handlerOf(gate);
  // The next `run` has its own loops, so one that is left of this one goes no further.
  if (handler.isReplaced) return settle(handler, takeMessageReceipts(handler, ({ lap }) => !lap?.isOpen)).then(() => new Promise(() => {}));
  let isStopped;
  gate.waiters.push(handler);
  try {
    return await wait(handler);
  } catch (error) {
    isStopped = isAborted(gate) && options?.timeoutMs !== 0;
    handler.wasWaiting ||= isStopped && handler.isRunning;
    throw error;
  } finally {
    if (!isStopped || !gate.ctx) gate.waiters.splice(gate.waiters.indexOf(handler), 1);
  }
}

/**
 * Receives queue messages.
 * @param {Handler} handler
 * @param {{ names?: string[], timeoutMs?: number, completable?: boolean }} options A completable message stays in the queue, and needs no receipt.
 * @param {() => Promise<Native>} take
 */
async function receive(handler, { names, timeoutMs, completable }, take) {
  const { gate } = handler;
  const lap = laps.getStore()?.[0];
  if (++handler.runningReceives > 1) handler.hasLoops = true;
  let result;
  try {
    if (gate.transactions.of(handler)) keepIfUndone(handler);
    else await settle(handler, takeFinished(handler, names, lap?.key));
    if (!completable && gate.ctx) await keepMessages(gate);
    result = await withReceipts(gate, takeUnspoilt(handler, take));
  } catch (error) {
    // The stop has found it idle. Otherwise a first message from another queue would come again after a deploy.
    if (isAborted(gate) && timeoutMs === undefined) void settle(handler, takeMessageReceipts(handler, ({ isOfLoop }) => !isOfLoop));
    throw error;
  } finally {
    if (lap) lap.isOpen = true;
    handler.runningReceives--;
  }
  const messages = [result].flat().map((message) => adopt(message, gate));
  if (messages.length === 0) return result;
  if (!handler.fire && !handler.messages?.size && !handler.uncompleted?.size) handler.attempt = new Attempt(handler);
  if (completable && handler.isLasting && handler.isRunning && !gate.isWorkflow) for (const message of messages) (handler.uncompleted ??= new Set()).add(MESSAGE + message.id());
  if (handler.isRunning && !gate.isWorkflow && (handler.isLasting || !completable)) {
    for (const message of messages) gate.openWork.set(MESSAGE + message.id(), { gate, attempt: handler.attempt });
  }
  if (completable) return result;
  // For a timer or a listener, nothing says when its work is done.
  if (!handler.isRunning && !handler.isReplaced) await discard(gate, messages.map((message) => MESSAGE + message.id()));
  else for (const message of messages) (handler.messages ??= new Map()).set(MESSAGE + message.id(), { name: message.name(), isOfLoop: handler.hasLoops, lap });
  return result;
}

/**
 * Takes messages, and lists those as failed whose last attempt has changed something after its error.
 * @param {Handler} handler
 * @param {() => Promise<Native>} take
 * @returns {Promise<Native>}
 */
async function takeUnspoilt(handler, take) {
  // Each further message would run again after the next start.
  if (handler.gate.failure) throw handler.gate.failure;
  const [{ gate }, result] = [handler, await take()];
  // Nothing can be committed beside a transaction.
  if (gate.tries.size === 0 || !result || gate.transactions.of(handler)) return result;
  const all = [result].flat();
  const left = [];
  for (const message of all) {
    const late = lateChange(gate, MESSAGE + message.id());
    if (late) await keepWork(late.worker, [MESSAGE + message.id()], late.thrown);
    else left.push(message);
  }
  if (left.length === all.length) return result;
  return left.length > 0 ? left : takeUnspoilt(handler, take);
}

/**
 * A handler that asks a queue for more has finished its messages of that queue, except those of its other loops.
 * With only one loop, it has also finished all later ones.
 * @param {Handler} handler
 * @param {string[] | undefined} names
 * @param {string | undefined} key That of its lap.
 */
function takeFinished(handler, names, key) {
  const oldest = [...new Set([...(handler.messages?.values() ?? [])].map(({ name }) => name))].slice(0, -OPEN_QUEUES_MAX);
  let isFinished = false;
  return takeMessageReceipts(handler, ({ name, lap }) => {
    if (lap?.isOpen && lap.key === key) return false;
    isFinished = (isFinished && !handler.hasLoops) || !names?.length || names.includes(name);
    return isFinished || oldest.includes(name);
  });
}

/**
 * The transaction may be that of another loop of the handler, and undo the work of its messages. Then the next start puts them back.
 * @param {Handler} handler
 */
function keepIfUndone(handler) {
  const { gate, messages } = handler;
  const [isUndone, receipts] = [gate.database.watchUndo(), [...(messages?.keys() ?? [])]];
  void gate.transactions.of(handler)?.ended.then(() => isUndone() && receipts.forEach((receipt) => messages?.delete(receipt)));
}

/** @param {Gate} gate */
function keepMessages(gate) {
  gate.mayKeepMessages = true;
  // A roll-back would drop the trigger again.
  if (gate.database.isInTransaction) return gate.execute(SQL.keepMessages, [], true);
  return (gate.keepsMessages ??= gate.execute(SQL.keepMessages).catch((error) => {
    gate.keepsMessages = undefined;
    throw error;
  }));
}

/**
 * @param {Handler} handler
 * @param {(message: { name: string, isOfLoop: boolean, lap?: Lap }) => boolean} isFinished
 */
function takeMessageReceipts({ messages }, isFinished = () => true) {
  const receipts = [...(messages ?? [])].filter(([, message]) => isFinished(message)).map(([receipt]) => receipt);
  for (const receipt of receipts) messages?.delete(receipt);
  return receipts;
}

/**
 * Completes a queue message when the changes so far are saved.
 * @param {Gate} gate
 * @param {bigint} id
 * @param {() => Promise<unknown>} complete
 */
function completeMessage(gate, id, complete) {
  for (const handler of gate.handlers) handler.uncompleted?.delete(MESSAGE + id);
  const isUndone = gate.database.watchUndo();
  /** @type {Promise<unknown> | undefined} */
  let completed;
  const message = { id, complete: () => (completed ??= complete()) };
  const remove = async () => {
    if (isUndone()) gate.fail("it has completed a queue message inside an SQL transaction that was rolled back. Use c.db.transaction()");
    if (gate.failure) throw gate.failure;
    gate.openWork.delete(MESSAGE + id);
    const result = await gate.database.runOwn(message.complete);
    if (gate.mayKeepMessages || gate.tries.has(MESSAGE + id)) await forget(gate, [MESSAGE + id]);
    return result;
  };
  const hold = () => gate.hold(() => gate.track(remove()), 0, "own", gate.transactions.isWanted || gate.isWorkflow ? undefined : { message });
  return gate.ownTransactions.beforeOutput(gate.database.caller())?.then(hold) ?? hold();
}

/** @param {Native} native */
export function wrapReceipts({ ActorContext, CoreRegistry, Queue, QueueMessage, Schedule }) {
  wrap(CoreRegistry, "shutdown", (_, call) => ((isShuttingDown = true), call()));
  // A process may start another registry afterwards.
  wrap(CoreRegistry, "serve", (_, call) => ((isShuttingDown = false), call()));
  wrap(ActorContext, "sleep", (ctx, call) => {
    const gate = gateOf(ctx);
    const isFirst = !isAborted(gate);
    // It throws during a start.
    call();
    gate.hasAskedToSleep ||= isFirst;
  });
  wrap(Queue, "nextBatch", (queue, call, [options]) =>
    asWaiter(queue, options, (handler) => receive(handler, options ?? {}, call)),
  );
  wrap(Queue, "waitForNames", (queue, call, [names, options]) =>
    asWaiter(queue, options, (handler) => receive(handler, { ...options, names }, call)),
  );
  wrap(Queue, "waitForNamesAvailable", (queue, call, [, options]) => asWaiter(queue, options, call));
  wrap(Queue, "completePersisted", (queue, call, [id]) => completeMessage(queue[GATE], id, call));
  wrap(QueueMessage, "complete", (message, call) =>
    message[GATE] ? completeMessage(message[GATE], message.id(), call) : call(),
  );
  wrap(Queue, "reset", async (queue, call) => {
    await call();
    await queue[GATE].execute(SQL.forgetMessages, [], queue[GATE].database.isInTransaction);
  });
  // If the code lacks its action, a deletion just after it has fired only postpones a schedule.
  wrap(Schedule, "cronDelete", async (schedule, call, [name]) => {
    const wasSet = await call();
    /** @type {(left?: { action: string }) => boolean} */
    const isPostponed = (left) => !!left && !schedule[GATE].actions.includes(left.action);
    while (wasSet && isPostponed(await schedule.cronGet(name))) await call();
    return wasSet;
  });
  wrap(Schedule, "cancel", async (schedule, call, [id]) => {
    const wasWaiting = await call();
    if (wasWaiting) await call().then(() => discard(schedule[GATE], [SCHEDULE + id]));
    return wasWaiting;
  });
  // A workflow commits the messages that it has received with its history.
  wrap(ActorContext, "saveStateAndWorkflowBatch", async (ctx, call) => {
    const recorded = takeMessageReceipts(handlerOf(gateOf(ctx)));
    await call();
    if (recorded.length > 0) await forget(gateOf(ctx), recorded);
  });
}
