// Limits the time of the hooks that admit a connection, in place of RivetKit. Its client gives up for good after such a timeout.
//
// Invariant: only the program's own time counts. RivetKit would also count a wait for a commit, as in a failover, and for a busy runner,
// as when all clients come back after a deploy.

import { hookTimeout } from "./errors.mjs";
import { gateOf } from "./ownership.mjs";
/** @import { Callback, Native } from "./wrap.mjs" */

/** The setting of RivetKit that limits each hook. */
const SETTINGS = {
  onBeforeConnect: "onBeforeConnectTimeoutMs",
  onBeforeSubscribe: "onBeforeConnectTimeoutMs",
  createConnState: "createConnStateTimeoutMs",
  onConnect: "onConnectTimeoutMs",
};
const DEFAULT_MS = 5000;
/** The clock of a hook advances by this much, and then stands until the actor's database answers. */
const STEP_MS = 250;

/** What turns RivetKit's own limits off. */
export const NO_HOOK_LIMITS = Object.fromEntries(Object.values(SETTINGS).map((setting) => [setting, 2 ** 31 - 1]));

/**
 * @param {Callback} hook As in RivetKit, it runs on after its timeout.
 * @param {string} name
 * @param {number} limitMs
 * @returns {Callback}
 */
function limited(hook, name, limitMs) {
  return (error, payload) => {
    if (!payload?.ctx) return hook(error, payload);
    const gate = gateOf(payload.ctx);
    return new Promise((resolve, reject) => {
      let [leftMs, hasEnded] = [limitMs, false];
      const step = async () => {
        await gate.execute("SELECT 1").catch(() => {});
        if (hasEnded) return;
        if ((leftMs -= STEP_MS) <= 0) reject(hookTimeout(name, limitMs));
        else timer.refresh();
      };
      const timer = setTimeout(step, Math.min(STEP_MS, limitMs)).unref();
      hook(error, payload).then(resolve, reject).finally(() => ((hasEnded = true), clearTimeout(timer)));
    });
  };
}

/**
 * @param {Native} wrapped The callbacks of one actor definition, with all other wrappers.
 * @param {Native} own Those of the program. The hooks that the preload adds have no limit.
 * @param {Native} config
 */
export function limitHooks(wrapped, own, config) {
  for (const [name, setting] of Object.entries(SETTINGS)) if (own[name]) wrapped[name] = limited(wrapped[name], name, config?.[setting] ?? DEFAULT_MS);
}
