// Ends a generation that has failed like a crash, and wakes its actor. Work that may have caused a refusal is listed, or it would fail each start.
//
// Invariant: no state is saved after a failure, because no receipt can be deleted with it. With a lost database, nothing here commits.
// A step of a workflow cannot be failed from outside. So the next generation fails its attempt, at its first use of `c.state`.

import { describe } from "./errors.mjs";
import { handlers } from "./handler.mjs";
import { SQL } from "./own-sql.mjs";
import { commit, query, reschedule } from "./own-writes.mjs";
import { gateOf } from "./ownership.mjs";
import { withReceipts } from "./receipts.mjs";
import { delayAfter, keepWork } from "./retries.mjs";
import { wrap } from "./wrap.mjs";
/** @import { Gate } from "./gate.mjs" */
/** @import { Handler } from "./handler.mjs" */
/** @import { Statement } from "./own-writes.mjs" */
/** @import { Callback, Native } from "./wrap.mjs" */

/** The key of the row that has the error of an interrupted step, until the step has got it. Stored data has this name. */
const STEP_ERROR = "clinch.overfilled";
const DELAY_MAX_MS = 3_600_000;
/** After a start, the count of failures is kept so long. */
const RECENT_MS = 120_000;

/** @type {WeakMap<Gate, string>} */
const stepErrors = new WeakMap();

/** @type {Map<string, { count: number, timer: NodeJS.Timeout }>} By actor, its recent failures in this process. */
const recent = new Map();

/** @param {string} actorId The delay until its next start grows, because each start may fail. */
export function delayOfStart(actorId) {
  const last = recent.get(actorId);
  const count = (last?.count ?? 0) + 1;
  const ms = Math.min(delayAfter(count), DELAY_MAX_MS);
  clearTimeout(last?.timer);
  recent.set(actorId, { count, timer: setTimeout(() => recent.delete(actorId), ms + RECENT_MS).unref() });
  return ms;
}

/**
 * @param {Gate} gate It has just failed.
 * @param {boolean} isRefusal
 */
async function keepInterrupted(gate, isRefusal) {
  const { authors, failure, handlers: running, openWork } = gate;
  if (openWork.size === 0 && ![...running].some(({ what }) => what === "run")) return;
  const changed = [...openWork].filter(([, { attempt }]) => isRefusal && attempt?.hasChangedSoFar());
  /** @type {Statement[]} */
  const ofStep = isRefusal && gate.isWorkflow && authors.ofRun !== authors.recorded ? [[SQL.put, STEP_ERROR, `The step was undone: ${describe(failure).cause}`]] : [];
  if (await gate.execute("SELECT 1").then(() => false, () => true)) return;
  for (const [receipt, worker] of changed) await keepWork(worker, [receipt], failure);
  // Only the next generation can go on with the work, or hand it to the node.
  await reschedule(gate, [...ofStep, [SQL.wakeAt, Date.now() + delayOfStart(gate.actorId)]]);
}

/** @type {(callbacks: Native) => Record<string, Callback>} */
export const withInterruptions = ({ getWorkflowHistory, onMigrate, serializeState }) => ({
  async onMigrate(error, payload) {
    await onMigrate(error, payload);
    const gate = gateOf(payload.ctx);
    gate.onFailure = (isRefusal) => void withReceipts(gate, keepInterrupted(gate, isRefusal)).catch((thrown) => gate.ctx && gate.report(thrown));
    const [row] = payload.isNew || !getWorkflowHistory ? [] : await query(gate, [SQL.get, STEP_ERROR]);
    if (row) stepErrors.set(gate, row[0]);
  },
  async serializeState(error, payload) {
    // Before the encoding, which may be long: RivetKit asks again at once.
    const failure = payload?.reason === "save" && gateOf(payload.ctx).failure;
    if (failure) throw failure;
    return await serializeState(error, payload);
  },
});

/** @param {Handler | undefined} handler */
function throwStepError(handler) {
  const message = handler?.what === "run" && stepErrors.get(handler.gate);
  if (!message) return;
  const { gate } = handler;
  stepErrors.delete(gate);
  gate.track(commit(gate, [[SQL.forget, JSON.stringify([STEP_ERROR])]])).catch(gate.report);
  throw new Error(message);
}

/** @param {Native} Context The class of `c`. */
export function wrapState({ prototype }) {
  const { get, set } = Object.getOwnPropertyDescriptor(prototype, "state") ?? {};
  if (!get || !set) return;
  Object.defineProperty(prototype, "state", {
    get() {
      throwStepError(handlers.getStore());
      return get.call(this);
    },
    set(value) {
      throwStepError(handlers.getStore());
      set.call(this, value);
    },
  });
}

/** @param {Native} native */
export function wrapStepRecords({ ActorContext }) {
  wrap(ActorContext, "saveStateAndWorkflowBatch", async (ctx, call) => {
    const { authors } = gateOf(ctx);
    const { ofRun } = authors;
    await call();
    authors.recorded = Math.max(authors.recorded, ofRun);
  });
}
