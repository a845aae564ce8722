// Limits the size of `c.state`. A runner needs about 17 times that size in memory, and each save sends all of it.
//
// Invariant: a state that is stored can always be loaded, and saved again as long as it does not grow.
// Not here: the work that a refused state interrupts (`interrupted`).

import { errorForCaller } from "./errors.mjs";
import { gateOf } from "./ownership.mjs";
import { reportFailure } from "./reports.mjs";
/** @import { Callback, Native } from "./wrap.mjs" */

const STATE_MAX = 16 * 1024 * 1024;

/** @type {(bytes: number) => string} */
const tooLarge = (bytes) => `its state has ${bytes} bytes, and at most ${STATE_MAX} are allowed: keep large data in c.db`;

/** @type {(callbacks: Native) => Record<string, Callback>} */
export const withStateLimit = ({ createState, serializeState }) => ({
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
    if (!gate.failure) reportFailure(gate.identity, { kind: "background", what: "save" }, { code: "user.state_too_large", cause: tooLarge(bytes) });
    const forCallers = errorForCaller("state_too_large", `the actor goes back to its last commit, because ${tooLarge(bytes)}`);
    gate.fail(tooLarge(bytes), { forCallers, isRefusal: true });
    throw gate.failure;
  },
});
