// Limits the size of `c.state`. A runner needs about 17 times that size in memory, and each save sends all of it.
//
// Invariant: a state that is stored can always be loaded, and saved again as long as it does not grow.
// A step that has overfilled the state is undone with its record. So the next generation fails its attempt, at its first use of `c.state`.

import { errorForCaller } from "./errors.mjs";
import { handlers } from "./handler.mjs";
import { SQL } from "./own-sql.mjs";
import { commit, query, reschedule } from "./own-writes.mjs";
import { gateOf } from "./ownership.mjs";
import { withReceipts } from "./receipts.mjs";
import { reportFailure } from "./reports.mjs";
import { delayAfter, keepRefusedWork } from "./retries.mjs";
import { wrap } from "./wrap.mjs";
/** @import { Gate } from "./gate.mjs" */
/** @import { Handler } from "./handler.mjs" */
/** @import { Callback, Native } from "./wrap.mjs" */

const STATE_MAX = 16 * 1024 * 1024;
/** The key of the row that has the error of such a step, until the step has got it. */
const OVERFILLED = "clinch.overfilled";

/** @type {WeakMap<Gate, string>} */
const stepErrors = new WeakMap();

/** @type {(bytes: number) => string} */
const tooLarge = (bytes) => `its state has ${bytes} bytes, and at most ${STATE_MAX} are allowed: keep large data in c.db`;

/** @type {(callbacks: Native) => Record<string, Callback>} */
export const withStateLimit = ({ createState, getWorkflowHistory, onMigrate, serializeState }) => ({
  onMigrate: !getWorkflowHistory ? onMigrate : async (error, payload) => {
    await onMigrate(error, payload);
    const gate = gateOf(payload.ctx);
    const [row] = payload.isNew ? [] : await query(gate, [SQL.get, OVERFILLED]);
    if (row) stepErrors.set(gate, row[0]);
  },
  createState: createState && (async (error, payload) => {
    const state = await createState(error, payload);
    if (state?.length > STATE_MAX) throw errorForCaller("state_too_large", `the actor is not created, because ${tooLarge(state.length)}`);
    return state;
  }),
  async serializeState(error, payload) {
    const encoded = await serializeState(error, payload);
    const bytes = encoded.state?.length ?? 0;
    if (bytes <= STATE_MAX || payload.reason !== "save" || bytes <= payload.ctx.state().length) return encoded;
    // Nothing else can undo the change.
    const gate = gateOf(payload.ctx);
    const isFirst = !gate.failure;
    if (isFirst) reportFailure(gate.identity, { kind: "background", what: "save" }, { code: "user.state_too_large", cause: tooLarge(bytes) });
    gate.hasRefusedState = true;
    gate.fail(tooLarge(bytes), errorForCaller("state_too_large", `the actor goes back to its last commit, because ${tooLarge(bytes)}`));
    if (isFirst) withReceipts(gate, Promise.all([keepRefusedWork(gate), keepStepError(gate, tooLarge(bytes))])).catch(gate.report);
    throw gate.failure;
  },
});

/** @type {(gate: Gate, cause: string) => Promise<void>} */
async function keepStepError(gate, cause) {
  if (!gate.isWorkflow || gate.authors.ofRun === gate.authors.recorded) return;
  await reschedule(gate, [[SQL.put, OVERFILLED, `The step was undone, because ${cause}`], [SQL.wakeAt, Date.now() + delayAfter(1)]]);
}

/** @param {Handler | undefined} handler */
function throwStepError(handler) {
  const message = handler?.what === "run" && stepErrors.get(handler.gate);
  if (!message) return;
  const { gate } = handler;
  stepErrors.delete(gate);
  gate.track(commit(gate, [[SQL.forget, JSON.stringify([OVERFILLED])]])).catch(gate.report);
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
