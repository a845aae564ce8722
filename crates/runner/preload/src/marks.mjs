// Makes the commits that must reach the node before a request leaves, even if nothing has changed.
//
// A node runs a call again if its runner dies before any commit has followed the call. A mark is a
// commit that only rules this out. While a transaction is open, a request through the node to the actor itself does that.

import { randomUUID } from "node:crypto";
import { SQL } from "./own-sql.mjs";
import { askNode } from "./serving.mjs";
/** @import { Gate } from "./gate.mjs" */

export const MARK_PATH = "/.clinch-mark/";
/** A mark that has taken longer is made again, and so is a request for one that has failed. */
const MARK_AGAIN_MS = 1000;
/** How long the thread may be blocked for a mark. */
const BLOCK_MS = 1000;

/** The marks of one generation of one actor. */
export class Marks {
  /** Counts the calls that have begun. A mark has followed the first `#marked` of them. */
  calls = 0;
  #marked = 0;
  /** The last call for which the thread was blocked. */
  #blockedFor = 0;
  /** @type {number | undefined} The node's commits at a first start, as long as RivetKit may be deferring later ones. */
  #commitsAtStart;
  /** @type {Promise<boolean> | undefined} */
  #running;
  /** @type {Promise<unknown> | undefined} The mark at the beginning of the actor's stop. The node repeats no call after it. */
  #last;
  /** @type {Promise<void> | undefined} The wait of the last action that has not begun. */
  #turn;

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
    if (!ctx) return !this.#last || this.#marked >= call;
    if (phase !== "starting" && this.#commitsAtStart !== undefined && this.#commits() !== this.#commitsAtStart) {
      this.#commitsAtStart = undefined;
    }
    return this.#commitsAtStart === undefined && this.#marked >= call;
  }

  /**
   * Commits until the marks cover a call. Callers at the same time share a commit.
   *
   * A node of release 0.1.1 takes no mark during a transaction, which may need the output. As in that release, only a call to an actor then waits.
   * @param {number} call
   */
  async extendTo(call, callsActor = false) {
    try {
      while (!(await this.#tryToCover(call)) && callsActor) await this.gate.transactions.current?.ended;
    } catch (error) {
      if (!this.#last || (this.gate.ctx && this.gate.phase !== "destroying")) throw error;
      // The stop has closed the database.
      await this.#last;
    }
  }

  /**
   * What an action must await, so that it begins after its own mark and after all earlier actions.
   * @param {Promise<void> | undefined} mark
   */
  inOrder(mark) {
    if (!mark && !this.#turn) return undefined;
    /** @type {Promise<void>} */
    const turn = Promise.allSettled([this.#turn, mark]).then(() => {
      if (this.#turn === turn) this.#turn = undefined;
      return mark;
    });
    return (this.#turn = turn);
  }

  /**
   * Makes a mark for an output that cannot wait. RivetKit commits on threads of its own, unless a transaction is open.
   * @param {number} call
   */
  blockUntil(call) {
    const { gate } = this;
    if (!gate.ctx || call <= this.#blockedFor || this.cover(call)) return;
    this.#blockedFor = this.calls;
    const [before, deadline] = [this.#commits(), Date.now() + BLOCK_MS];
    (gate.transactions.current ? this.extendTo(call) : this.#mark()).catch(gate.report);
    if (before === undefined || gate.transactions.current) return;
    const never = new Int32Array(new SharedArrayBuffer(4));
    while (this.#commits() === before && Date.now() < deadline) Atomics.wait(never, 0, 0, 1);
  }

  /** @param {number} call */
  async #tryToCover(call) {
    while (!this.cover(call)) {
      if (!(await (this.#running ??= this.#markEitherWay().finally(() => (this.#running = undefined))))) return false;
    }
    return true;
  }

  /** A running call may outlive its actor, and send something when nothing can be committed any more. */
  async beforeStop() {
    const call = this.lastRunning;
    const ended = (this.#last ??= call > 0 ? this.#tryToCover(call) : Promise.resolve()).catch(() => {});
    // A transaction may be waiting for the hook of the stop.
    if (!this.gate.transactions.current) await ended;
  }

  /** @returns {Promise<boolean>} False if a transaction is open, and the node takes no mark by request. */
  async #markEitherWay() {
    const { transactions } = this.gate;
    const isMarked = transactions.current && (await this.#markByRequest());
    if (isMarked !== undefined) return isMarked;
    let ask = () => {};
    const timer = setInterval(() => transactions.current && ask(), MARK_AGAIN_MS).unref();
    return new Promise((resolve, reject) => {
      ask = () => void this.#markByRequest().then((result) => result === undefined || resolve(result));
      transactions.onOpen.add(ask);
      this.#mark().then(() => resolve(true), reject);
    }).finally(() => {
      clearInterval(timer);
      transactions.onOpen.delete(ask);
    });
  }

  /** Returns whether the node has taken it as a mark, or nothing if the request has failed. */
  async #markByRequest() {
    if (!this.cover(0) || this.gate.phase !== "running") return undefined;
    const [path, { calls }] = [MARK_PATH + randomUUID(), this];
    this.#paths.add(path);
    const status = (await askNode(`/gateway/${this.gate.actorId}/request${path}`))?.status;
    if (this.#paths.delete(path) || (status !== 204 && status !== 200)) return undefined;
    if (status === 204) this.#marked = Math.max(this.#marked, calls);
    return status === 204;
  }

  /** @param {{ uri: string, headers?: Record<string, string> }} request That of a mark. */
  answer({ uri, headers }) {
    const status = headers?.["x-clinch-marked"] ? 204 : 200;
    return { status: this.#paths.delete(uri) ? status : 404, headers: {} };
  }

  async #mark() {
    const { gate, calls } = this;
    const before = this.#commitsAtStart === undefined ? undefined : this.#commits();
    const isDeferred = () => before !== undefined && this.#commits() === before;
    const began = Date.now();
    await gate.execute(SQL.mark);
    // The process may have been paused since the commit, and the actor replaced or restored.
    if (Date.now() - began > MARK_AGAIN_MS && gate.ctx) await gate.execute(SQL.mark);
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
