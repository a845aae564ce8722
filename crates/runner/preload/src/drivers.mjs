// Makes the queries of `pg`, `postgres`, `mysql2`, `redis`, `ioredis` and `mongodb` wait for their actor's commit, and fail with it.
//
// A socket does not tell whose bytes it carries, but the call of a driver does.
// Invariant: only that query waits or fails. No connection is blocked or closed, or left inside a transaction.
// Not here: all other sockets (`sockets.mjs`), and the limit for a connection that is taken from a pool (`pools.mjs`).

import { AsyncResource } from "node:async_hooks";
import Module from "node:module";
import { noteChange } from "./attempts.mjs";
import { admitted, handlers } from "./handler.mjs";
import { noteBorrowed, noteReturned } from "./pools.mjs";
import { beforeQuery } from "./senders.mjs";
import { wrap } from "./wrap.mjs";
/** @import { Handler } from "./handler.mjs" */
/** @import { Native, Wrapper } from "./wrap.mjs" */

/** @typedef {"query" | "connection" | "upkeep"} Kind A call sends a query, takes a connection from a pool for one, or stores nothing and needs no commit. */

/** Marks the async context of a driver's work for a query that has passed. Its inner calls must not wait a second time. */
export const PASSED = { isOpen: true };

const BEGIN = /^\s*(BEGIN|START\s+TRANSACTION)\b/i;
const ROLLBACK = /^\s*(ROLLBACK|ABORT)\b[^;]*;?\s*$/i;
const COMMIT = /^\s*(COMMIT|END|PREPARE\s+TRANSACTION)\b/i;
/** The commands of Redis that store nothing, and that keep a connection usable. Drivers send most of them by themselves. */
const UPKEEP = /^(auth|client|cluster|discard|hello|info|ping|quit|readonly|select|unwatch|[ps]?(un)?subscribe)$/i;

/**
 * The calls that a handler makes in a row, without an `await`. They go on together, so that nothing comes between the commands of a pipeline.
 * @typedef {{ isOpen: boolean, hasLaterQuery: boolean, failure?: Promise<PromiseRejectedResult | undefined> }} Batch
 */
/** @type {WeakMap<Handler, Batch>} The last one that waits, for each handler. */
const batches = new WeakMap();

const ignore = () => {};
/** @type {(upkeep: RegExp, text: string) => Kind} */
const kindOf = (upkeep, text) => (upkeep.test(text) ? "upkeep" : "query");

/**
 * Runs the call of a driver after the earlier ones of its handler.
 * @param {() => any} call
 * @param {Kind} kind
 * @param {(error: unknown) => unknown} [refuse] Tells the caller. By default, the result rejects.
 * @returns {{ result: any, isLate: boolean }} A late result is a promise.
 */
function admit(call, kind, refuse = (error) => Promise.reject(error)) {
  const handler = admitted.getStore() === PASSED ? undefined : handlers.getStore();
  const run = () => {
    if (kind === "query") noteChange();
    return admitted.run(PASSED, call);
  };
  let batch = handler && batches.get(handler);
  if (batch?.isOpen) batch.hasLaterQuery ||= kind !== "upkeep";
  else {
    const ready = handler && kind !== "upkeep" ? beforeQuery(handler) : undefined;
    if (!handler || !(batch || ready)) return { result: run(), isLate: false };
    batch = openBatch(handler, ready);
  }
  const result = batch.failure?.then((failure) => {
    if (failure && kind !== "upkeep") return refuse(failure.reason);
    try {
      return run();
    } catch (error) {
      return refuse(error);
    }
  });
  return { result, isLate: true };
}

/** @type {(handler: Handler, ready: Promise<unknown> | undefined) => Batch} */
function openBatch(handler, ready) {
  /** @type {Batch} */
  const batch = { isOpen: true, hasLaterQuery: false };
  const closed = Promise.resolve().then(() => ((batch.isOpen = false), batch.hasLaterQuery ? beforeQuery(handler) : undefined));
  batch.failure = Promise.allSettled([ready, closed, batches.get(handler)?.failure]).then((all) => all.find((one) => one.status === "rejected"));
  void batch.failure.then(ignore).then(() => batches.get(handler) === batch && batches.delete(handler));
  batches.set(handler, batch);
  return batch;
}

/**
 * A driver calls back in the async context of its socket, or of another caller. This keeps the present one for the last argument.
 * @param {any[]} args
 * @returns {((error: unknown) => void) | undefined}
 */
function bindCallback(args) {
  const at = args.findLastIndex((one) => one !== undefined);
  return typeof args[at] === "function" ? (args[at] = AsyncResource.bind(args[at])) : undefined;
}

/** @type {(kind: Kind) => Wrapper} For a method that takes a callback, or returns a promise. */
const inTurn = (kind) => (_, call, args) => {
  const callback = bindCallback(args);
  const { result, isLate } = admit(call, kind, callback);
  return isLate && callback ? undefined : result;
};

/**
 * Notes who has the connections of a pool.
 * @param {Native} Pool
 * @param {string} borrow The method that lends one, to a callback or through a promise.
 * @param {string} giveBack
 */
function watchPool(Pool, borrow, giveBack) {
  wrap(Pool, borrow, (_, call, args) => {
    const [handler, [callback]] = [handlers.getStore(), args];
    if (!handler) return call();
    if (!callback) return call().then((/** @type {object} */ connection) => noteBorrowed(handler, connection));
    args[0] = (/** @type {Native[]} */ ...results) => (noteBorrowed(handler, results[1]), callback(...results));
    return call();
  });
  wrap(Pool, giveBack, (_, call, [connection]) => (noteReturned(connection), call()));
}

/** @param {Native} Client */
function wrapPg(Client) {
  wrap(Client, "query", (client, call, args) => {
    const [query] = args;
    const [text, callback] = [query?.text ?? query, bindCallback(args) ?? query?.callback];
    const { result, isLate } = admit(call, kindOf(ROLLBACK, text), (error) => {
      if (COMMIT.test(text)) admitted.run(PASSED, () => client.query("ROLLBACK", ignore));
      if (callback) return callback(error);
      return query?.submit ? query.handleError(error, client.connection) : Promise.reject(error);
    });
    if (isLate && query?.submit) return query;
    return isLate && callback ? undefined : result;
  });
  wrap(Client, "connect", (_, call, args) => (bindCallback(args), call()));
  wrap(Client, "end", inTurn("upkeep"));
}

/** @param {Native} Pool */
function wrapPgPool(Pool) {
  watchPool(Pool, "connect", "_release");
  wrap(Pool, "connect query", inTurn("connection"));
  wrap(Pool, "end", inTurn("upkeep"));
  wrap(Pool, "_release", (_, call) => void admit(call, "upkeep"));
}

/**
 * `postgres` hides its pool, so only the statements tell that a transaction has a connection.
 * @param {Promise<unknown>} query
 * @param {string} text
 */
function watchTransaction(query, text) {
  const handler = handlers.getStore();
  if (!handler) return;
  const end = () => (handler.borrowed = Math.max(handler.borrowed - 1, 0));
  // The query's own `then` would run it.
  if (COMMIT.test(text) || (ROLLBACK.test(text) && !/\bTO\b/i.test(text))) Promise.prototype.then.call(query, end, end);
  else if (BEGIN.test(text)) handler.borrowed++;
}

/** @param {Native} Query That of `postgres`. It calls its `handler` once, after `handle`. */
function wrapPostgres(Query) {
  wrap(Query, "handle", (query, call) => {
    const { executed, handler, strings } = query;
    const text = strings?.length === 1 ? strings[0] : "";
    if (!executed) watchTransaction(query, text);
    // Of the driver's own queries, only a commit is the caller's.
    if (executed || !("debug" in handler || COMMIT.test(text))) return call();
    /** @param {unknown} error */
    const refuse = async (error) => {
      if (COMMIT.test(text)) await new Query(["rollback"], [], handler, { simple: true }).catch(ignore);
      query.reject(error);
    };
    query.handler = new Proxy(handler, { apply: () => admit(() => void handler(query), kindOf(ROLLBACK, text), refuse).result });
    return call();
  });
}

/** @param {Native} Connection That of `mysql2`. Each form of a query becomes a command. */
function wrapMysql(Connection) {
  wrap(Connection, "addCommand", (connection, call, [command]) => {
    const { name } = command.constructor;
    if (name.endsWith("Handshake")) return call();
    command.onResult &&= AsyncResource.bind(command.onResult);
    const kind = name === "Query" || name === "Execute" ? kindOf(ROLLBACK, command.sql) : "upkeep";
    let isLate = false;
    // The connection may have closed during the wait. A promise must not get the command, whose `then` throws.
    const add = () => void (isLate && (connection._closing || connection.stream.destroyed) ? connection._addCommandClosedState(command) : call());
    ({ isLate } = admit(add, kind, (error) => {
      if (COMMIT.test(command.sql)) admitted.run(PASSED, () => connection.query("ROLLBACK", ignore));
      if (command.onResult) command.onResult(error);
      else command.emit("error", error);
      // By this event a pool takes its connection back.
      command.emit("end");
    }));
    return command;
  });
}

/** @param {Native} Pool */
function wrapMysqlPool(Pool) {
  watchPool(Pool, "getConnection", "releaseConnection");
  // A query that waits must not keep a connection from others.
  wrap(Pool, "getConnection", inTurn("connection"));
  wrap(Pool, "end releaseConnection", inTurn("upkeep"));
}

/** @param {Native} module */
function wrapRedis({ default: Client }) {
  // Before version 5, most commands bypass these methods.
  if (!Client.prototype._executeMulti) return;
  wrap(Client, "sendCommand", (client, call, [words]) => admit(call, kindOf(UPKEEP, words?.[0]), (error) => {
    if (/^exec$/i.test(words?.[0])) admitted.run(PASSED, () => client.sendCommand(["DISCARD"]).catch(ignore));
    throw error;
  }).result);
  wrap(Client, "_executeMulti _executePipeline", inTurn("query"));
  wrap(Client, "QUIT close quit", inTurn("upkeep"));
}

/** @param {Native} module */
function wrapRedisPool({ RedisClientPool }) {
  wrap(RedisClientPool, "execute", (_, call, args) => {
    const [handler, [work]] = [handlers.getStore(), args];
    if (handler) args[0] = (/** @type {object} */ client) => (async () => work(noteBorrowed(handler, client)))().finally(() => noteReturned(client));
    bindCallback(args);
    return admit(call, "connection").result;
  });
}

/** The commands that have come to `ioredis`. It sends them again when it has connected, in the async context of its socket. */
const seenCommands = new WeakSet();

/** @param {Native} module */
function wrapIoredis({ default: Client }) {
  wrap(Client, "sendCommand", (client, call, [command, pipeline]) => {
    // A pipeline is written whole or not at all.
    const kind = pipeline ? "query" : kindOf(UPKEEP, command.name);
    if (seenCommands.has(command) || (kind === "upkeep" && client.status === "connect")) return admitted.run(PASSED, call);
    seenCommands.add(command);
    const { result, isLate } = admit(call, kind, (error) => {
      if (!pipeline && /^exec$/i.test(command.name)) admitted.run(PASSED, () => client.discard().catch(ignore));
      command.reject(error);
    });
    // The command's own promise has the same error.
    if (isLate) result.catch(ignore);
    return isLate ? command.promise : result;
  });
}

/** @param {Native} module The commands of several callers share such a pipeline, so each waits before it joins. */
function wrapAutoPipelines(module) {
  wrap({ prototype: module }, "executeWithAutoPipelining", inTurn("query"));
}

/** @param {Native} module Each operation of `mongodb` passes this function. */
function wrapMongo(module) {
  wrap({ prototype: module }, "executeOperation", (_, call, [, operation]) =>
    admit(call, kindOf(/^(AbortTransaction|EndSessions|KillCursors)/, operation?.constructor.name)).result);
}

/** @type {Record<string, (exported: Native) => void>} By the package that requires a module, and the module's last name. */
const DRIVERS = {
  "pg client": wrapPg,
  "pg pg-pool": wrapPgPool,
  "mysql2 base/connection": wrapMysql,
  "mysql2 base/pool": wrapMysqlPool,
  "@redis/client client": wrapRedis,
  "@redis/client pool": wrapRedisPool,
  "ioredis Redis": wrapIoredis,
  "ioredis cluster": wrapIoredis,
  "ioredis autoPipelining": wrapAutoPipelines,
  "mongodb execute_operation": wrapMongo,
};
const MODULE = /(?:^|\/)((?:base\/)?[\w-]+)(?:\.js)?$/;
/** In the caches of Bun and Deno, a version follows the name. */
const PACKAGE = /\/(pg|mysql2|@redis\/client|ioredis|mongodb)(?:[@/]\d[^/]*)?\/(?!.*node_modules)/;

/** Runs before the program, which loads the drivers. */
export function wrapDrivers() {
  const seen = new WeakSet();
  wrap(Module, "require", (parent, call, [id]) => {
    const exported = call();
    const driver = PACKAGE.exec(parent?.filename?.replaceAll("\\", "/"))?.[1];
    const wrapDriver = driver && DRIVERS[`${driver} ${MODULE.exec(id)?.[1]}`];
    // In a cycle of modules, the exports are not complete yet.
    if (wrapDriver && isComplete(exported) && !seen.has(exported)) {
      seen.add(exported);
      wrapDriver(exported);
    }
    return exported;
  });
  // `postgres` is an ES module, whose loading not every runtime shows. Its queries are promises, and the first to get this field leads to their class.
  Object.defineProperty(Promise.prototype, "strings", {
    configurable: true,
    set(value) {
      Object.defineProperty(this, "strings", { value, configurable: true, enumerable: true, writable: true });
      const { prototype } = this.constructor;
      if (!prototype.handle || !prototype.cursor) return;
      Object.defineProperty(prototype, "strings", { writable: true });
      wrapPostgres(this.constructor);
    },
  });
}

/** @type {(exported: Native) => boolean} */
const isComplete = (exported) => [exported, ...Object.values(exported ?? {})].some((one) => typeof one === "function");
