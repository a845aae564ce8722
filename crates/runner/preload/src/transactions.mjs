// Keeps the gate and an SQL transaction from waiting for each other.
//
// Invariant: a transaction begins only when all earlier changes are committed.
// Nothing can be committed while it is open, so its requests wait for nothing else.
// Nor does a callback that such a request has caused, if it only reads.

import { setImmediate as nextTurn } from "node:timers/promises";
import { handlers } from "./handler.mjs";
/** @import { Gate } from "./gate.mjs" */
/** @import { Handler } from "./handler.mjs" */
/** @import { Native } from "./wrap.mjs" */

/** A transaction that holds up output is logged after this time. */
const LOG_MS = 5000;
/** How often new requests may put off the beginning of a transaction. */
const DELAYS_MAX = 4;

/** The time from the program's wish for a transaction to its end. */
export class Span {
  /** @type {Handler | undefined | null} The async context in which it began, or `null` during its commit. */
  opener = handlers.getStore();
  /** Until then, the requests of its handler wait like any others. */
  hasBegun = true;
  /** @type {Promise<unknown> | undefined} The commit of the changes before it. */
  prepared;
  /** @type {Promise<unknown>[]} The SQL writes of its handler that had not ended when it was asked for. Later ones wait for it. */
  writesBefore = [];
  /** Whether it may have rows of which no event must tell yet. */
  hasWritten = false;
  /** @type {{ output: Buffer, edits: number }[]} The results of its callbacks. By them `onBeforeActionResponse` is known, which has no ray id. */
  results = [];
  end = () => {};

  /**
   * @param {boolean} isManual Whether a statement begins it, and not `db.transaction`.
   * @param {() => void} onEnd
   */
  constructor(isManual, onEnd) {
    this.isManual = isManual;
    this.ended = new Promise((resolve) => (this.end = () => resolve(onEnd())));
  }
}

/** The transactions of one generation of one actor. */
export class Transactions {
  /** @type {Span | undefined} The one that is open. */
  current;
  /** @type {Promise<unknown> | undefined} Set while the state has changes that a roll-back would undo. */
  withState;
  /** @type {Set<(value?: unknown) => void>} */
  onOpen = new Set();
  /** @type {Set<Span>} */
  #spans = new Set();
  /** @type {Promise<unknown> | undefined} The end of the last one that was asked for. */
  #lastEnd;
  /** Counts the requests that have had to wait for a commit. */
  heldRequests = 0;

  /** @param {Gate} gate */
  constructor(gate) {
    this.gate = gate;
  }

  /**
   * The transaction that a handler has begun.
   * @param {Handler | undefined} handler
   */
  of(handler) {
    for (const span of this.#spans) if (span.hasBegun && span.opener === handler) return span;
    return undefined;
  }

  /** @param {Handler | undefined} handler Returns the first one that it has asked for, also if that has not begun. */
  askedBy(handler) {
    return [...this.#spans].find(({ opener }) => opener === handler);
  }

  get isWanted() {
    return this.#spans.size > 0;
  }

  get hasBegun() {
    return [...this.#spans].some(({ hasBegun }) => hasBegun);
  }

  /** The handlers whose transactions have not begun yet. */
  get waiting() {
    return [...this.#spans].filter(({ hasBegun }) => !hasBegun).map(({ opener }) => opener ?? undefined);
  }

  /**
   * Queues a transaction, which must wait for `prepared`. In RivetKit's own queue, no save could come between two.
   * @param {boolean} isManual
   */
  prepare(isManual) {
    const { gate } = this;
    // RivetKit runs the migrations in a transaction at each start, before anything has changed.
    if (gate.isMigrating) return this.add(isManual);
    handlers.getStore()?.attempt?.beforeWrite?.();
    gate.loadState();
    // It may await a request that waits for one of these.
    const writes = [...(gate.database.caller().sqlWrites ?? [])];
    const isQueued = this.#spans.size > 0 || writes.length > 0;
    const first = isQueued ? Promise.all([this.#lastEnd, this.current?.ended, ...writes]).then(() => nextTurn()).then(() => this.#confirm()) : this.#confirm();
    const span = this.add(isManual);
    span.writesBefore = writes;
    this.#lastEnd = span.ended;
    if (first || !isManual) span.prepared = this.#begin(span, first);
    return span;
  }

  /** It does not wait for writes at the input gate, which wait for the transaction. */
  #confirm() {
    return this.gate.confirm(false, 0, "first");
  }

  /**
   * Lets the requests that come meanwhile have their commit first, because the transaction may await them.
   * @param {Span} span
   * @param {Promise<unknown> | undefined} first
   */
  async #begin(span, first) {
    let seen = this.heldRequests;
    span.hasBegun = false;
    try {
      await (first ?? nextTurn());
      for (let delays = 1; !span.hasBegun && seen !== this.heldRequests; delays++) {
        const wait = this.#confirm();
        [seen, span.hasBegun] = [this.heldRequests, delays === DELAYS_MAX];
        await wait;
      }
      span.prepared = undefined;
    } finally {
      span.hasBegun = true;
    }
  }

  /** @param {boolean} isManual */
  add(isManual) {
    const span = new Span(isManual, () => {
      this.#spans.delete(span);
      if (this.current === span) this.current = undefined;
    });
    this.#spans.add(span);
    this.gate.input.passSaves();
    return span;
  }

  /** @param {Span} span */
  open(span) {
    this.current = span;
    span.hasWritten = span.isManual;
    this.gate.writeWait = undefined;
    this.gate.input.keepFor(span);
    for (const listener of this.onOpen) listener();
    const message = "An output needs a commit, but an SQL transaction of its actor is open, and may be waiting for it. Make requests before or after the transaction.";
    const timer = setInterval(() => this.gate.isHolding && (clearInterval(timer), this.gate.report(message)), LOG_MS).unref();
    void span.ended.then(() => clearInterval(timer));
  }

  /**
   * Notes whether a handler that begins is a callback of the open transaction.
   * @param {Handler} handler
   * @param {Native} payload
   */
  noteCause(handler, { ctx, request, output }) {
    const [span, ray] = [this.current, ctx.invocationTraceContext?.()?.rayId ?? request?.headers?.["x-rivet-ray-id"]];
    const at = output ? span?.results.findIndex((result) => result.output.equals(output)) ?? -1 : -1;
    if (span && at >= 0) handler.callbackOf = { span, edits: span.results.splice(at, 1)[0].edits };
    if (!span || ![...(span.opener?.waits ?? [])].some(({ tag }) => tag && ray?.includes(tag))) return;
    this.gate.findChange();
    handler.callbackOf = { span, edits: this.gate.edits };
  }

  /** @param {Handler | undefined} handler */
  isCallback(handler) {
    return this.current !== undefined && handler?.callbackOf?.span === this.current;
  }

  /**
   * Whether the outputs of a handler are a part of the open transaction: it is a callback, and acknowledges no write.
   * @param {Handler} handler
   */
  includes(handler) {
    const { gate } = this;
    return this.isCallback(handler) && !gate.failure && !gate.input.hasOwnWrite && !gate.findChange() && gate.edits === handler.callbackOf?.edits;
  }

  /** The actor has stopped. */
  close() {
    if (this.current?.hasWritten && this.gate.isHolding) this.gate.fail("it has stopped inside an SQL transaction");
    for (const span of this.#spans) span.end();
  }
}
