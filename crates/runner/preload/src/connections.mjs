// Runs `onDisconnect` for the connections that a crash has taken, when their actor next starts. RivetKit forgets them.
//
// Invariant: the row of a connection is a receipt, so it is deleted only after the changes of its `onDisconnect` are committed.
// It is stored in the commit of the state that its `onConnect` has changed, or before any other effect of that hook.

import { Buffer } from "node:buffer";
import { setTimeout as delay } from "node:timers/promises";
import { Attempt } from "./attempts.mjs";
import { sharesCommits } from "./finished.mjs";
import { handlers } from "./handler.mjs";
import { gateOf } from "./ownership.mjs";
import { lacksOnDisconnect } from "./probe.mjs";
/** @import { Finished } from "./finished.mjs" */
/** @import { Gate } from "./gate.mjs" */
/** @import { Handler } from "./handler.mjs" */
/** @import { Callback, Native } from "./wrap.mjs" */

/** The beginning of the key of a row. The id of the connection follows. The value has its parameters and its state. */
const CONNECTION = "clinch.conn.";
const LOAD = `SELECT key, CAST(value AS TEXT) FROM _rivet_meta WHERE key GLOB '${CONNECTION}*'`;
/** It commits nothing if the rows are there. */
const STORE = `INSERT INTO _rivet_meta (key, value) SELECT value ->> 0, CAST(value ->> 1 AS BLOB) FROM json_each(?) WHERE true
  ON CONFLICT (key) DO UPDATE SET value = excluded.value WHERE value != excluded.value`;
/** How long a start waits for the hooks. The others run beside its calls, because a start that takes 5 s fails. */
const START_WAIT_MS = 2000;
/** How long a stop waits for those that have begun during its last save. */
const STOP_WAIT_MS = 2000;

/** @type {(conn: Native) => string[]} */
const rowOf = (conn) => [CONNECTION + conn.id(), `${conn.params().toString("hex")} ${conn.state().toString("hex")}`];

/** The rows of one generation. */
class Rows {
  /** @type {Map<string, string>} */
  known = new Map();
  /** @type {Map<string, Promise<unknown> | undefined>} By id, the connections whose `onDisconnect` is still due, and what their `onConnect` waits for. */
  due = new Map();
  /** @type {string[][]} */
  #unsent = [];
  /** @type {Promise<unknown> | undefined} The commit of the newest row. */
  #last;

  /**
   * Later writes of the actor follow it. Rows that come during one commit share the next.
   * @param {Gate} gate
   * @param {Native} conn
   */
  store(gate, conn) {
    const [key, row] = rowOf(conn);
    if (this.known.get(key) === row) return this.#last;
    this.known.set(key, row);
    if (this.#unsent.push([key, row]) > 1) return this.#last;
    const { database, transactions } = gate;
    const write = () => {
      const textValue = JSON.stringify(this.#unsent.splice(0));
      return database.native().execute(STORE, [{ kind: "text", textValue }]);
    };
    // It would wait for a transaction, and that perhaps for what is behind it.
    return (this.#last = gate.track(database.runOwn(write, !transactions.isWanted)));
  }

  /**
   * Lets the first save that has a change of `onConnect` store the row.
   * @param {Gate} gate
   * @param {Native} conn
   * @param {() => boolean} hasChanged
   */
  offer(gate, conn, hasChanged) {
    /** @type {Finished} */
    const finished = {};
    let hasEnded = false;
    gate.finished.set(finished, () => {
      finished.row = hasEnded || hasChanged() ? rowOf(conn) : undefined;
      // Whether this save stores it is unknown.
      if (finished.row && !this.known.has(finished.row[0])) this.known.set(finished.row[0], "");
      return Boolean(finished.row);
    });
    const withdraw = () => void gate.finished.delete(finished);
    return {
      withdraw,
      /** Saves the state, and stores the row if that has not. */
      settle: () => ((hasEnded = true), gate.hold(() => (withdraw(), this.store(gate, conn)), 0, "own", finished)),
    };
  }

  /** @param {Native} conn Its row is deleted when the running handler has ended, and its changes are committed. */
  release(conn) {
    const key = CONNECTION + conn.id();
    if (this.known.delete(key)) handlers.getStore()?.receipts.push(key);
  }
}

/** @type {WeakMap<Gate, Rows>} */
const allRows = new WeakMap();

/** @type {(gate: Gate) => Rows} */
const rowsOf = (gate) => allRows.get(gate) ?? /** @type {Rows} */ (allRows.set(gate, new Rows()).get(gate));

/** @type {(key: string, row: string) => Native} */
function closedConnection(key, row) {
  const [params, state] = row.split(" ").map((hex) => Buffer.from(hex, "hex"));
  return { id: () => key.slice(CONNECTION.length), params: () => params, state: () => state, setState() {}, isHibernatable: () => false, send() {}, async disconnect() {} };
}

/**
 * Runs a hook for each row without a connection, one after the other. Only the deletions of their rows overlap.
 * @param {Native} ctx
 * @param {(conn: Native, ended: () => void) => Promise<unknown>} run
 */
async function disconnectLost(ctx, run) {
  const gate = gateOf(ctx);
  const { known } = rowsOf(gate);
  // RivetKit itself keeps those that hibernate.
  const open = new Set(ctx.conns().map((/** @type {Native} */ conn) => CONNECTION + conn.id()));
  for (const [key, row] of [...known]) {
    if (gate.failure || !["starting", "running"].includes(gate.phase)) return;
    if (known.has(key) && !open.has(key)) await new Promise((ended) => run(closedConnection(key, row), () => ended(undefined)).then(ended, ended));
  }
}

/** @param {Gate} gate Its last save may have the changes of a hook whose row is still there. RivetKit closes the database next. */
export async function untilDisconnected(gate) {
  const deadline = Date.now() + STOP_WAIT_MS;
  const isBusy = () => gate.receiptSteps > 0 || [...gate.handlers].some(({ what }) => what === "onDisconnectFinal");
  while (isBusy() && Date.now() < deadline) await delay(5);
}

/**
 * @param {Native} callbacks
 * @param {(hook: Callback) => Callback} asHandler Makes a handler of `onDisconnect`.
 * @returns {Record<string, Callback>}
 */
export function withLostConnections({ onMigrate, onBeforeActorStart, onConnect, onDisconnectFinal }, asHandler) {
  if (!onDisconnectFinal) return {};
  // A row has the parameters, which may be tokens, so only the hook justifies it. Rows of earlier code are still deleted.
  let storesRows = true;
  void lacksOnDisconnect(onDisconnectFinal).then((lacks) => (storesRows = !lacks));
  /** @type {Callback} */
  const disconnect = (error, payload) => {
    if (payload) rowsOf(gateOf(payload.ctx)).release(payload.conn);
    return onDisconnectFinal(error, payload);
  };
  return {
    async onMigrate(error, payload) {
      await onMigrate(error, payload);
      const gate = gateOf(payload.ctx);
      if (!payload.isNew) rowsOf(gate).known = new Map((await gate.database.runOwn(() => gate.database.native().execute(LOAD))).rows);
    },
    async onBeforeActorStart(error, payload) {
      await onBeforeActorStart?.(error, payload);
      const { ctx } = payload;
      if (rowsOf(gateOf(ctx)).known.size === 0) return;
      const all = disconnectLost(ctx, (conn, ended) => asHandler((...args) => disconnect(...args).finally(ended))(null, { ctx, conn }));
      await Promise.race([all, delay(START_WAIT_MS, undefined, { ref: false })]);
    },
    async onConnect(error, payload) {
      if (!storesRows) return void (await onConnect?.(error, payload));
      const [gate, handler] = [gateOf(payload.ctx), /** @type {Handler} */ (handlers.getStore())];
      const [rows, isSocket] = [rowsOf(gate), "sec-websocket-key" in (payload.request?.headers ?? {})];
      // RivetKit itself stores a connection that hibernates, and the state of a workflow.
      const shares = onConnect && gate.quickSaves.isAllowed && !gate.transactions.isWanted && !payload.conn.isHibernatable() && sharesCommits(gate);
      const [id, stored] = [payload.conn.id(), isSocket && !shares ? rows.store(gate, payload.conn) : undefined];
      rows.due.set(id, stored);
      if (stored) await stored;
      if (!onConnect) return;
      let [isInHook, hasRow] = [true, Boolean(stored)];
      // A row for each HTTP call would cost two commits, so it gets one only before its first write.
      const storeFirst = (isOfState = false) => {
        if (hasRow || (isOfState && shares) || !handler.isRunning || !rows.due.has(id)) return;
        hasRow = true;
        // Until the change is saved too, a crash would undo what has not happened.
        rows.store(gate, payload.conn)?.then(() => isInHook && gate.confirmUnlessInTransaction()).catch(() => {});
      };
      const attempt = (handler.attempt = new Attempt(handler, storeFirst));
      if (isSocket) attempt.beforeRequest = storeFirst;
      const offer = shares ? rows.offer(gate, payload.conn, () => rows.due.has(id) && attempt.hasChangedSoFar()) : undefined;
      try {
        await onConnect(error, payload).catch((/** @type {unknown} */ thrown) => {
          // RivetKit calls no `onDisconnect` for a connection that it has refused.
          rows.due.delete(id);
          rows.release(payload.conn);
          throw thrown;
        }).finally(() => (isInHook = false));
        await handler.statements;
        const needsRow = isSocket || hasRow || handler.hasSent || (await attempt.hasChanged());
        if (!needsRow || !rows.due.has(id)) return;
        const end = offer && !hasRow && !gate.transactions.isWanted ? offer.settle() : rows.store(gate, payload.conn);
        rows.due.set(id, end);
        await end;
      } finally {
        offer?.withdraw();
      }
    },
    // RivetKit also runs it for a connection that is still opening, and a second time if the client leaves during a stop.
    async onDisconnectFinal(error, payload) {
      if (!payload) return disconnect(error, payload);
      const [{ due }, id] = [rowsOf(gateOf(payload.ctx)), payload.conn.id()];
      const stored = due.get(id);
      // One that hibernates may have been opened in an earlier generation.
      if (!due.delete(id) && !payload.conn.isHibernatable()) return undefined;
      if (stored) await stored.catch(() => {});
      return disconnect(error, payload);
    },
  };
}
