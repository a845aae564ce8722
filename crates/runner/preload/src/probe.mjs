// Tries whether RivetKit keeps an actor's state where the gate looks for changes, finds the class of `c`, and tells whether a type has `onDisconnect`.
//
// That place is a private field. The trial gives RivetKit's encoder a context without an actor, so
// it needs no node, and runs no code of the program.

import { Buffer } from "node:buffer";
/** @import { Callback, Native } from "./wrap.mjs" */

/** `{ a: 0 }` in CBOR. */
const TRIAL_STATE = [0xa1, 0x61, 0x61, 0x00];
const TRIAL_CHANGE = "changed by the preload";
const TRIAL_CONTEXT = { actorId: () => "trial", runtimeState: () => ({ persistState: { state: {} } }) };

/**
 * Returns what is wrong, if anything.
 * @param {Callback} serializeState The encoder of one actor definition.
 */
export async function findMisfit(serializeState) {
  /** @type {Native} */
  const memory = {};
  /** @type {Native} */
  const known = { runtimeState: () => memory, state: () => Buffer.from(TRIAL_STATE), actorId: () => "trial", then: undefined };
  // The encoder also asks for lists of connections.
  const ctx = new Proxy(known, { get: (_, name) => (name in known ? known[name] : () => []) });
  /** @type {() => Promise<Native>} */
  const encode = () => serializeState(null, { ctx, reason: "save" });
  try {
    // This actor has no state.
    if (!(await encode()).state) return undefined;
    const state = memory.persistState?.state;
    if (state?.a !== 0) return "keeps the state of an actor where the preload cannot find it";
    state.a = TRIAL_CHANGE;
    const encoding = encode();
    state.a = 0;
    return Buffer.from((await encoding).state).includes(TRIAL_CHANGE) ? undefined : "saves another state than the preload sees";
  } catch (error) {
    return `has failed to encode a trial state (${error})`;
  }
}

/**
 * Returns a `c` without an actor, because RivetKit does not export its class. The callback fails when it sets `c.conn`, before any code of the program.
 * @param {Callback | undefined} onQueueSend
 * @returns {Native}
 */
export function findContext(onQueueSend) {
  let found;
  Reflect.defineProperty(Object.prototype, "conn", {
    configurable: true,
    set() {
      found = this;
      throw new Error("trial");
    },
  });
  onQueueSend?.(null, { ctx: TRIAL_CONTEXT, request: { method: "GET", uri: "/" } }).catch(() => {});
  Reflect.deleteProperty(Object.prototype, "conn");
  return found;
}

/**
 * Whether a type certainly has no `onDisconnect`. RivetKit also has its callback for those with connection state or hibernation.
 * It makes `c.conn`, and a second `conn` only for the hook. The trial fails there, before any code of the program.
 * @param {Callback} onDisconnectFinal
 */
export function lacksOnDisconnect(onDisconnectFinal) {
  let [hasEnded, undo] = [false, () => {}];
  const fail = () => {
    throw new Error("trial");
  };
  Reflect.defineProperty(Object.prototype, "conn", {
    configurable: true,
    set(/** @type {object} */ conn) {
      const [type, field] = [Object.getPrototypeOf(conn), Object.getOwnPropertySymbols(conn)[0] ?? fail()];
      Reflect.defineProperty(type, field, { configurable: true, set: fail });
      undo = () => void Reflect.deleteProperty(type, field);
      Object.assign(this, { dispose: () => (hasEnded = true) });
    },
  });
  const result = onDisconnectFinal(null, { ctx: TRIAL_CONTEXT });
  Reflect.deleteProperty(Object.prototype, "conn");
  undo();
  // It would have awaited a hook.
  const hasEndedAtOnce = hasEnded;
  return result.then(() => hasEndedAtOnce, () => false);
}
