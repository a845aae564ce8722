// Starts `run` again after it has thrown.
//
// Invariant: a restart that is pending wakes a sleeping actor only if a message waits. Any other start runs `run` anyway.

import { handlers } from "./handler.mjs";
import { SQL } from "./own-sql.mjs";
import { query } from "./own-writes.mjs";
import { GATE } from "./ownership.mjs";
import { delayAfter } from "./retries.mjs";
import { wrap } from "./wrap.mjs";
/** @import { Gate } from "./gate.mjs" */
/** @import { Handler } from "./handler.mjs" */
/** @import { Native } from "./wrap.mjs" */

const DELAY_MAX_MS = 3_600_000;
/** After a `run` that has lasted so long, the delays begin anew. */
const HEALTHY_MS = 60_000;
/** Time for RivetKit to learn that the last `run` has ended. */
const END_MS = 50;

/**
 * @param {Handler} handler That of the `run` that has thrown.
 * @param {number | undefined} messageMs The delay until the retry of its messages, or 0 if they are set aside.
 * @param {() => boolean} isStopping
 */
export async function restartRun(handler, messageMs, isStopping) {
  const { gate, began } = handler;
  gate.runFailures = messageMs !== undefined ? 0 : Date.now() - began > HEALTHY_MS ? 1 : gate.runFailures + 1;
  const ms = Math.max(messageMs ?? Math.min(delayAfter(gate.runFailures), DELAY_MAX_MS), END_MS);
  const hasMessage = (await query(gate, [SQL.anyMessage])).length > 0;
  const start = () => isStopping() || gate.failure || gate.ctx.restartRunHandler();
  gate.restart = { at: Date.now() + ms, timer: handlers.run(undefined, () => setTimeout(start, ms).unref()) };
  if (hasMessage) await wakeForRestart(gate);
}

/** @param {Gate} gate Replaces the timer by an alarm. RivetKit 2.3.11 has none. */
async function wakeForRestart(gate) {
  const { ctx, restart } = gate;
  if (!restart || !ctx?.setRunWakeAt) return;
  cancelRestart(gate);
  await handlers.run(undefined, () => ctx.setRunWakeAt(restart.at));
}

/** @param {Gate} gate */
export function cancelRestart(gate) {
  clearTimeout(gate.restart?.timer);
  gate.restart = undefined;
}

/** @param {Native} native */
export function wrapRestarts({ Queue }) {
  wrap(Queue, "enqueueAndWait send", (queue, call) => {
    const gate = queue[GATE];
    if (gate.restart) gate.track(wakeForRestart(gate)).catch(gate.report);
    return call();
  });
}
