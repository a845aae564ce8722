// Gives an operator's SQL the answer that it has in a Rust actor. RivetKit's route hides SQLite's errors, loses columns of one name,
// rounds integers, omits the changed rows, and takes only one statement.
//
// Invariant: RivetKit still checks the token and the request, and binds the parameters.

import { Buffer } from "node:buffer";
import { causeOfNative } from "./errors.mjs";
import { handlers } from "./handler.mjs";
import { GATE, HANDLER } from "./ownership.mjs";
import { Script, statementsOf } from "./script.mjs";
import { wrap } from "./wrap.mjs";
/** @import { Handler } from "./handler.mjs" */
/** @import { Callback, Native } from "./wrap.mjs" */

/** @typedef {{ columns: string[], rows: unknown[][], changes: number }} Result */

const ROUTE = /^\/inspector\/database\/execute(\?|$)/;
/** How the native module begins a message of SQLite. */
const FROM_SQLITE = /^failed to (?:prepare|step) sqlite (?:\w+ )?statement: /;

/** @type {WeakMap<Handler, { hasBegun: boolean, result?: Result, error?: unknown }>} The handlers of that route. */
const requests = new WeakMap();

/**
 * Runs statements as one transaction. Returns the result of the last one, with the changes of all.
 * @param {Native} sql
 * @param {string[]} statements
 * @returns {Promise<Result>}
 */
async function runAll(sql, statements) {
  const transaction = await sql.beginTransaction();
  try {
    let all = { columns: [], rows: [], changes: 0 };
    for (const text of statements) {
      const last = await transaction.execute(text, []);
      all = { ...last, changes: all.changes + changesOf(text, last) };
    }
    await transaction.commit();
    return all;
  } catch (error) {
    await transaction.rollback().catch(() => {});
    throw error;
  }
}

/** @type {(text: string, result: Result) => number} After other statements, SQLite repeats its last count. */
const changesOf = (text, { changes }) => (new Script(text, true).setsChanges ? changes : 0);

/** @param {Native} native */
export function wrapOperatorSql({ JsNativeDatabase }) {
  wrap(JsNativeDatabase, "execute", (sql, call, [text, parameters]) => {
    const handler = handlers.getStore();
    const request = handler && sql[GATE] && requests.get(handler);
    if (!request || request.hasBegun) return call();
    request.hasBegun = true;
    const statements = statementsOf(text);
    const runOne = () => call().then((/** @type {Result} */ result) => ({ ...result, changes: changesOf(text, result) }));
    const run = statements.length > 1 && !parameters?.length ? runAll(sql, statements) : runOne();
    return run.then((/** @type {Result} */ result) => (request.result = result), (/** @type {unknown} */ error) => Promise.reject((request.error = error)));
  });
}

/** @param {unknown} value The native module has bytes as an array. */
function cellOf(value) {
  if (typeof value === "bigint") return Number.isSafeInteger(Number(value)) ? Number(value) : ["$BigInt", `${value}`];
  return typeof value === "object" && value ? ["$Uint8Array", Buffer.from(/** @type {number[]} */ (value)).toString("base64")] : value;
}

/** @param {Result} result */
function answerOf({ columns: names, rows, changes }) {
  /** @type {string[]} */
  const columns = [];
  for (let name of names) {
    while (columns.includes(name)) name += `:${columns.length + 1}`;
    columns.push(name);
  }
  return { columns, rows: rows.map((row) => Object.fromEntries(columns.map((name, at) => [name, cellOf(row[at])]))), changes };
}

/** @type {(status: number, body: object) => Native} */
const json = (status, body) => ({ status, headers: { "content-type": "application/json" }, body: Buffer.from(JSON.stringify(body)) });

/** @type {(callbacks: Native) => Record<string, Callback>} */
export const withOperatorSql = ({ onRequest }) => onRequest && {
  async onRequest(error, payload) {
    if (!ROUTE.test(payload?.request?.uri)) return onRequest(error, payload);
    /** @type {NonNullable<ReturnType<typeof requests.get>>} */
    const request = { hasBegun: false };
    requests.set(payload.ctx[HANDLER], request);
    const response = await onRequest(error, payload);
    if (request.result && response.status === 200) return json(200, answerOf(request.result));
    const cause = causeOfNative(request.error);
    if (!cause || !FROM_SQLITE.test(cause)) return response;
    const message = cause.replace(FROM_SQLITE, "");
    return json(400, { group: "sql", code: /constraint failed/.test(message) ? "constraint" : "failed", message });
  },
};
