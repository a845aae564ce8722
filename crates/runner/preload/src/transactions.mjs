// Keeps the gate and an SQL transaction from waiting for each other.
//
// Invariant: a transaction begins only when all earlier changes are committed, and its call cannot
// run again. Nothing can be committed while it is open, so its requests wait for nothing else.

import { handlers } from "./handler.mjs";
/** @import { Gate } from "./gate.mjs" */
/** @import { Handler } from "./handler.mjs" */

/** The wait of an output for an idle transaction is logged after this time. */
const STALL_S = 5;

/** The time from the program's wish for a transaction to its end. */
export class Span {
  /** @type {Handler | undefined | null} The async context in which it began, or `null` during its commit. */
  opener = handlers.getStore();
  /** Whether it may have rows of which no event must tell yet. */
  hasWritten = false;
  /** Counts its finished statements. */
  steps = 0;
  runningStatements = 0;
  end = () => {};

  /**
   * @param {boolean} isManual Whether a statement begins it, and not `db.transaction`.
   * @param {Promise<unknown> | undefined} prepared
   * @param {() => void} onEnd
   */
  constructor(isManual, prepared, onEnd) {
    this.isManual = isManual;
    this.prepared = prepared;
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

  /** @param {Gate} gate */
  constructor(gate) {
    this.gate = gate;
  }

  /**
   * The oldest transaction that a handler has open, or waits for.
   * @param {Handler | undefined} handler
   */
  of(handler) {
    for (const span of this.#spans) if (span.opener === handler) return span;
    return undefined;
  }

  /**
   * Begins to commit what the actor owes. The transaction must wait for `prepared`.
   * @param {boolean} isManual
   */
  prepare(isManual) {
    const { gate } = this;
    // RivetKit runs the migrations in a transaction at each start, before anything has changed.
    if (gate.isMigrating) return this.add(isManual);
    gate.loadState();
    return this.add(isManual, gate.confirm(gate.marks.calls));
  }

  /**
   * @param {boolean} isManual
   * @param {Promise<unknown>} [prepared]
   */
  add(isManual, prepared) {
    const span = new Span(isManual, prepared, () => {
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

  /** The actor has stopped. */
  close() {
    if (this.current?.hasWritten && this.gate.isHolding) this.gate.fail("it has stopped inside an SQL transaction");
    for (const span of this.#spans) span.end();
  }

  /**
   * Logs the wait of a reply or a request if the open transaction seems to need that output: it
   * awaits another actor, which may have called back, or something in this process, such as a rate limiter.
   * The wait goes on, because the transaction may only be slow.
   * @param {Promise<unknown>} wait
   * @param {boolean} isReply
   */
  watch(wait, isReply) {
    // A call that begins later cannot have caused this reply.
    const causes = isReply ? this.current?.requests.filter(({ callsActor }) => callsActor) : undefined;
    if (isReply && !causes?.length) return wait;
    let [span, steps, seconds] = [this.current, this.current?.steps, 0];
    const timer = setInterval(() => {
      const { current } = this;
      const isIdle = current && current === span && current.steps === steps && current.runningStatements === 0;
      const requests = current?.requests ?? [];
      const mayNeedIt = causes?.some((call) => requests.includes(call)) ?? requests.every(({ callsActor }) => callsActor);
      [span, steps, seconds] = [current, current?.steps, isIdle && mayNeedIt ? seconds + 1 : 0];
      if (seconds !== STALL_S) return;
      this.gate.report(
        `A ${isReply ? "reply" : "request"} needs a commit, but an SQL transaction of its actor has been idle for ${STALL_S} s, ` +
          "and may be waiting for it. Make requests before or after the transaction.",
      );
    }, 1000);
    return wait.finally(() => clearInterval(timer));
  }
}
