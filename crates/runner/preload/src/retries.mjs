// Keeps a schedule or a message whose handler has thrown: for another attempt, or as failed.
//
// Invariant: one commit turns a receipt back into its row, or into a failed record. Work is tried again only if its attempt has changed nothing.
// Not here: what a change is (`attempts`), what becomes of a failed record (`failed`), the restart of `run` (`restarts`).

import { Attempt } from "./attempts.mjs";
import { describe } from "./errors.mjs";
import { failedRecord, listFailed } from "./failed.mjs";
import { FIRING, MESSAGE, SCHEDULE, SQL, TRIES } from "./own-sql.mjs";
import { commit, query, reschedule } from "./own-writes.mjs";
import { reportFailure } from "./reports.mjs";
/** @import { Gate } from "./gate.mjs" */
/** @import { Handler } from "./handler.mjs" */
/** @import { Statement } from "./own-writes.mjs" */
/** @import { Native } from "./wrap.mjs" */

/**
 * @typedef {object} Tries What is known of work that waits for a retry.
 * @property {number} count Its failed attempts.
 * @property {number} [at] When the retry is due.
 * @property {object} [fire] What its action got at the first attempt. Programs make keys of that.
 * @property {{ worker: Worker, thrown: unknown }} [last] Its last attempt, if this generation has made that. Parallel branches outlive its error.
 */

/** @typedef {{ gate: Gate, attempt?: Attempt, fire?: object }} Worker A handler, as it was during one attempt. */

const SCHEDULE_RETRIES = 12;
const MESSAGE_RETRIES = 6;
const LATER_CHANGE = "code that a failed attempt has left running makes a change after the retry has begun, so it may happen twice. Await all branches with Promise.allSettled before you throw";

/** @type {(failures: number) => number} */
export const delayAfter = (failures) => 1000 * 2 ** failures;

/**
 * Gives a handler the receipt of its firing. Returns the failure of its last attempt, if no other may follow.
 * @param {Handler} handler
 * @param {Native} fire The last argument of its action.
 */
export function beginFiring(handler, fire) {
  const { tries } = handler.gate;
  const receipt = fire.kind === "at" ? SCHEDULE + fire.id : `${FIRING}cron:${fire.name}`;
  const last = tries.get(receipt);
  if (last && fire.kind !== "at" && last.at !== fire.scheduledAt) tries.set(receipt, { count: 0 });
  else Object.assign(fire, last?.fire);
  handler.receipts.push(receipt);
  handler.fire = { kind: fire.kind, id: fire.id, name: fire.name, scheduledAt: fire.scheduledAt };
  const late = lateChange(handler.gate, receipt);
  handler.attempt = late?.worker.attempt ?? new Attempt(handler);
  handler.gate.openWork.set(receipt, handler);
  return late;
}

/**
 * The last attempt at some work, if that may have changed something after its error. Then `keepWork` must get it again.
 * @param {Gate} gate
 * @param {string} receipt
 */
export function lateChange({ tries, identity }, receipt) {
  const { count = 0, last } = tries.get(receipt) ?? {};
  const attempt = last?.worker.attempt;
  if (!attempt) return undefined;
  if (!attempt.mayHaveChanged) return reportLaterChange(attempt, identity);
  tries.set(receipt, { count: count - 1 });
  return last;
}

/**
 * The retry begins. What the attempt has left running cannot be stopped: a timer or a shared queue in its async context may serve other calls.
 * @param {Attempt} attempt
 * @param {Native} identity
 * @returns {undefined}
 */
function reportLaterChange(attempt, identity) {
  attempt.beforeWrite = () => {
    attempt.beforeWrite = undefined;
    reportFailure(identity, { kind: "background", what: "retry" }, { code: "actor.change_after_retry", cause: LATER_CHANGE });
  };
}

/**
 * Returns the delay until the retry of its messages, or 0 if they have none.
 * @param {Worker} handler
 * @param {string[]} receipts Also those that completable messages would have.
 * @param {unknown} thrown
 */
export async function keepWork(handler, receipts, thrown) {
  const { gate, attempt } = handler;
  const error = describe(thrown);
  const hasChanged = (await attempt?.hasChanged()) !== false;
  if (thrown !== gate.failure) await gate.hold(() => {});
  for (const receipt of receipts) gate.openWork.delete(receipt);
  const found = (await Promise.all(receipts.map((receipt) => find(gate, receipt)))).filter((one) => one !== undefined);
  const messages = found.filter(({ receipt }) => receipt.startsWith(MESSAGE)).length;
  /** @type {Statement[]} */
  const statements = [];
  const [now, kept] = [Date.now(), { messageMs: 0, hasSchedule: false, hasFailed: false, removed: 0 }];
  for (const { receipt, work, isQueued, next } of found) {
    const isMessage = receipt.startsWith(MESSAGE);
    const count = (gate.tries.get(receipt)?.count ?? 0) + 1;
    const at = now + delayAfter(count);
    const fire = isMessage ? undefined : handler.fire;
    if (!error.isRefusal && !hasChanged && count <= (isMessage ? MESSAGE_RETRIES : SCHEDULE_RETRIES) && at < (next ?? Infinity)) {
      gate.tries.set(receipt, { count, at, fire, last: { worker: { gate, attempt }, thrown } });
      statements.push([SQL.put, TRIES + receipt, JSON.stringify({ count, at, fire })]);
      if (next) statements.push([SQL.advanceFiring, receipt, at, next], [SQL.noteAdvance, receipt, at, next]);
      else statements.push(isMessage ? [SQL.restoreMessage, receipt] : [SQL.restoreSchedule, receipt, at], [SQL.forget, JSON.stringify([receipt])]);
      if (isMessage) kept.messageMs = Math.max(kept.messageMs, at - now);
      else kept.hasSchedule = true;
      continue;
    }
    gate.tries.delete(receipt);
    if (isQueued) {
      statements.push([SQL.deleteMessage, receipt.slice(MESSAGE.length)]);
      kept.removed++;
    }
    statements.push([SQL.forget, JSON.stringify([receipt, TRIES + receipt])]);
    // A refusal does not say which of several messages it means.
    if (error.isRefusal && (!isMessage || messages === 1)) continue;
    statements.push(...failedRecord(handler, { ...work, fire }, { ...error, count, hasChanged }));
    kept.hasFailed = true;
  }
  if (statements.length > 0) await (kept.hasSchedule ? reschedule : commit)(gate, statements, kept.removed);
  if (kept.hasFailed && !gate.failure) listFailed(gate);
  return kept.messageMs;
}

/**
 * The work of a receipt, unless the program has deleted it.
 * @param {Gate} gate
 * @param {string} receipt
 */
async function find(gate, receipt) {
  const [row] = await query(gate, [receipt.startsWith(FIRING) ? SQL.findFiring : SQL.findWork, receipt]);
  return row && { receipt, work: { name: row[0], data: row[1] }, isQueued: Boolean(row[2]), next: row[3] ? Number(row[3]) : undefined };
}
