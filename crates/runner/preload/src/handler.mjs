// Tells for which action, hook or listener the running code works.

import { AsyncLocalStorage } from "node:async_hooks";
/** @import { Gate } from "./gate.mjs" */

/** One run of an action, a hook or a listener, with all the asynchronous work that it starts. */
export class Handler {
  /** The number of its open SQL transactions. No save can end before they do. */
  transactions = 0;
  /** Whether its work may last as long as the actor: that of `run` and of the hooks of a start. */
  isLasting = false;
  /** @type {Error | undefined} Set from the forced end of its transaction until it begins another. */
  rollback;
  /** @type {Promise<void> | undefined} The end of all that it has asked of the database so far. */
  statements;
  /** @type {string[]} The receipts of the schedules and messages that it is working on. */
  receipts = [];

  /** @param {Gate} gate */
  constructor(gate, isRunning = true) {
    this.gate = gate;
    this.isRunning = isRunning;
  }
}

/** @type {AsyncLocalStorage<Handler>} */
export const handlers = new AsyncLocalStorage();
