// Tells a gate of each change that its actor makes.

import { GATE, gateOf } from "./ownership.mjs";
import { noteUse } from "./senders.mjs";
import { KV_WRITES, SCHEDULE_WRITES, features } from "./versions.mjs";
import { wrap } from "./wrap.mjs";
/** @import { Native, Wrapper } from "./wrap.mjs" */

/** @param {Native} native */
export function wrapChanges({ ActorContext, ConnHandle, Kv, Queue, Schedule }) {
  wrap(ActorContext, "requestSave", (ctx, call) => {
    const gate = gateOf(ctx);
    gate.changes++;
    features.flagSeen ||= gate.memory.persistState?.saveScheduled === false;
    call();
  });
  // Without this, RivetKit can record a step of a workflow and leave out what the step changed.
  wrap(ActorContext, "saveStateAndWorkflowBatch", (ctx, call) => {
    const gate = gateOf(ctx);
    gate.findChange();
    if (gate.mayHaveUncountedChange || gate.saved < gate.changes) ctx.requestSave({ immediate: false });
    const save = call();
    gate.workflowSaves++;
    return save.finally(() => gate.workflowSaves--);
  });
  // Only the state of a connection that hibernates is stored.
  wrap(ConnHandle, "setState", (conn, call) => {
    if (conn[GATE] && conn.isHibernatable()) conn[GATE].mustSave = true;
    call();
  });

  /** @type {Wrapper} */
  const track = (store, call) => {
    noteUse(store[GATE]);
    return store[GATE].track(call());
  };
  wrap(Kv, KV_WRITES, track);
  wrap(Queue, "send", track);
  wrap(Schedule, SCHEDULE_WRITES, track);
}
