// Mends the defects of RivetKit's workflows by which a replay repeats work that is done, or fails although the code is the same.
//
// Invariants:
// - A record counts as saved only in the form that a save has taken. RivetKit also counts what other branches change during that save, and
//   forgets the end of a step whose beginning a save has taken.
// - The record of a loop has the state with which its round has begun, also if the program changes that object.
// - Only an operation itself checks the records inside it. RivetKit takes those that a replay skips for steps that the code has lost.

import { wrap } from "./wrap.mjs";
/** @import { Native } from "./wrap.mjs" */

/**
 * The key of an operation in the history. Those of the operations inside begin with it.
 * @param {Native} context
 * @param {string} name
 */
export function keyOf({ currentLocation, storage }, name) {
  return [...currentLocation.map((/** @type {Native} */ part) => (typeof part === "number" ? storage.nameRegistry[part] : `~${part.iteration}`)), name].join("/");
}

/**
 * @param {Native} context
 * @param {string} name That of an operation that has ended.
 */
function visitInside(context, name) {
  const inside = `${keyOf(context, name)}/`;
  for (const key of context.storage.history.entries.keys()) if (key.startsWith(inside)) context.visitedKeys.add(key);
}

/**
 * Returns copies of the changed records. They count as saved, except the attempt of a step that runs.
 * @param {Map<string, Native>} records
 * @param {Native[]} taken Gets the records themselves.
 */
function takeChanged(records, taken) {
  const copies = new Map();
  for (const [key, record] of records) {
    if (!record.dirty) continue;
    copies.set(key, { ...record });
    taken.push(record);
    record.dirty = record.status === "running" && record.attempts > 0;
  }
  return copies;
}

/**
 * @param {Native} context
 * @param {() => Promise<void>} flush It reads the records before it returns, and marks them as saved at its end.
 */
async function flushCopy(context, flush) {
  const { storage } = context;
  /** @type {Native[]} */
  const taken = [];
  const copy = { ...storage, history: { entries: takeChanged(storage.history.entries, taken) }, entryMetadata: takeChanged(storage.entryMetadata, taken) };
  const names = storage.nameRegistry.length;
  context.storage = copy;
  const flushed = flush();
  context.storage = storage;
  try {
    await flushed;
  } catch (error) {
    for (const record of taken) record.dirty = true;
    throw error;
  }
  const { flushedState, flushedOutput, flushedError } = copy;
  Object.assign(storage, { flushedState, flushedOutput, flushedError, flushedNameCount: Math.max(storage.flushedNameCount, names) });
}

/**
 * @param {Native} context
 * @param {{ name: string, run: (round: Native, state: unknown) => unknown }} loop
 */
const withStateCopies = (context, loop) => ({
  ...loop,
  run(/** @type {Native} */ round, /** @type {unknown} */ state) {
    const { data } = context.storage.history.entries.get(keyOf(context, loop.name)).kind;
    try {
      data.state = structuredClone(state);
    } catch {
      // It has a proxy of `c.state`, which only a step can change.
    }
    return loop.run(round, state);
  },
});

/** @param {Native} Context The class that runs the operations of workflows. */
export function wrapRecords(Context) {
  wrap(Context, "executeLoop", (context, call, args) => ((args[0] = withStateCopies(context, args[0])), call()));
  wrap(Context, "flushStorage flushStorageWithDeletions", flushCopy);
  wrap(Context, "executeJoin executeLoop executeRace executeRemoved", (context, call, [first]) => call().finally(() => visitInside(context, first.name ?? first)));
}
