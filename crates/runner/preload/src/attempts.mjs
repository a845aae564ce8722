// Tells whether an attempt at a schedule or a message has changed something, so that another attempt could double it.
//
// Invariant: what may be a change counts as one. Effects on files and child processes are not seen.

import { setTimeout as delay } from "node:timers/promises";
import { handlers } from "./handler.mjs";
import { KV_WRITES, SCHEDULE_WRITES } from "./versions.mjs";
import { wrap } from "./wrap.mjs";
/** @import { Handler } from "./handler.mjs" */
/** @import { Native } from "./wrap.mjs" */

/** How long a failed attempt waits for the answers to its requests. One that may change something, and has none by then, counts as a change. */
const ANSWER_MS = 5000;
/** The property of a request of `node:http` that takes the status of its answer. */
const ANSWER = Symbol("answer");

/** The work of a handler on one firing, or on the messages that it has at once. */
export class Attempt {
  isChanged = false;
  /** @type {Set<Promise<unknown>>} Its requests that may change something, and have no answer yet. */
  requests = new Set();
  /** @type {Set<Promise<unknown>>} Its other requests without an answer. What awaits them may change something. */
  reads = new Set();
  /** Whether it has scheduled the action of its own handler. */
  hasSuccessor = false;
  /** @type {(() => void) | undefined} Runs before each of its requests. */
  beforeRequest;
  #gate;
  #unsigned;

  /**
   * @param {Handler} handler
   * @param {(isOfState?: boolean) => void} [beforeWrite] Runs when it begins a change or a transaction.
   */
  constructor({ gate }, beforeWrite) {
    this.beforeWrite = beforeWrite;
    gate.findChange();
    this.#gate = gate;
    this.#unsigned = gate.authors.unsigned;
  }

  noteChange(isOfState = false) {
    this.beforeWrite?.(isOfState);
    this.isChanged = true;
  }

  get mayHaveChanged() {
    return this.isChanged || this.requests.size > 0;
  }

  async hasChanged() {
    const open = this.isChanged ? [] : [...this.requests, ...this.reads];
    if (open.length > 0) await Promise.race([Promise.all(open), delay(ANSWER_MS, undefined, { ref: false })]);
    return this.hasChangedSoFar();
  }

  hasChangedSoFar() {
    this.#gate.findChange();
    return this.mayHaveChanged || this.#gate.authors.unsigned !== this.#unsigned;
  }
}

/** Tells who changes a state. RivetKit assigns it again at each change through `c.state`, in the async context of the author. */
export class Authors {
  /** Counts the changes that have bypassed `c.state`. They may be anybody's. */
  unsigned = 0;
  /** Counts the changes that `run` has made. The history of a workflow has the steps of the first `recorded`. */
  ofRun = 0;
  recorded = 0;
  #isSigned = false;

  /** @param {boolean} differs Whether a search has found a change. */
  noteSearch(differs) {
    if (differs && !this.#isSigned) this.unsigned++;
    this.#isSigned = false;
  }

  /** @param {Native} memory */
  watch(memory) {
    /** @param {Native} store Its first state is only the stored one, decoded. */
    const watchStore = (store) => store && onAssignment(store, "state", (_, old) => {
      this.#isSigned = true;
      if (old === undefined) return;
      handlers.getStore()?.attempt?.noteChange(true);
      if (handlers.getStore()?.what === "run") this.ofRun++;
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
  handlers.getStore()?.attempt?.noteChange();
  author?.attempt?.noteChange();
}

/**
 * Whether a request names its sender as the protocols of OpenTelemetry and Sentry ask of their exporters.
 * Their timers have the async context of whoever has begun a batch.
 * @type {(url: string, userAgent: string) => boolean}
 */
const isTelemetry = (url, userAgent) => userAgent.includes("OTel-OTLP-Exporter-") || new URLSearchParams(url.split("?")[1]).has("sentry_key");

/**
 * Notes a request of the running code. If that is an attempt, returns what takes the status of its answer.
 * @param {unknown} url
 * @param {string | undefined} method
 * @param {() => unknown} userAgent
 * @returns {((status?: number) => void) | undefined}
 */
export function noteRequest(url, method, userAgent) {
  const attempt = handlers.getStore()?.attempt;
  if (!attempt || isTelemetry(String(url), String(userAgent()))) return undefined;
  const isRead = /^(GET|HEAD)$/i.test(method ?? "GET");
  const open = isRead ? attempt.reads : attempt.requests;
  let end = () => {};
  const ended = new Promise((resolve) => (end = () => resolve(open.delete(ended))));
  open.add(ended);
  return (status = Infinity) => {
    if (!isRead && status < 400) attempt.noteChange();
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
    request[ANSWER] ??= noteRequest(request.path, request.method, () => request.getHeader("user-agent"));
    return call();
  });
  // A listener would change what happens to a response or an error that nobody else awaits.
  wrap(ClientRequest, "emit", (request, call, [event, response]) => {
    if (event === "response") request[ANSWER]?.(response.statusCode);
    else if (event === "error" || event === "close") request[ANSWER]?.();
    return call();
  });
}
