// Enlarges the page cache of a database that does not fit RivetKit's 8 MiB. Otherwise each scan fetches all its pages from the node again.
//
// Invariant: the caches that are enlarged have at most `BUDGET_PAGES` together. One that the program has sized stays as it is.

import { GATE } from "./ownership.mjs";
import { wrap } from "./wrap.mjs";
/** @import { Gate } from "./gate.mjs" */
/** @import { Native } from "./wrap.mjs" */

/** In pages of 4 KiB. The budget is 128 MiB, which is also RivetKit 3's own limit on all caches of a process. */
const [USUAL_PAGES, BUDGET_PAGES] = [2048, 32_768];
/** What `PRAGMA cache_size` says of RivetKit's cache. */
const USUAL_SIZE = -8192;
/** A cache has room for the database to grow, and for what SQLite keeps beside each page. */
const GROWTH = 1.25;
/** A cache that has not been used for so long gives way to another. */
const IDLE_MS = 10_000;

/** @type {Map<Gate, { pages: number, used: number }>} */
const enlarged = new Map();
/** @type {WeakSet<Gate>} */
const sizedByProgram = new WeakSet();

/** @type {(gate: Gate, from: number, to: number) => void} */
function resize(gate, from, to) {
  const { database } = gate;
  const change = async () => {
    const sql = database.native();
    if (Number((await sql.execute("PRAGMA cache_size")).rows[0][0]) !== from) return void (sizedByProgram.add(gate), enlarged.delete(gate));
    await sql.exec(`PRAGMA cache_size = ${to}${to === USUAL_SIZE ? "; PRAGMA shrink_memory" : ""}`);
  };
  // It fails only if the database is lost, which its next statement tells.
  database.runOwn(change, true).catch(() => {});
}

/** @param {Gate} gate It is about to read. */
function fitCache(gate) {
  const [own, now] = [enlarged.get(gate), performance.now()];
  if (own) own.used = now;
  if (gate.phase !== "running" || gate.transactions.isWanted || sizedByProgram.has(gate)) return;
  const size = gate.database.native().metrics()?.dbSizePages ?? 0;
  if (size <= 0.9 * (own?.pages ?? USUAL_PAGES)) return;
  for (const other of enlarged.keys()) if (!other.ctx) enlarged.delete(other);
  const others = [...enlarged].filter(([other]) => other !== gate).sort(([, a], [, b]) => a.used - b.used);
  const idle = others.filter(([other, { used }]) => now - used > IDLE_MS && !other.transactions.isWanted);
  /** @type {(caches: typeof others) => number} */
  const sum = (caches) => caches.reduce((all, [, { pages }]) => all + pages, 0);
  const pages = Math.ceil(GROWTH * size);
  let lack = sum(others) + pages - BUDGET_PAGES;
  // A part of a table is of no use to a scan.
  if (lack > sum(idle)) return;
  for (const [other, cache] of idle) {
    if (lack <= 0) break;
    lack -= cache.pages;
    enlarged.delete(other);
    resize(other, cache.pages, USUAL_SIZE);
  }
  enlarged.set(gate, { pages, used: now });
  resize(gate, own?.pages ?? USUAL_SIZE, pages);
}

/** @param {Native} native Must run around the order of `Database`. */
export function wrapPageCaches({ JsNativeDatabase, Kv }) {
  for (const [type, names] of [[JsNativeDatabase, "beginTransaction exec execute query"], [Kv, "listPrefix listRange"]]) {
    wrap(type, names, (store, call) => (store[GATE] && fitCache(store[GATE]), call()));
  }
}
