// Commits the history of a workflow together with the state of its actor.
//
// Invariant: the saves of one workflow commit in their order, and a recorded step has all its changes.
// RivetKit 3.0.0 hangs for a minute if a schedule becomes due during a save of its own, so there the gate makes this one too.

import { Buffer } from "node:buffer";
import { setTimeout as delay } from "node:timers/promises";
import { describe } from "./errors.mjs";
import { SQL } from "./own-sql.mjs";
import { gateOf } from "./ownership.mjs";
import { features } from "./versions.mjs";
import { wakeIfUnfinished } from "./workflow-wakes.mjs";
import { wrap } from "./wrap.mjs";
/** @import { Gate } from "./gate.mjs" */
/** @import { Callback, Native } from "./wrap.mjs" */

/** @typedef {{ key: Uint8Array, value: Uint8Array }} Write */

const KEY_PREFIX = Buffer.of(6, 1);
/** RivetKit refuses a longer value, and has the error for that. */
const VALUE_MAX = 256 * 1024;
const ATTEMPTS = 3;

/** @type {WeakMap<Gate, Promise<unknown>>} */
const lastSaves = new WeakMap();
/** @type {WeakSet<Gate>} Those whose workflow has handed a save to RivetKit. */
const handedOver = new WeakSet();

/** @type {(write: Write) => object} */
const statementOf = ({ key, value }) => ({
  sql: SQL.saveHistory,
  params: [Buffer.concat([KEY_PREFIX, key]), Buffer.from(value)].map((blobValue) => ({ kind: "blob", blobValue })),
});

/** @type {(ctx: Native, call: () => Promise<void>) => Promise<void>} */
async function saveThroughRivetKit(ctx, call) {
  const gate = gateOf(ctx);
  // It may be that of another branch, and no save is possible inside it.
  if (gate.database.isInTransaction) await gate.database.runOwn(async () => {});
  if (gate.quickSaves.isAllowed || gate.quickSaves.ahead) await (gate.quickSaves.stop(), gate.catchUp());
  gate.findChange();
  const handOver = async () => {
    // Without this, RivetKit can record a step and leave out what the step changed.
    if (gate.mayHaveUncountedChange || gate.saved < gate.changes) ctx.requestSave({ immediate: false });
    handedOver.add(gate);
    await call().finally(() => handedOver.delete(gate));
  };
  gate.workflowSaves++;
  await gate.database.run(handOver).finally(() => gate.workflowSaves--);
}

/**
 * Another save may come first and use up that request. If its state is refused, the workflow's save must be refused too.
 * @type {(callbacks: Native) => Record<string, Callback>}
 */
export const withWorkflowSaves = ({ serializeState }) => ({
  serializeState: (error, payload) => serializeState(error, payload).catch((/** @type {unknown} */ thrown) => {
    if (payload.reason === "save" && handedOver.has(gateOf(payload.ctx))) payload.ctx.requestSave({ immediate: false });
    throw thrown;
  }),
});

/** @type {(ctx: Native, call: () => Promise<void>, writes: Write[]) => Promise<void>} */
async function save(ctx, call, writes) {
  const gate = gateOf(ctx);
  for (let attempt = 1; ; attempt++) {
    try {
      const isSaved = features.hangsInSaves && writes.every(({ value }) => value.length <= VALUE_MAX) && (await gate.saveWith(writes.map(statementOf)));
      return isSaved ? undefined : await saveThroughRivetKit(ctx, call);
    } catch (error) {
      // It has waited for a transaction that has timed out. After an error the step would run again, and still have its changes.
      if (attempt === ATTEMPTS || !describe(error).code.endsWith(".transaction_expired")) throw error;
    }
  }
}

/** @param {Gate} gate RivetKit would close the database under a running step. Its change would be saved, but not its record. */
async function untilStepsAreRecorded(gate) {
  const isRunning = () => (gate.isWorkflow || lastSaves.has(gate)) && [...gate.handlers].some(({ what }) => what === "run");
  while (isRunning() && !gate.failure && Date.now() < gate.lastSaveAt) await delay(5);
}

/** @param {Native} native */
export function wrapWorkflowSaves({ ActorContext }) {
  wrap(ActorContext, "waitForTrackedShutdownWork", async (ctx, call) => {
    const gate = gateOf(ctx);
    const wake = () => wakeIfUnfinished(gate).catch((error) => gate.ctx && gate.report(error));
    const isWoken = await untilStepsAreRecorded(gate).then(wake);
    // That work may send a message, or outlast the grace period.
    return call().finally(() => isWoken || wake());
  });
  wrap(ActorContext, "saveStateAndWorkflowBatch", (ctx, call, [writes]) => {
    const gate = gateOf(ctx);
    const begin = () => save(ctx, call, writes);
    const saved = lastSaves.get(gate)?.then(begin, begin) ?? begin();
    lastSaves.set(gate, saved);
    return saved;
  });
}
