// Makes the commits that must reach the node before a request leaves, even if nothing has changed.
//
// A node runs a call again if its runner dies before any commit has followed the call. A mark is a
// commit that only rules this out. While a transaction is open, a request through the node to the actor itself does that.

import { randomUUID } from "node:crypto";
import { SQL } from "./own-sql.mjs";
import { askNode } from "./serving.mjs";
/** @import { Gate } from "./gate.mjs" */

export const MARK_PATH = "/.clinch-mark/";

/** The marks of one generation of one actor. */
export class Marks {
  /** Counts the calls that have begun. A mark has followed the first `#marked` of them. */
  calls = 0;
  #marked = 0;
  /** @type {number | undefined} The node's commits at a first start, as long as RivetKit may be deferring later ones. */
  #commitsAtStart;
  /** @type {Promise<void> | undefined} */
  #running;

  /** @type {Set<string>} The paths of the marks by request that are on their way. */
  #paths = new Set();

  /** @param {Gate} gate */
  constructor(gate) {
    this.gate = gate;
  }

  /** RivetKit 3 reports the commits of a first start as done, and sends them some time after its end. */
  noteFirstStart() {
    this.#commitsAtStart = this.#commits();
  }

  /** The number of the last call that still runs, or 0. */
  get lastRunning() {
    let last = 0;
    for (const { call, isRunning } of this.gate.handlers) if (isRunning) last = Math.max(last, call);
    return last;
  }

  /**
   * Whether the node has all that RivetKit calls committed, and will repeat no call up to this one.
   * @param {number} call
   */
  cover(call) {
    const { ctx, phase } = this.gate;
    // The node repeats no call of an actor that has stopped in order.
    if (!ctx) return true;
    if (phase !== "starting" && this.#commitsAtStart !== undefined && this.#commits() !== this.#commitsAtStart) {
      this.#commitsAtStart = undefined;
    }
    return this.#commitsAtStart === undefined && this.#marked >= call;
  }

  /**
   * Commits until the marks cover a call. Callers at the same time share a commit.
   * @param {number} call
   */
  async extendTo(call) {
    try {
      while (!this.cover(call)) await (this.#running ??= this.#markEitherWay().finally(() => (this.#running = undefined)));
    } catch (error) {
      // The destruction has closed the database.
      if (this.gate.phase !== "destroying") throw error;
    }
  }

  async #markEitherWay() {
    const { current, onOpen } = this.gate.transactions;
    if (current && (await this.#markByRequest())) return;
    await new Promise((resolve, reject) => {
      const ask = () => void this.#markByRequest().then((isMarked) => isMarked && resolve(undefined));
      onOpen.add(ask);
      this.#mark().then(resolve, reject).finally(() => onOpen.delete(ask));
    });
  }

  /** Returns whether it has worked. It does not with a node of release 0.1.1. */
  async #markByRequest() {
    if (!this.cover(0) || this.gate.phase !== "running") return false;
    const [path, { calls }] = [MARK_PATH + randomUUID(), this];
    this.#paths.add(path);
    const response = await askNode(`/gateway/${this.gate.actorId}/request${path}`);
    const isMarked = !this.#paths.delete(path) && response?.status === 204;
    if (isMarked) this.#marked = Math.max(this.#marked, calls);
    return isMarked;
  }

  /** @param {{ uri: string, headers?: Record<string, string> }} request That of a mark. */
  answer({ uri, headers }) {
    return { status: headers?.["x-clinch-marked"] && this.#paths.delete(uri) ? 204 : 404, headers: {} };
  }

  async #mark() {
    const { gate, calls } = this;
    const before = this.#commitsAtStart === undefined ? undefined : this.#commits();
    const isDeferred = () => before !== undefined && this.#commits() === before;
    await gate.execute(SQL.mark);
    if (isDeferred()) {
      await gate.database.runOwn(() => gate.database.native().exec(SQL.sendDeferred(gate.actorId)));
      if (isDeferred()) gate.fail("the node has not confirmed the writes of its first start");
    }
    if (gate.failure) throw gate.failure;
    this.#commitsAtStart = undefined;
    this.#marked = Math.max(this.#marked, calls);
  }

  /** @returns {number | undefined} How many commits the node has confirmed, unless it runs the SQL itself. */
  #commits() {
    return this.gate.database.native().metrics()?.commitCount;
  }
}
