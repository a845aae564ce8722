// Lets the node replace a generation that RivetKit has stopped in place of an earlier one.
//
// Before 2.3.19, a stop waits behind the handshakes of its generation, and then hits whichever generation runs. The node does not hear of
// that. And a stop that finds none is kept for the next, so the node's own would only pass the fault on.
//
// Invariant: such a generation asks to sleep, and ends only when both stops have reached it. RivetKit then takes them for one.

import { setTimeout as delay } from "node:timers/promises";
import { gateOf, openGates } from "./ownership.mjs";
import { features } from "./versions.mjs";
import { unwrapped, words } from "./wrap.mjs";
/** @import { Gate } from "./gate.mjs" */
/** @import { Native } from "./wrap.mjs" */

/** The hooks behind which a stop waits. */
const BLOCKING = words("createConnState onBeforeConnect onConnect onDisconnectFinal onWebSocket");
/** RivetKit tells nobody of a second stop. The node sends it within `SLEEP_WAIT` (`socket/generation.rs`), which is half of this. */
const QUIET_MS = 2000;
const LOOK_MS = 20;

/** @type {WeakSet<Gate>} The generations whose stop has come, to them or to a later one. */
const stopped = new WeakSet();
/** @type {WeakSet<Gate>} */
const waiting = new WeakSet();

/** @type {(gate: Gate) => boolean} Whether a handshake would delay the stop that it waits for. */
export const awaitsStop = (gate) => waiting.has(gate);

/**
 * Begins the sleep of a generation.
 * @param {Native} ctx
 * @param {number} graceMs
 */
export async function untilOwnStop(ctx, graceMs) {
  if (features.exactStops) return;
  const gate = gateOf(ctx);
  stopped.add(gate);
  const all = openGates.get(gate.actorId) ?? [];
  const missed = all.slice(all.indexOf(gate) + 1).filter((one) => one.phase === "running" && !stopped.has(one));
  if (!all.includes(gate) || missed.length === 0) return;
  for (const one of missed) (stopped.add(one), one.fail("a later generation has replaced it"));
  unwrapped.sleep.call(ctx);
  waiting.add(gate);
  const isBlocked = () => all.some(({ handlers }) => [...handlers].some(({ what }) => BLOCKING.includes(what)));
  const deadline = performance.now() + graceMs;
  for (let quietMs = 0; quietMs < QUIET_MS && performance.now() < deadline; quietMs = isBlocked() ? 0 : quietMs + LOOK_MS) await delay(LOOK_MS);
  waiting.delete(gate);
}
