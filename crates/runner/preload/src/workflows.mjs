// Reports a workflow that fails, and keeps one whose history does not fit the code, as after a roll-back.
// RivetKit would compensate its steps and fail it.

import { Buffer } from "node:buffer";
import process from "node:process";
import { gateOf } from "./ownership.mjs";
import { reportFailure } from "./reports.mjs";
import { wrap } from "./wrap.mjs";
/** @import { Callback, Native } from "./wrap.mjs" */

/** The key under which a workflow stores its error: the tuple (3, 3). */
const ERROR_KEY = Buffer.of(0x15, 3, 0x15, 3);
/** Finds the beginning of that error's message in its CBOR. A duplicate name has the same error, but is a bug of the code itself. */
const DIVERGED = /HistoryDivergedError.message.{1,3}?((?:Entry|Expected|Missing) [^\p{C}\uFFFD.]*)/su;
/** The most bytes of an error's record in a report. */
const RECORD_MAX = 8192;
const RETRY_MIN_S = 5;
const RETRY_MAX_S = 600;

/** @param {Native} native */
export function wrapWorkflows({ ActorContext }) {
  wrap(ActorContext, "saveStateAndWorkflowBatch", (ctx, call, [writes]) => {
    const error = writes.find((/** @type {Native} */ { key }) => ERROR_KEY.equals(key));
    const cause = error && DIVERGED.exec(Buffer.from(error.value).toString())?.[1];
    if (!error) return call();
    const failure = { code: "workflow.failed", record: Buffer.from(error.value).toString("base64", 0, RECORD_MAX) };
    if (!cause) return call().then(() => reportFailure(ctx, { kind: "workflow", what: "run" }, failure));
    return keepRun(ctx, cause);
  });
}

/**
 * RivetKit throws an `EvictedError` at each start of a cancelled run. This lets `run` end as for a finished one.
 * @param {Native} callbacks
 * @returns {{ run?: Callback }}
 */
export function withCancelledRuns({ run, getWorkflowHistory }) {
  if (!run || !getWorkflowHistory) return {};
  return {
    async run(error, payload) {
      try {
        return await run(error, payload);
      } catch (thrown) {
        if (/** @type {Native} */ (thrown)?.cause?.name !== "EvictedError") throw thrown;
      }
    },
  };
}

/**
 * Ends this replay without a record of its error, and asks for another.
 * @param {Native} ctx
 * @param {string} cause
 */
async function keepRun(ctx, cause) {
  const gate = gateOf(ctx);
  const seconds = Math.round(Math.min(Math.max(process.uptime() / 2, RETRY_MIN_S), RETRY_MAX_S));
  const message = `Its workflow waits for code that fits its history, and is tried again in ${seconds} s: ${cause}`;
  gate.report(message);
  await ctx.setRunWakeAt?.(Date.now() + 1000 * seconds);
  throw new Error(message);
}
