// Keeps a node of release 0.1.2 or earlier from running a call again, which it does if the runner dies before any commit has followed the call.

import { SQL } from "./own-sql.mjs";
import { gateOf } from "./ownership.mjs";
import { askNode } from "./serving.mjs";
import { noteTrace } from "./traces.mjs";
/** @import { Callback } from "./wrap.mjs" */

/** The header by which a node promises that it will not run this call again. */
const NO_RERUN = "x-clinch-marked";
/** Release 0.1.2 counts a request for this path as a commit. */
const MARK_PATH = "/.clinch-mark/";

/** @type {(hooks: Record<string, Callback>) => Record<string, Callback>} */
export const withoutReruns = ({ onBeforeConnect, onRequest }) => ({
  // It is the first code of each call, and has its headers.
  async onBeforeConnect(error, payload) {
    const { uri = "", headers = {} } = payload?.request ?? {};
    if (/^\/(action|queue)\//.test(uri) && !headers[NO_RERUN]) {
      const gate = gateOf(payload.ctx);
      // Nothing can be committed beside a transaction, which may be waiting for this call.
      if (gate.transactions.hasBegun) await askNode(`/gateway/${gate.actorId}/request${MARK_PATH}`);
      // Not the fence, for which a commit from before the call would do.
      else await Promise.all([gate.track(gate.execute(SQL.fence)), gate.confirm()]);
    }
    if (uri.startsWith("/action/")) noteTrace(payload);
    return onBeforeConnect?.(error, payload);
  },
  onRequest: onRequest && (async (error, payload) => (payload?.request?.uri === MARK_PATH ? { status: 404, headers: {} } : onRequest(error, payload))),
});
