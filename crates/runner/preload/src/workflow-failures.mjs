// Keeps a failure of a workflow the same in each replay. RivetKit replays a failed run at each start of its actor.
//
// Invariants:
// - A step that has failed for good does not run again. RivetKit only counts its attempts, of which a timeout leaves some.
// - No step runs after a rollback.

import { keyOf } from "./workflow-records.mjs";
import { wrap } from "./wrap.mjs";
/** @import { Native } from "./wrap.mjs" */

/** By the name of an error that ends a step at once, the kind of its failure, and the name of what the step then throws. */
const FINAL = new Map([
  ["StepTimeoutError", ["timeout", "CriticalError"]],
  ["CriticalError", ["critical", "CriticalError"]],
  ["RollbackError", ["rollback", "RollbackError"]],
]);

/**
 * @param {Native} error RivetKit's own for a step without attempts. It has what `tryStep` returns under a symbol.
 * @param {string[]} final
 */
function asFirstThrown(error, [kind, name]) {
  const failure = Object.getOwnPropertySymbols(error).map((symbol) => error[symbol]).find((value) => value?.kind === "exhausted");
  return failure ? Object.assign(error, { name, message: Object.assign(failure, { kind }).error.message }) : error;
}

/** @param {Native} Context The class that runs the operations of workflows. */
export function wrapFailures(Context) {
  wrap(Context, "executeStep", async (context, call, args) => {
    const [{ mode, storage: { entryMetadata, error, history } }, [config]] = [context, args];
    const entry = history.entries.get(keyOf(context, config.name));
    const attempt = entryMetadata.get(entry?.id);
    if (mode === "rollback" || attempt?.status === "completed" || entry?.kind.data.output !== undefined) return call();
    const final = attempt?.status === "exhausted" && FINAL.get(attempt.error?.split(":")[0]);
    const isUndone = error && entryMetadata.values().some((/** @type {Native} */ one) => one.rollbackCompletedAt ?? one.rollbackError);
    if (isUndone && attempt?.status !== "exhausted") throw Object.assign(new Error(error.message), { name: error.name });
    const isFinal = final && !(final[0] === "timeout" && config.retryOnTimeout);
    if (isFinal || isUndone) args[0] = { ...config, maxRetries: -1 };
    return isFinal ? call().catch((/** @type {unknown} */ thrown) => Promise.reject(asFirstThrown(thrown, final))) : call();
  });
}
