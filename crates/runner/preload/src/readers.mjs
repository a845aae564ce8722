// Finds the handlers that read the uncommitted state of another's transaction, so that its roll-back can refuse their output.

import { handlers } from "./handler.mjs";
/** @import { Gate } from "./gate.mjs" */
/** @import { Handler } from "./handler.mjs" */

export const READ_AND_UNDONE =
  "This code has read c.state while a transaction with includeState had changed it, and that transaction was rolled back. Read it again.";

/**
 * Watches the state during a transaction of the running code. Returns what to call at its end.
 * @param {Gate} gate
 * @returns {(isUndone: boolean) => void}
 */
export function watchReaders(gate) {
  const [holder, opener] = [gate.memory.persistState ?? {}, handlers.getStore()];
  /** @type {Set<Handler>} */
  const readers = new Set();
  let { state } = holder;
  gate.findChange();
  const { stateEdits } = gate;
  const get = () => {
    const handler = handlers.getStore();
    if (gate.isComparing || handler?.gate !== gate || handler === opener) return state;
    if (gate.stateEdits !== stateEdits || gate.findChange()) readers.add(handler);
    return state;
  };
  Object.defineProperty(holder, "state", { get, set(next) { state = next; }, configurable: true, enumerable: true });
  return (isUndone) => {
    if (Object.getOwnPropertyDescriptor(holder, "state")?.get === get) Object.defineProperty(holder, "state", { value: state, writable: true });
    if (isUndone) for (const reader of readers) reader.undoneReads++;
    readers.clear();
  };
}

/**
 * Returns a check for the end of an output's wait. A call stays refused. Other handlers may last, and lose only what has waited.
 * @param {Handler | undefined} handler
 */
export function readCheck(handler) {
  const before = handler?.isMisled ? 0 : handler?.undoneReads;
  return () => {
    if (handler?.undoneReads !== before) throw new Error(READ_AND_UNDONE);
  };
}
