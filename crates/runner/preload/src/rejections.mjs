// Keeps a rejection of one actor from ending the process, if nothing handles it.
//
// Invariant: only the error of a failed gate, which is logged already, and a rejection in the async context of an actor count as handled.
// The runtime treats all others as it would. So it does uncaught exceptions, which can leave a shared library half-way through its work.

import process from "node:process";
import { setImmediate as nextTurn } from "node:timers/promises";
import { noteRejection } from "./errors.mjs";
import { handlers } from "./handler.mjs";
import { wrap } from "./wrap.mjs";

const UNHANDLED = "unhandledRejection";
/** @type {WeakSet<any>} The errors of failed gates. */
const failures = new WeakSet();

/** @param {Error} failure */
export function noteFailure(failure) {
  failures.add(failure);
}

/** Bun and Deno do not call `process.emit` for a rejection unless it has a listener. */
export function listenForRejections() {
  if ("Bun" in globalThis || "Deno" in globalThis) process.off(UNHANDLED, passOn).on(UNHANDLED, passOn);
}

/** @param {unknown} reason One that belongs to no actor is rejected again while there is no listener. */
function passOn(reason) {
  if (failures.has(reason) || process.listenerCount(UNHANDLED) > 1 || blameActor(reason)) return;
  process.off(UNHANDLED, passOn);
  Promise.reject(reason);
  nextTurn().then(listenForRejections);
}

/** @param {unknown} reason The runtime tells of it in the async context of its promise. */
function blameActor(reason) {
  const handler = handlers.getStore();
  try {
    if (handler) noteRejection(handler, reason);
  } catch (error) {
    // It cannot be made a text.
    handler?.gate.report(error);
  }
  return Boolean(handler);
}

/** Runs before the program, because libraries keep the `emit` that they find. The program's own listener comes first. */
export function wrapRejections() {
  wrap({ prototype: process }, "emit", (_, call, [name, reason]) => (name === UNHANDLED ? failures.has(reason) || call() || blameActor(reason) : call()));
}
