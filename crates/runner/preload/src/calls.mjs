// Refuses an action or message unless its node promises never to run it again. Nodes up to release 0.1.2 do not promise that.

import { unescape } from "node:querystring";
import { errorForCaller } from "./errors.mjs";
import { noteTrace } from "./traces.mjs";
import { features } from "./versions.mjs";
import { warn } from "./wrap.mjs";
/** @import { Callback } from "./wrap.mjs" */

/** The header with that promise. */
const NO_RERUN = "x-clinch-marked";
const REFUSAL =
  "this runner refuses calls, because its node could run them twice. Its preload needs Clinch 0.1.3 or later: upgrade the nodes first. " +
  "On Rivet's engine, run it without the preload";

let hasWarned = false;

/** @type {(request: { headers?: Record<string, string> }) => boolean} */
const lacksPromise = ({ headers }) => features.isDurable && !headers?.[NO_RERUN];

function refuse() {
  if (!hasWarned) warn(REFUSAL);
  hasWarned = true;
  throw errorForCaller("node_too_old", REFUSAL);
}

/** @type {(hooks: Record<string, Callback>, actions: string[]) => Record<string, Callback>} */
export const withoutReruns = ({ onBeforeConnect, onQueueSend }, actions) => ({
  // It is the first code of each call. An action does not get the headers.
  async onBeforeConnect(error, payload) {
    if (payload?.request?.uri?.startsWith("/action/")) {
      // A request for `onRequest` may have such a path, too. A node of release 0.1.3 promises nothing for it.
      if (lacksPromise(payload.request) && actions.some((name) => unescape(payload.request.uri).startsWith(`/action/${name}`))) refuse();
      noteTrace(payload);
    }
    return onBeforeConnect?.(error, payload);
  },
  onQueueSend: onQueueSend && (async (error, payload) => {
    if (payload?.request?.uri?.startsWith("/queue/") && lacksPromise(payload.request)) refuse();
    return onQueueSend(error, payload);
  }),
});
