// Changes RivetKit's tables of schedules and messages, and keeps in step what RivetKit has in memory.

import { POKE, SQL } from "./own-sql.mjs";
import { unwrapped } from "./wrap.mjs";
/** @import { Gate } from "./gate.mjs" */
/** @import { Native } from "./wrap.mjs" */

/** @typedef {[string, ...(string | number)[]]} Statement Its text and its parameters. */

/** @type {(statement: Statement) => { sql: string, params: object[] }} */
const encode = ([sql, ...values]) => ({ sql, params: values.map((value) => (typeof value === "number" ? { kind: "int", intValue: value } : { kind: "text", textValue: value })) });

/** @type {(gate: Gate, statement: Statement) => Promise<Native[][]>} */
export async function query({ database }, statement) {
  const { sql, params } = encode(statement);
  return (await database.runOwn(() => database.native().execute(sql, params))).rows;
}

/**
 * Commits statements together, and returns their results.
 * @param {Gate} gate
 * @param {Statement[]} statements
 * @param {number} removed The messages that they delete. RivetKit counts those that it deletes itself, so it gets a dummy for each.
 * @returns {Promise<Native[]>}
 */
export async function commit(gate, statements, removed = 0) {
  const { database } = gate;
  const results = await database.runOwn(() => database.native().executeBatch(statements.map(encode)));
  for (let left = removed; left > 0; left--) {
    await query(gate, [SQL.addDummyMessage]);
    await database.runOwn(() => unwrapped.completePersisted.call(gate.ctx.queue(), 0n, POKE));
  }
  return results;
}

/** @type {(gate: Gate, statements: Statement[], removed?: number) => Promise<void>} The same if they add a schedule. RivetKit sets its alarm only after a change of its own, so it cancels a dummy. */
export async function reschedule(gate, statements, removed) {
  await commit(gate, [...statements, [SQL.addDummySchedule]], removed);
  await gate.database.runOwn(() => unwrapped.cancel.call(gate.ctx.schedule(), POKE));
}
