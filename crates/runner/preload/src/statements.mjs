// Leads each use of SQLite through the `Database` of its actor.

import { handlers } from "./handler.mjs";
import { GATE, adopt, gateOf } from "./ownership.mjs";
import { Script } from "./script.mjs";
import { KV_READS, KV_WRITES, SCHEDULE_READS, SCHEDULE_WRITES } from "./versions.mjs";
import { wrap } from "./wrap.mjs";
/** @import { Gate } from "./gate.mjs" */
/** @import { Handler } from "./handler.mjs" */
/** @import { Native, Wrapper } from "./wrap.mjs" */

/** @param {Native} native */
export function wrapStatements({ JsActorStateTransaction, JsNativeDatabase, JsSqliteTransaction }) {
  /** @type {(call: () => any, args: any[]) => (text: string) => Promise<Native>} */
  const withText = (call, args) => (text) => {
    args[0] = text;
    return call();
  };
  /** @type {(reportsChanges: boolean) => Wrapper} */
  const onConnection = (reportsChanges) => (sql, call, args) =>
    sql[GATE]?.database.runScript(new Script(args[0], reportsChanges), withText(call, args)) ?? call();
  wrap(JsNativeDatabase, "execute run", onConnection(true));
  wrap(JsNativeDatabase, "exec query", onConnection(false));

  // RivetKit lets nothing else run during these transactions.
  for (const type of [JsSqliteTransaction, JsActorStateTransaction]) {
    const { execute, exec } = type.prototype;
    /** @type {(reportsChanges: boolean) => Wrapper} */
    const inTransaction = (reportsChanges) => (transaction, call, args) => {
      const ask = async (/** @type {string} */ sql) => Number((await execute.call(transaction, sql)).rows[0][0]);
      return transaction[GATE].database.counters.run(new Script(args[0], reportsChanges), withText(call, args), ask);
    };
    wrap(type, "execute", inTransaction(true));
    if (exec) wrap(type, "exec", inTransaction(false));
  }
  wrap(JsNativeDatabase, "executeBatch", (sql, call) => {
    const database = sql[GATE]?.database;
    if (!database) return call();
    return database.run(async () => {
      const results = await call();
      database.counters.changes = results.at(-1)?.changes;
      return results;
    });
  });
}

/** @param {Native} native */
export function wrapTransactions(native) {
  const { ActorContext, Kv, Queue, Schedule } = native;
  /** @type {WeakMap<object, Handler>} */
  const openers = new WeakMap();
  /** @type {(gate: Gate, call: () => Promise<object>) => Promise<object>} */
  const begin = async (gate, call) => {
    const handler = handlers.getStore();
    const transaction = await gate.database.run(call);
    if (handler) {
      handler.transactions++;
      openers.set(transaction, handler);
    }
    return adopt(transaction, gate);
  };
  /** @type {Wrapper} */
  const end = (transaction, call) => {
    const handler = openers.get(transaction);
    if (handler && openers.delete(transaction)) handler.transactions--;
    return call();
  };
  wrap(native.JsNativeDatabase, "beginTransaction", (sql, call) => begin(sql[GATE], call));
  wrap(ActorContext, "beginStateTransaction", async (ctx, call) => {
    await gateOf(ctx).beginStateTransaction();
    return begin(gateOf(ctx), call);
  });
  wrap(native.JsSqliteTransaction, "commit rollback", end);
  wrap(native.JsActorStateTransaction, "commit rollback", end);

  /** @type {Wrapper} */
  const write = ({ [GATE]: { database } }, call) =>
    database.run(() => {
      database.counters.changes = undefined;
      return call();
    });
  wrap(Kv, KV_WRITES, write);
  wrap(Queue, "reset send", write);
  wrap(Schedule, SCHEDULE_WRITES, write);
  // Reads must not overtake the writes that wait.
  /** @type {Wrapper} */
  const read = (store, call) => store[GATE].database.run(call);
  wrap(Kv, KV_READS, read);
  wrap(Schedule, SCHEDULE_READS, read);
  // It lasts until another handler has completed the message, so only its beginning is ordered.
  wrap(Queue, "enqueueAndWait", (queue, call) => queue[GATE].database.run(async () => {}).then(call));
  wrap(ActorContext, "saveStateAndWorkflowBatch", (ctx, call) => gateOf(ctx).database.run(call));
  // A save cannot end before the transaction does. Outputs wait for both.
  wrap(ActorContext, "requestSaveAndWait", async (ctx, call) =>
    gateOf(ctx).database.isInTransaction ? ctx.requestSave({ immediate: false }) : call(),
  );
}
