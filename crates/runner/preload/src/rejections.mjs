// Keeps the failure of one actor from ending the process, if nothing handles it: in a timer that awaits an immediate save, for example.
//
// Invariant: only the error of a failed gate counts as handled, which is logged already. The runtime treats all others as it would.

import process from "node:process";
import { setImmediate as nextTurn } from "node:timers/promises";
import { wrap } from "./wrap.mjs";

const UNHANDLED = "unhandledRejection";
/** @type {WeakSet<any>} The errors of failed gates. */
const failures = new WeakSet();

/** @param {Error} failure */
export function noteFailure(failure) {
  failures.add(failure);
  listen();
}

/** Bun and Deno do not call `process.emit` for a rejection unless it has a listener. So they get one at the first failure. */
function listen() {
  if ("Bun" in globalThis || "Deno" in globalThis) process.off(UNHANDLED, passOn).on(UNHANDLED, passOn);
}

/** @param {unknown} error Any other than a failure is rejected again while there is no listener. */
function passOn(error) {
  if (failures.has(error) || process.listenerCount(UNHANDLED) > 1) return;
  process.off(UNHANDLED, passOn);
  Promise.reject(error);
  nextTurn().then(listen);
}

/** Runs before the program, because libraries keep the `emit` that they find. */
export function wrapRejections() {
  wrap({ prototype: process }, "emit", (_, call, [name, error]) => (name === UNHANDLED && failures.has(error)) || call());
}
