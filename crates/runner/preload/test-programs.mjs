// Random programs for test.mjs. A program is a list of actions, and an action is a list of steps.
// The test makes them from a seed, and the actor `interpreter` performs them.

import { setTimeout as delay } from "node:timers/promises";

/** @typedef {any} Context The `c` of an action. */
/** @typedef {[kind: string, argument?: any, number?: number]} Step */

/** @type {(seed: number) => (end: number) => number} Returns what draws the whole numbers below an end. */
export function chanceOf(seed) {
  let random = Math.imul(seed + 1, 0x9e3779b1);
  return (end) => Math.floor(((random = (Math.imul(random, 1664525) + 1013904223) >>> 0) / 2 ** 32) * end);
}

const newItem = () => ({
  reply: { text: "" },
  list: [1, 2],
  inner: /** @type {Record<string, unknown>} */ ({ first: 0 }),
  map: new Map([["first", { number: 0 }]]),
  set: new Set([0]),
  date: new Date(0),
  bytes: new Uint8Array(2),
  floats: new Float64Array(2),
});

/** @type {Record<string, (item: ReturnType<typeof newItem>, number: number) => unknown>} */
const EDITS = {
  append: (item, number) => (item.reply.text += number),
  push: (item, number) => item.list.push(number),
  reverse: (item) => item.list.reverse(),
  addField: (item, number) => (item.inner[`field ${number}`] = undefined),
  deleteField: (item) => delete item.inner.first,
  addEntry: (item, number) => item.map.set(`${number}`, { number }),
  editEntry: (item, number) => item.map.forEach((value) => (value.number = number)),
  addMember: (item, number) => item.set.add(number),
  setTime: (item, number) => item.date.setTime(number * 1000),
  setByte: (item) => item.bytes[1]++,
  setFloat: (item, number) => (item.floats[0] = number / 8),
};

/** `#` stands for a number. Some of these fail, and some of the failures end a transaction. */
const WRITES = [
  "INSERT INTO items (n) VALUES (#), (# + 1), (# + 2)",
  "INSERT OR IGNORE INTO items (n) VALUES (#), (1), (2)",
  "INSERT OR FAIL INTO items (n) VALUES (#), (# + 1), (#)",
  "INSERT OR ROLLBACK INTO items (n) VALUES (#), (#)",
  "INSERT INTO items (n, note) VALUES (#, changes()) RETURNING note",
  "INSERT INTO missing VALUES (#)",
  "UPDATE items SET note = '; BEGIN; changes()' WHERE n > #",
  "UPDATE items SET note = CASE WHEN n > # THEN 1 END WHERE n < 0",
  "WITH old AS (SELECT n FROM items WHERE n < # LIMIT 2) DELETE FROM items WHERE n IN old",
  "UPDATE items SET note = changes(); DELETE FROM items WHERE n = #; SELECT changes()",
  "CREATE TRIGGER IF NOT EXISTS noted AFTER DELETE ON items BEGIN SELECT 1; UPDATE items SET note = #; END",
];
const READS = [
  "SELECT changes()",
  "select Changes ( ) + 1, 'changes()' AS text, last_insert_rowid() ORDER BY changes()",
  "SELECT last_insert_rowid()",
];
/** The ways to begin a transaction, each with its commit. */
const TRANSACTIONS = [
  ["BEGIN", "COMMIT"],
  ["/* first */ begin immediate transaction", "-- last\nend"],
  ["SAVEPOINT one", "RELEASE one"],
  ["SELECT 1; BEGIN EXCLUSIVE; SAVEPOINT one; RELEASE one", "SELECT 1; COMMIT"],
  ['SAVEPOINT "a;b"; SAVEPOINT two; ROLLBACK TO "a;b"', 'RELEASE SAVEPOINT "a;b"'],
];

/**
 * @param {number} seed
 * @returns {Step[][]}
 */
export function programOf(seed) {
  const below = chanceOf(seed);
  /** @type {<T>(list: T[]) => T} */
  const pick = (list) => list[below(list.length)];
  /** @type {(make: () => Step[]) => Step[]} */
  const some = (make) => Array.from({ length: 1 + below(3) }, make).flat();
  const edits = Object.keys(EDITS);

  /** @type {() => Step[]} */
  const ofState = () => [[pick(["keep", "editKept", "editKept", "count", "filter"]), pick(edits), 1 + below(999)]];
  /** @type {() => Step[]} */
  const output = () => [[pick(["broadcast", "fetch", "call", "wait"])]];
  /** @type {(writes: string[]) => Step[]} */
  const ofSql = (writes) => [
    ["sql", pick(writes).replaceAll("#", `${below(999)}`)],
    ...ofState(),
    ...output(),
    ["sql", pick(READS)],
  ];
  /** @type {() => Step[]} */
  const put = () => [["put", below(999)], ["sql", "UPDATE items SET note = 'put'"]];
  /** @type {() => Step[]} */
  const manual = () => {
    const [begin, commit] = pick(TRANSACTIONS);
    /** @type {Step[]} */
    const ends = [["sql", commit], ["sql", commit], ["sql", "ROLLBACK"], ["throw"]];
    return [["sql", begin], ...some(() => ofSql(WRITES)), pick(ends)];
  };
  /** @type {(() => Step[])[]} */
  const parts = [
    ofState,
    put,
    manual,
    manual,
    () => ofSql(WRITES),
    () => [["total", some(() => ofSql(WRITES))]],
    () => [["transaction", ofSql(WRITES.filter((sql) => !sql.includes("ROLLBACK")))], ...output(), ["sql", READS[0]]],
    () => [["behindTransaction", below(999)]],
    () => [["sql", "PRAGMA query_only = 1"], ...ofState(), ...output(), ["sql", "DELETE FROM items"], ["sql", "PRAGMA query_only = 0"]],
  ];
  const actions = Array.from({ length: 4 }, () => some(() => pick(parts)()));
  // No later save may cover up the loss of the last edit.
  return [[["keep"], ["sql", "DELETE FROM items"]], ...actions, [["editKept", edits[seed % edits.length], 1000]]];
}

/**
 * Performs the steps of an action, and returns what they have seen.
 * @param {Context} c
 * @param {Step[]} steps
 * @param {Record<string, (c: Context) => unknown>} outputs The steps `fetch` and `call`.
 * @returns {Promise<unknown[]>}
 */
export async function perform(c, steps, outputs, db = c.db) {
  const total = async () => (await db.execute("SELECT total_changes()"))[0]["total_changes()"];
  /** @type {Record<string, (argument: any, number: number) => unknown>} */
  const kinds = {
    keep() {
      const { inner, ...rest } = (c.vars.kept = newItem());
      c.state.inners.push(inner);
      return c.state.items.push(rest);
    },
    editKept: (edit, number) => void EDITS[edit](c.vars.kept, number),
    count: () => ++c.state.count,
    // This leaves RivetKit's proxies inside the state.
    filter: () => void (c.state.inners = c.state.inners.slice(-3)),
    broadcast: () => c.broadcast("event"),
    fetch: async () => void (await outputs.fetch(c)),
    call: async () => void (await outputs.call(c)),
    wait: () => delay(2),
    put: (number) => c.kv.put("key", `${number}`),
    sql: (text) => db.execute(text).catch((/** @type {Error} */ error) => error.message),
    transaction: (inner) => db.transaction((/** @type {unknown} */ sql) => perform(c, inner, outputs, sql)),
    async behindTransaction(number) {
      const first = db.transaction((/** @type {Context} */ sql) => sql.execute(`REPLACE INTO items VALUES (${number}, 'first')`));
      // A plain runner needs a moment to queue it.
      if (!(Symbol.for("clinch.durable") in process)) await first;
      return Promise.all([first, db.execute(`UPDATE items SET note = note || ', second' WHERE n = ${number} RETURNING note`)]);
    },
    async total(inner) {
      const before = await total();
      return [await perform(c, inner, outputs), (await total()) - before];
    },
    async throw() {
      // This is the one thing that the preload is meant to do differently.
      if (!(Symbol.for("clinch.durable") in process)) await kinds.sql("ROLLBACK", 0);
      throw new Error("thrown by a step");
    },
  };
  const seen = [];
  for (const [kind, argument, number = 0] of steps) seen.push([kind, argument, await kinds[kind](argument, number)]);
  return seen;
}
