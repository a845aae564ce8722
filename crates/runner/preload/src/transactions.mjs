// Keeps the gate and an SQL transaction from waiting for each other.
//
// Invariant: a transaction begins only when all earlier changes are committed, and its call cannot
// run again. Nothing can be committed while it is open, so its requests wait for nothing else.
// Nor does a callback that such a request has caused, if it only reads.

import { setImmediate as nextTurn } from "node:timers/promises";
import { errorForCaller } from "./errors.mjs";
import { handlers } from "./handler.mjs";
/** @import { Gate } from "./gate.mjs" */
/** @import { Handler } from "./handler.mjs" */
/** @import { Native } from "./wrap.mjs" */

/** The wait of an output for an idle transaction is logged after this time. A callback then fails. */
export const STALL_S = 5;
/** How often new requests may put off the beginning of a transaction. */
const DELAYS_MAX = 4;

/** The time from the program's wish for a transaction to its end. */
export class Span {
  /** @type {Handler | undefined | null} The async context in which it began, or `null` during its commit. */
  opener = handlers.getStore();
  /** @type {Handler | undefined} The call whose code has begun it there. */
  author = handlers.getStore()?.guest;
  /** Until then, the requests of its handler wait like any others. */
  hasBegun = true;
  /** @type {Promise<unknown> | undefined} The commit of the changes before it. */
  prepared;
  /** Whether it may have rows of which no event must tell yet. */
  hasWritten = false;
  /** Counts its finished statements. */
  steps = 0;
  runningStatements = 0;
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

  /** The requests of its handler that have no response yet. */
  get requests() {
    return [...(this.opener?.requests ?? [])];
  }

  /**
   * @template T
   * @param {Promise<T>} statement
   */
  during(statement) {
    this.runningStatements++;
    return statement.finally(() => {
      this.runningStatements--;
      this.steps++;
    });
  }
}

/** The transactions of one generation of one actor. */
export class Transactions {
  /** @type {Span | undefined} The one that is open. */
  current;
  /** @type {Promise<unknown> | undefined} Set while the state has changes that a roll-back would undo. */
  withState;
  /** @type {Set<() => void>} */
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
    gate.loadState();
    const { calls } = gate.marks;
    const isQueued = this.#spans.size > 0;
    const first = isQueued ? Promise.all([this.#lastEnd, this.current?.ended]).then(() => nextTurn()).then(() => gate.confirm(calls)) : gate.confirm(calls);
    const span = this.add(isManual);
    this.#lastEnd = span.ended;
    if (first || !isManual) span.prepared = this.#begin(span, first);
    return span;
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
        [seen, span.hasBegun] = [this.heldRequests, delays === DELAYS_MAX];
        await this.gate.confirm(this.gate.marks.calls);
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
    return span;
  }

  /** @param {Span} span */
  open(span) {
    this.current = span;
    span.hasWritten = span.isManual;
    for (const listener of this.onOpen) listener();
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
    if (!ray || !span?.requests.some(({ tag }) => tag && ray.includes(tag))) return;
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
    return this.isCallback(handler) && !gate.failure && !gate.findChange() && gate.edits === handler.callbackOf?.edits;
  }

  /** The actor has stopped. */
  close() {
    if (this.current?.hasWritten && this.gate.isHolding) this.gate.fail("it has stopped inside an SQL transaction");
    for (const span of this.#spans) span.end();
  }

  /**
   * Logs the wait of a reply or a request if the open transaction seems to need that output: it
   * awaits a request, which may have called back, or something in this process, such as a rate limiter.
   * The wait goes on, because the transaction may only be slow. That of its own callback fails.
   * @param {Promise<unknown>} wait
   * @param {Handler} handler
   * @param {boolean} isReply
   */
  watch(wait, handler, isReply) {
    // A call that begins later cannot have caused this reply.
    const causes = isReply ? this.current?.requests.filter(({ callsActor }) => callsActor || !this.isCallback(handler)) : undefined;
    if (isReply && !causes?.length) return wait;
    let [span, steps, seconds] = [this.current, this.current?.steps, 0];
    /** @type {(error: Error) => void} */
    let refuse;
    const timer = setInterval(() => {
      const { current } = this;
      const isIdle = current && current === span && current.steps === steps && current.runningStatements === 0;
      const requests = current?.requests ?? [];
      const mayNeedIt = causes?.some((call) => requests.includes(call)) ?? requests.every(({ callsActor }) => callsActor);
      [span, steps, seconds] = [current, current?.steps, isIdle && mayNeedIt ? seconds + 1 : 0];
      if (seconds !== STALL_S) return;
      if (this.isCallback(handler)) {
        const message =
          "An SQL transaction has caused this call to its own actor, and the call's changes cannot be committed before the transaction ends. " +
          "They may still be saved. Make the call before or after the transaction.";
        refuse(isReply ? errorForCaller("transaction_blocks_output", message) : new Error(message));
      }
      this.gate.report(
        `A ${isReply ? "reply" : "request"} needs a commit, but an SQL transaction of its actor has been idle for ${STALL_S} s, ` +
          "and may be waiting for it. Make requests before or after the transaction.",
      );
    }, 1000);
    return new Promise((resolve, reject) => void wait.then(resolve, (refuse = reject))).finally(() => clearInterval(timer));
  }
}
