// Lets the replay that collects the rollbacks of a failed workflow reach all finished steps. RivetKit enters no branch and no loop, and ends at any failure.
//
// Invariant: of a loop, only the round that has failed is rolled back. Earlier ones may be other jobs, and their records may be gone.
// The replay of a run with a stored error collects no further rollbacks, because an operator may already have compensated those steps.

import { keyOf } from "./workflow-records.mjs";
import { wrap } from "./wrap.mjs";
/** @import { Native } from "./wrap.mjs" */

/** @type {WeakSet<object>} The histories that are replayed with the error of an earlier failure. An operator's retry deletes that. */
const failedBefore = new WeakSet();

/**
 * The record of an operation, if a rollback is being collected.
 * @param {Native} context
 * @param {string} name
 */
function entryToUndo(context, name) {
  const { mode, storage } = context;
  if (mode !== "rollback" || failedBefore.has(storage)) return undefined;
  const { entries } = storage.history;
  // Without one no step has a rollback.
  return entries.values().some((/** @type {Native} */ { kind }) => kind.type === "rollback_checkpoint") ? entries.get(keyOf(context, name)) : undefined;
}

/**
 * Lets an operation that has ended give its result or error, which the program may have handled.
 * @param {Native} context
 * @param {() => Promise<unknown>} operation
 */
function replayForward(context, operation) {
  context.mode = "forward";
  return operation().finally(() => (context.mode = "rollback"));
}

/**
 * @param {Native} context
 * @param {() => Promise<unknown>} call
 * @param {Native[]} args The name of a join or race, and its branches.
 */
async function enterBranches(context, call, [name, branches]) {
  const { location, kind } = entryToUndo(context, name) ?? {};
  const ends = kind?.data.branches;
  if (!ends) return call();
  // RivetKit has deleted the records of the losers.
  const all = (Array.isArray(branches) ? branches : Object.entries(branches).map(([key, { run }]) => ({ name: key, run }))).filter((one) => (kind.data.winner ?? one.name) === one.name);
  const { history, nameRegistry } = context.storage;
  for (const branch of all) {
    const inside = `${keyOf(context, name)}/${branch.name}/`;
    // One without operations may have effects of its own. No replay of RivetKit repeats those.
    if (history.entries.keys().some((/** @type {string} */ key) => key.startsWith(inside))) await branch.run(context.createBranch([...location, nameRegistry.indexOf(branch.name)])).catch(() => {});
  }
  context.checkEvicted();
  return all.every((branch) => ["completed", "failed"].includes(ends[branch.name]?.status)) ? replayForward(context, call) : call();
}

/** @param {Native} Context The class that runs the operations of workflows. */
export function wrapRollbacks(Context) {
  wrap(Context, "checkEvicted", ({ storage }, call) => (storage.state === "running" && storage.error && failedBefore.add(storage), call()));
  wrap(Context, "executeJoin executeRace", enterBranches);
  wrap(Context, "executeLoop", async (context, call, [{ name, run }]) => {
    const { id, location, kind } = entryToUndo(context, name) ?? {};
    if (kind?.type === "loop" && context.storage.entryMetadata.get(id)?.status !== "completed") {
      await run(context.createBranch([...location, { loop: location.at(-1), iteration: kind.data.iteration }]), kind.data.state);
    }
    return call();
  });
  wrap(Context, "executeStep", (context, call, args) => {
    if (context.storage.entryMetadata.get(entryToUndo(context, args[0].name)?.id)?.status !== "exhausted") return call();
    args[0] = { ...args[0], maxRetries: -1 };
    return replayForward(context, call);
  });
}
