// Tells whether an attempt at a schedule or a message has changed something, so that another attempt could double it.
//
// Invariant: what may be a change counts as one. Effects on files and child processes are not seen.

import { setTimeout as delay } from "node:timers/promises";
import { handlers } from "./handler.mjs";
import { KV_WRITES, SCHEDULE_WRITES } from "./versions.mjs";
import { wrap } from "./wrap.mjs";
/** @import { Handler } from "./handler.mjs" */
/** @import { Native } from "./wrap.mjs" */

/** How long a failed attempt waits for the answers to its requests. One that has none by then counts as a change. */
const ANSWER_MS = 5000;
/** Where OpenTelemetry and Sentry send their batches. Their timers have the async context of whoever has begun a batch. */
const TELEMETRY = /\/(v1\/(traces|metrics|logs)|api\/\d+\/envelope\/?)(\?|$)/;
/** The property of a request of `node:http` that takes the status of its answer. */
const ANSWER = Symbol("answer");

/** The work of a handler on one firing, or on the messages that it has at once. */
export class Attempt {
  isChanged = false;
  /** @type {Set<Promise<unknown>>} Its requests that may change something, and have no answer yet. */
  requests = new Set();
  /** Whether it has scheduled the action of its own handler. */
  hasSuccessor = false;
  #gate;
  #unsigned;

  /** @param {Handler} handler */
  constructor({ gate }) {
    gate.authors.watch(gate.memory);
    gate.findChange();
    this.#gate = gate;
    this.#unsigned = gate.authors.unsigned;
  }

  async hasChanged() {
    if (!this.isChanged && this.requests.size > 0) await Promise.race([Promise.all(this.requests), delay(ANSWER_MS, undefined, { ref: false })]);
    this.#gate.findChange();
    return this.isChanged || this.requests.size > 0 || this.#gate.authors.unsigned !== this.#unsigned;
  }
}

/** Tells who changes a state. RivetKit assigns it again at each change through `c.state`, in the async context of the author. */
export class Authors {
  /** Counts the changes that have bypassed `c.state`. They may be anybody's. */
  unsigned = 0;
  #isSigned = false;
  #isWatching = false;

  /** @param {boolean} differs Whether a search has found a change. */
  noteSearch(differs) {
    if (differs && !this.#isSigned) this.unsigned++;
    this.#isSigned = false;
  }

  /** @param {Native} memory */
  watch(memory) {
    if (this.#isWatching) return;
    this.#isWatching = true;
    /** @param {Native} store Its first state is only the stored one, decoded. */
    const watchStore = (store) => store && onAssignment(store, "state", (_, old) => {
      if (old !== undefined) noteChange();
      this.#isSigned = true;
    });
    watchStore(memory.persistState);
    onAssignment(memory, "persistState", watchStore);
  }
}

/** @type {(object: Native, name: string, listener: (value: Native, old: Native) => unknown) => void} */
function onAssignment(object, name, listener) {
  let value = object[name];
  /** @param {unknown} next */
  const set = (next) => {
    listener(next, value);
    value = next;
  };
  Object.defineProperty(object, name, { get: () => value, set, enumerable: true, configurable: true });
}

/** @param {Handler} [author] The one whose `c` makes the change, if a shared queue may run it in another async context. */
export function noteChange(author) {
  for (const handler of [handlers.getStore(), author]) if (handler?.attempt) handler.attempt.isChanged = true;
}

/**
 * Notes a request of the running code. If it may be a change, returns what takes the status of its answer.
 * @param {unknown} url
 * @returns {((status?: number) => void) | undefined}
 */
export function noteRequest(url, method = "GET") {
  const attempt = handlers.getStore()?.attempt;
  if (!attempt || /^(GET|HEAD)$/i.test(method) || TELEMETRY.test(String(url))) return undefined;
  let end = () => {};
  const ended = new Promise((resolve) => (end = () => resolve(attempt.requests.delete(ended))));
  attempt.requests.add(ended);
  return (status = Infinity) => {
    attempt.isChanged ||= status < 400;
    end();
  };
}

/**
 * SQL, sockets, `fetch` and calls to actors are noted where they pass the gate.
 * @param {Native} native
 * @param {Native} http
 * @param {symbol} author The property of a native object that names its handler.
 */
export function wrapAttempts({ ConnHandle, Kv, Queue, Schedule }, { ClientRequest }, author) {
  for (const [type, names] of [[Kv, KV_WRITES], [Queue, "enqueueAndWait reset send"], [Schedule, SCHEDULE_WRITES]]) {
    wrap(type, names, (store, call) => (noteChange(store[author]), call()));
  }
  wrap(ConnHandle, "setState", (_, call) => {
    // The state of a new connection ends with it, so `onDisconnect` has nothing to undo.
    if (handlers.getStore()?.what !== "onConnect") noteChange();
    return call();
  });
  wrap(Schedule, "after at", (_, call, [, action]) => {
    const handler = handlers.getStore();
    if (handler?.attempt && handler.what === action) handler.attempt.hasSuccessor = true;
    return call();
  });
  wrap(ClientRequest, "end flushHeaders write", (request, call) => {
    request[ANSWER] ??= noteRequest(request.path, request.method);
    return call();
  });
  // A listener would change what happens to a response or an error that nobody else awaits.
  wrap(ClientRequest, "emit", (request, call, [event, response]) => {
    if (event === "response") request[ANSWER]?.(response.statusCode);
    else if (event === "error" || event === "close") request[ANSWER]?.();
    return call();
  });
}
