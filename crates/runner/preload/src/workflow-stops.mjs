// Lets a workflow begin no operation that a stop would cut off. RivetKit checks for that only once the stop has begun, and never inside a `race`.
//
// Invariant: a branch of a race ends only when no other can still win. RivetKit would not record that winner, and a rollback would end at the race.

import { setTimeout as delay } from "node:timers/promises";
import { handlers } from "./handler.mjs";
import { isStepHeld } from "./last-steps.mjs";
import { isAborted } from "./receipts.mjs";
import { workOf } from "./running.mjs";
import { atEnd, wrap } from "./wrap.mjs";
/** @import { Gate } from "./gate.mjs" */
/** @import { Native } from "./wrap.mjs" */

/** RivetKit passes each operation as a function that only calls it by its name. */
const [STEP, RACE] = [/\.(step|tryStep)\(/, /\.race\(/];
/** A branch spends a sleep of under 100 ms in memory, where nothing shows it. */
const QUIET_MS = 150;
const LOOK_MS = 10;

/** @type {Error | undefined} What RivetKit has last ended a workflow with. It does not export that class. */
let lastEviction;

/** One `run` of a workflow. */
class Run {
  #races = 0;
  /** Counts its steps, reads and writes that have not ended. */
  #busy = 0;
  #lastEnd = 0;
  /** @type {Error | undefined} */
  #eviction;
  #noteEviction = () => void (this.#eviction = lastEviction);

  /**
   * @param {Gate} gate
   * @param {AbortSignal} signal That of its `c`.
   */
  constructor(gate, signal) {
    this.gate = gate;
    this.signal = signal;
  }

  get #mustWait() {
    if (!this.gate.ctx) return false;
    if (!this.signal.aborted) return isAborted(this.gate) || isStepHeld(this.gate, workOf);
    return this.#races > 0 && (this.#busy > 0 || performance.now() - this.#lastEnd < QUIET_MS);
  }

  /** @param {Promise<unknown>} work */
  count(work) {
    this.#busy++;
    return atEnd(work, () => (this.#busy--, (this.#lastEnd = performance.now())));
  }

  /** @param {() => Promise<unknown>} operation */
  async begin(operation) {
    while (this.#mustWait) await delay(LOOK_MS);
    if (this.#races > 0 && this.#eviction) throw this.#eviction;
    const source = String(operation);
    if (STEP.test(source)) return this.count(operation());
    if (!RACE.test(source)) return operation();
    this.#races++;
    // By now RivetKit has added its own listener, which ends the workflow.
    this.signal.addEventListener("abort", this.#noteEviction, { once: true });
    return atEnd(operation(), () => this.#races--);
  }
}

/** @type {WeakMap<object, Run>} By their `c`. */
const runs = new WeakMap();

export function watchEvictions() {
  wrap(AbortController, "abort", (_, call, [reason]) => {
    if (reason instanceof Error && reason.name === "EvictedError") lastEviction = reason;
    return call();
  });
}

/** @param {Native} Context The class of `c`. Only a workflow calls this method: for its operations, and with a promise for its storage. */
export function wrapOperations(Context) {
  wrap(Context, "internalKeepAwake", (c, call, args) => {
    const [[work], handler] = [args, handlers.getStore()];
    if (handler?.what !== "run" || !handler.isLasting) return call();
    const run = runs.get(c) ?? new Run(handler.gate, c.abortSignal);
    runs.set(c, run);
    args[0] = typeof work === "function" ? () => run.begin(work) : run.count(work);
    return call();
  });
}
