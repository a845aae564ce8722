// The input gate: while a handler awaits only `c.db` or `c.kv`, no other call of its actor starts or uses that storage.
//
// Invariant: only an operation that has begun, or an open transaction, keeps it closed. Neither waits for anything behind it.
// Not here: the order of what has passed it (`database.mjs`), and the wrappers of the storage (`statements.mjs`).

import { AsyncResource } from "node:async_hooks";
import process from "node:process";
import { handlers } from "./handler.mjs";
import { warn } from "./wrap.mjs";
/** @import { Gate } from "./gate.mjs" */
/** @import { Handler } from "./handler.mjs" */
/** @import { Span } from "./transactions.mjs" */
/** @import { Native } from "./wrap.mjs" */

/** After so many awaits in a row, those that wait go first. Otherwise a loop of statements would silence its actor. */
const AWAITS_MAX = 100;
/** The actions that have had the warning of that limit, with their actor types. */
const warned = new Set();
const SETTLED = Promise.resolve();

/** @type {(work: () => void) => void} Waits for all promise jobs. By then the code has asked for more storage, or awaits something else. */
const whenIdle = (work) => void SETTLED.then(() => process.nextTick(work));

/**
 * A start, a save, or something of a handler that waits for the storage.
 * @typedef {{ handler?: Handler, isStart?: boolean, go: () => void, refuse?: (error: Error) => void }} Entry
 */

/** The input gate of one generation of one actor. */
export class Input {
  /** @type {Handler | Span | undefined} Without one, nothing waits. */
  #holder;
  /** What keeps the holder: its start, its operations and its transaction. */
  #holds = 0;
  /** The awaits of the holder that have ended in a row. Operations that run side by side count once. */
  #awaits = 0;
  /** What keeps calls from starting beside the open transaction: its statements, and the last such start. */
  #inside = 0;
  /** @type {Entry[]} */
  #waiting = [];
  /** @type {Map<Handler, boolean>} The handlers with operations that wait, and whether their outputs must wait for one. */
  #queued = new Map();
  /** @type {{ go: () => void, isReady: boolean }[]} Events keep their order, so one that waits for a write delays the later ones. */
  #events = [];

  /** @param {Gate} gate */
  constructor(gate) {
    this.gate = gate;
  }

  /** The handlers that wait. */
  get blocked() {
    return this.#waiting.flatMap(({ handler }) => handler ?? []);
  }

  /** Whether the running code has a write that only its own outputs wait for: one that waits here, or one of SQL. */
  get hasOwnWrite() {
    const handler = this.gate.database.caller();
    return this.delaysWriteOf(handler) || Boolean(handler.sqlWrites?.size);
  }

  get delaysEvents() {
    return this.#events.length > 0;
  }

  /** An open transaction may be waiting for a call, unless its own statement runs. */
  get #admits() {
    return !this.#holder || (this.gate.transactions.current !== undefined && (this.#inside === 0 || this.#awaits >= AWAITS_MAX));
  }

  get #isFree() {
    return this.#admits && !this.#waiting.some(({ isStart }) => isStart);
  }

  /**
   * Runs an action or a hook. A hook does not wait to start, because its timeout is short.
   * @param {Handler} handler
   * @param {Native} payload
   * @param {() => Promise<unknown>} call
   */
  run(handler, { args, output, cancelToken }, call) {
    handler.cancelToken = cancelToken;
    return args && !output ? this.startUnlessOver(handler, call) : call();
  }

  /** @param {Handler} handler Whether it has a write that waits here. */
  delaysWriteOf(handler) {
    return this.#queued.get(handler) === true;
  }

  /**
   * Starts a call in its turn, unless nobody waits for it by then.
   * @param {Handler} handler
   * @param {() => unknown} call
   */
  startUnlessOver(handler, call) {
    if (this.#isFree) return this.start(handler, call);
    const { what, began, timeoutMs, cancelToken } = handler;
    return this.start(handler, () => {
      if (Date.now() - began < timeoutMs && !cancelToken?.aborted() && this.gate.ctx) return call();
      throw new Error(`\`${what}\` was not started: it has waited for other calls until its timeout, or the end of its actor.`);
    });
  }

  /**
   * Starts a call in its turn.
   * @template T
   * @param {Handler} handler
   * @param {() => T} call
   */
  start(handler, call) {
    const begin = () => {
      const isHolder = !this.#holder;
      if (isHolder) this.#take(handler);
      this.#count(isHolder, 1);
      whenIdle(() => this.#count(isHolder, -1));
      handler.stepsBefore = this.gate.database.manualSteps;
      return call();
    };
    return this.#isFree ? begin() : this.#enqueue(handler, begin, true);
  }

  /**
   * Runs an operation on `c.db` or `c.kv` in its handler's turn.
   * @param {() => Promise<unknown>} call
   * @param {{ isSql?: boolean, onlyReads?: boolean, holdsOutput?: boolean }} kind
   */
  use(call, { isSql, onlyReads, holdsOutput }) {
    const { database, phase, ctx } = this.gate;
    if (phase === "starting" || !ctx) return call();
    // RivetKit puts some other operations off until the transaction has ended, so they must not keep calls from starting.
    if (database.joins(onlyReads)) return isSql ? this.inside(call) : call();
    const handler = database.caller();
    if (!this.#holder) this.#take(handler);
    if (this.#holder === handler) {
      if (this.#awaits < AWAITS_MAX || this.#waiting.length === 0) return this.#watch(call, true);
      this.#warn(handler);
    }
    return this.#defer(handler, () => this.#watch(call, true), holdsOutput);
  }

  /**
   * Runs an operation that waits for no holder. It only stays behind the operations of its own handler.
   * @param {() => Promise<unknown>} call
   * @param {{ prolongs?: boolean, holdsOutput?: boolean }} kind
   */
  follow(call, { prolongs, holdsOutput }) {
    const handler = this.gate.database.caller();
    const run = () => (prolongs && this.#holder === handler && this.#awaits < AWAITS_MAX ? this.#watch(call, true) : call());
    return this.#queued.has(handler) ? this.#defer(handler, run, holdsOutput) : run();
  }

  /** @param {() => Promise<unknown>} call A statement of the open transaction, which never waits here. */
  inside(call) {
    return this.#watch(call, false);
  }

  /** Finds out soon whether the open transaction awaits something else than its statements. The end of each statement does so, too. */
  lookForPause() {
    if (this.gate.ownTransactions.isAwaited) whenIdle(() => this.#notePause());
  }

  #notePause() {
    if (this.gate.transactions.current && this.#inside === 0) this.gate.ownTransactions.notePause();
  }

  /** @param {Span} span A transaction that has opened. It holds the storage until it ends. */
  keepFor(span) {
    if (!this.#holder) this.#take(span);
    this.#count(true, 1);
    this.lookForPause();
    void span.ended.then(() => whenIdle(() => this.#count(true, -1)));
    // The limit may have come between a `BEGIN` that was not awaited and its statements.
    if (span.isManual) this.#release(this.#holder);
  }

  /**
   * Lets an output join the output gate when the writes of its handler have begun, and those of SQL have ended.
   * The outputs of others do not wait for those writes, because a transaction may be waiting for them.
   * @param {() => void} join
   * @param {boolean} isEvent
   */
  afterOwnWrites(join, isEvent) {
    if (!this.hasOwnWrite && !(isEvent && this.delaysEvents)) return join();
    const handler = this.gate.database.caller();
    if (!isEvent) return this.#afterWritesOf(handler, join, true);
    const event = { go: join, isReady: false };
    // Its reply must not overtake it.
    handler.expect(new Promise((resolve) => (event.go = () => resolve(join()))));
    this.#events.push(event);
    this.#afterWritesOf(handler, () => {
      event.isReady = true;
      while (this.#events[0]?.isReady) this.#events.shift()?.go();
    });
  }

  /**
   * @param {Handler} handler
   * @param {() => void} then
   * @param {boolean} mayBeAwaited Then it does not wait for writes behind a transaction of its own, which may await it.
   */
  #afterWritesOf(handler, then, mayBeAwaited = false) {
    const running = handlers.getStore();
    const go = () => {
      const span = mayBeAwaited ? this.gate.transactions.askedBy(running) : undefined;
      if (handler.sqlWrites?.size) void Promise.all(span?.writesBefore ?? handler.sqlWrites).then(then);
      else then();
    };
    if (this.delaysWriteOf(handler)) this.#waiting.push({ handler, go });
    else go();
  }

  /** @returns {Promise<void> | undefined} A save goes behind the calls that wait, so that they share it. */
  beforeSave() {
    if (this.#waiting.length === 0 || this.gate.transactions.isWanted) return undefined;
    return new Promise((go) => this.#waiting.push({ go }));
  }

  /** A transaction is asked for. It waits for the save, and the calls wait for it. */
  passSaves() {
    this.#release(undefined);
  }

  /** The actor has stopped. */
  close() {
    const { gate } = this;
    if (gate.phase === "ended" && (gate.ownTransactions.isAwaited || [...this.#queued.values()].includes(true))) gate.fail("it has stopped before one of its writes");
    this.#queued.clear();
    for (const { go, refuse } of this.#waiting.splice(0)) {
      if (refuse) refuse(gate.failure ?? new Error(`Actor ${gate.actorId} has stopped.`));
      else go();
    }
  }

  /** @param {Handler | Span} holder */
  #take(holder) {
    this.#holder = holder;
    this.#awaits = 0;
  }

  /**
   * @param {boolean} isHold
   * @param {1 | -1} step
   */
  #count(isHold, step) {
    if (isHold) this.#holds += step;
    else this.#inside += step;
    if (step < 0) this.#next();
  }

  /**
   * @param {() => Promise<unknown>} call
   * @param {boolean} isHold
   */
  #watch(call, isHold) {
    const awaits = this.#awaits + 1;
    const result = (async () => call())();
    const end = () => {
      this.#awaits = Math.max(this.#awaits, awaits);
      whenIdle(() => this.#count(isHold, -1));
    };
    this.#count(isHold, 1);
    result.then(end, end);
    return result;
  }

  /**
   * @param {Handler} handler
   * @param {() => unknown} work
   */
  #defer(handler, work, holdsOutput = false) {
    this.#queued.set(handler, holdsOutput || this.#queued.get(handler) === true);
    const result = this.#enqueue(handler, work, false);
    handler.expect(result);
    return result;
  }

  /**
   * @template T
   * @param {Handler} handler
   * @param {() => T} work It runs in the async context of now.
   * @param {boolean} isStart
   * @returns {Promise<T>}
   */
  #enqueue(handler, work, isStart) {
    const context = new AsyncResource("clinch");
    return new Promise((resolve, reject) => {
      const go = () => resolve(context.runInAsyncScope(async () => work()));
      this.#waiting.push({ handler, isStart, go, refuse: isStart ? undefined : reject });
    });
  }

  /** @param {Handler | Span | undefined} owner All that it has waiting goes, in its order. */
  #release(owner) {
    const own = this.#waiting.filter(({ handler }) => handler === owner);
    if (own.length === 0) return;
    this.#waiting = this.#waiting.filter(({ handler }) => handler !== owner);
    this.#queued.delete(/** @type {Handler} */ (owner));
    for (const { go } of own) go();
  }

  #next() {
    this.#notePause();
    if (this.#holds === 0) this.#holder = undefined;
    while (this.#waiting.length > 0) {
      const [{ handler, isStart, go }] = this.#waiting;
      if (!handler || (isStart && !this.#holder)) {
        this.#waiting.shift();
        go();
      } else if (this.#holder) {
        const at = this.#admits ? this.#waiting.findIndex((one) => one.isStart) : -1;
        if (at >= 0) this.#waiting.splice(at, 1)[0].go();
        return;
      } else {
        this.#take(handler);
        this.#release(handler);
      }
    }
  }

  /** @param {Handler} handler */
  #warn({ kind, what }) {
    const action = `\`${what}\` of an actor of type ${this.gate.ctx.name()}`;
    if ((kind !== "call" && kind !== "schedule") || warned.has(action)) return;
    warned.add(action);
    warn(`${action} has awaited its storage ${AWAITS_MAX} times in a row, so other calls run in between. If they must not, use c.db.transaction().`);
  }
}
