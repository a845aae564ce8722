// Starts `run` again after it has thrown.
//
// Invariant: a restart that is pending wakes a sleeping actor only if a message waits. Any other start runs `run` anyway.

import { setTimeout as delay } from "node:timers/promises";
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
/** An alarm that is due within this time after the end of `run` is watched. */
const NEAR_MS = 1000;
/** The first wait for such an alarm to start `run`. */
const WATCH_MS = 250;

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
  if (!restart?.timer || !ctx?.setRunWakeAt) return;
  clearTimeout(restart.timer);
  restart.timer = undefined;
  await handlers.run(undefined, () => ctx.setRunWakeAt(restart.at));
}

/**
 * RivetKit drops an alarm that rings before the last `run` has ended, as on a busy runner. So this sets it again until `run` starts.
 * @param {Gate} gate Its `run` is just ending.
 * @param {() => boolean} isStopping
 */
export async function watchRestart(gate, isStopping) {
  const { restart } = gate;
  if (!restart || restart.timer || restart.at > Date.now() + NEAR_MS) return;
  for (let ms = WATCH_MS; ; ms *= 2) {
    await delay(Math.max(restart.at - Date.now(), 0) + ms, undefined, { ref: false });
    if (gate.restart !== restart || !gate.ctx || gate.failure) return;
    await handlers.run(undefined, () => gate.ctx.setRunWakeAt(Date.now()));
    if (isStopping()) return;
  }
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
    if (gate.restart?.timer) gate.track(wakeForRestart(gate)).catch(gate.report);
    return call();
  });
}
