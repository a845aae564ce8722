// Makes the outputs of a handler wait for its calls of `db.transaction`, also if it does not await them.
//
// Invariant: the wait ends when an open transaction awaits anything but its statements, because that may be the output, or follow from it.
// It runs beside the wait at the output gate: the commit for that must be made before the transaction opens.

/** @import { Gate } from "./gate.mjs" */
/** @import { Handler } from "./handler.mjs" */

/** The calls of `db.transaction` in one generation of one actor. */
export class OwnTransactions {
  /** @type {Map<Promise<void>, Handler>} The ends of those that wait or are open. */
  #ends = new Map();
  /** @type {Set<(value?: unknown) => void>} Each ends the wait of one output. */
  #waits = new Set();
  /** @type {Promise<unknown> | undefined} The last event that waits here. Later events and replies stay behind it. */
  lastEvent;

  /** @param {Gate} gate */
  constructor(gate) {
    this.gate = gate;
  }

  get isEmpty() {
    return this.#ends.size === 0;
  }

  get isAwaited() {
    return this.#waits.size > 0;
  }

  /** @param {Promise<unknown>} end That of one which the running code has asked for. */
  add(end) {
    const forget = () => void this.#ends.delete(ended);
    /** @type {Promise<void>} */
    const ended = end.then(forget, forget);
    this.#ends.set(ended, this.gate.database.caller());
  }

  /** The open transaction awaits something else than its statements. */
  notePause() {
    for (const go of this.#waits) go();
  }

  /**
   * What an output must wait for, if anything. It rejects if a commit has failed.
   * @param {Handler} [handler] Without one, the transactions of all count.
   * @returns {Promise<unknown> | undefined}
   */
  beforeOutput(handler) {
    if (this.isEmpty) return undefined;
    const ends = [...this.#ends].flatMap(([ended, asker]) => (!handler || asker === handler ? ended : []));
    if (ends.length === 0) return undefined;
    /** @type {(value?: unknown) => void} */
    let go = () => {};
    const wait = new Promise((resolve) => (go = resolve)).then(() => (this.#waits.delete(go), this.gate.confirmUnlessInTransaction()));
    this.#waits.add(go);
    void Promise.all(ends).then(go);
    this.gate.input.lookForPause();
    // The output gate may refuse the output first.
    wait.catch(() => {});
    return wait;
  }

  /**
   * Sends an event that has passed the output gate.
   * @param {Promise<unknown> | undefined} wait What `beforeOutput` has returned for it.
   * @param {() => unknown} send
   */
  sendAfter(wait, send) {
    if (!wait && !this.lastEvent) return send();
    /** @type {unknown} */
    let sent;
    /** @type {Promise<unknown>} */
    const last = Promise.all([wait, this.lastEvent]).then(() => {
      if (this.gate.failure) throw this.gate.failure;
      sent = Promise.resolve(send()).catch(this.gate.report);
    }).catch(this.gate.report).then(() => this.lastEvent === last && (this.lastEvent = undefined));
    this.lastEvent = last;
    return last.then(() => sent);
  }
}
