// Keeps a failure of a workflow the same in each replay. RivetKit replays a failed run at each start of its actor.
//
// Invariants:
// - The last failure of a step is saved before the program sees it, and the step does not run again. RivetKit only counts its attempts, of which a
//   timeout leaves some. An attempt that a crash has interrupted does not count.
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

/** @param {Native} thrown The error of a step has what `tryStep` returns under a symbol. */
const failureIn = (thrown) => Object.getOwnPropertySymbols(thrown).map((symbol) => thrown[symbol]).find((value) => value?.stepName !== undefined);

/**
 * @param {Native} context
 * @param {string} name
 */
function recordsOf(context, name) {
  const { entryMetadata, history } = context.storage;
  const entry = history.entries.get(keyOf(context, name));
  return { entry, attempt: entryMetadata.get(entry?.id) };
}

/**
 * RivetKit stores only the text of an error. Its other fields, such as `code`, follow that text as a line of JSON.
 * @param {Native} context
 * @param {string} name
 * @param {Native} thrown
 */
async function saveLastFailure(context, name, thrown) {
  const { entry, attempt } = recordsOf(context, name);
  if (attempt?.status !== "exhausted") return;
  const fields = failureIn(thrown)?.error.metadata;
  if (fields) entry.kind.data.error = `${attempt.error}\n${JSON.stringify(fields)}`;
  entry.dirty = attempt.dirty = true;
  await context.flushStorage();
}

/**
 * @param {Native} context
 * @param {() => Promise<unknown>} call
 * @param {Native[]} args Those of a step that has failed for good.
 * @param {boolean} isUndone
 */
async function failAgain(context, call, args, isUndone) {
  const [config] = args;
  const { entry, attempt } = recordsOf(context, config.name);
  const [kind, name] = FINAL.get(attempt.error?.split(":")[0]) ?? [];
  const isFinal = kind && !(kind === "timeout" && config.retryOnTimeout);
  // Otherwise new code may give it more attempts.
  if (isFinal || isUndone) args[0] = { ...config, maxRetries: -1 };
  const { attempts } = attempt;
  try {
    return await call();
  } catch (/** @type {Native} */ thrown) {
    const failure = attempt.attempts === attempts && failureIn(thrown);
    if (!failure) return saveLastFailure(context, config.name, thrown).then(() => Promise.reject(thrown));
    const text = entry.kind.data.error;
    if (text?.startsWith(`${attempt.error}\n{`)) failure.error.metadata = JSON.parse(text.slice(attempt.error.length));
    failure.kind = kind ?? failure.kind;
    throw isFinal ? Object.assign(thrown, { name, message: failure.error.message }) : thrown;
  }
}

/** @param {Native} Context The class that runs the operations of workflows. */
export function wrapFailures(Context) {
  wrap(Context, "executeStep", async (context, call, args) => {
    const [{ mode, storage: { entryMetadata, error } }, [{ name }]] = [context, args];
    const { entry, attempt } = recordsOf(context, name);
    if (mode === "rollback" || attempt?.status === "completed" || entry?.kind.data.output !== undefined) return call();
    const isUndone = !!error && entryMetadata.values().some((/** @type {Native} */ one) => one.rollbackCompletedAt ?? one.rollbackError);
    if (attempt?.status === "exhausted") return failAgain(context, call, args, isUndone);
    if (isUndone) throw Object.assign(new Error(error.message), { name: error.name });
    if (attempt?.status === "running" && attempt.attempts > 0) attempt.attempts--;
    return call().catch((/** @type {unknown} */ thrown) => saveLastFailure(context, name, thrown).then(() => Promise.reject(thrown)));
  });
}
