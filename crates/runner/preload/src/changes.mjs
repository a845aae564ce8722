// Tells a gate of each change that its actor makes, and of each save that it asks for.

import { untilDisconnected } from "./connections.mjs";
import { handlers } from "./handler.mjs";
import { GATE, HANDLER, gateOf } from "./ownership.mjs";
import { noteUse } from "./senders.mjs";
import { KV_WRITES, SCHEDULE_WRITES, features } from "./versions.mjs";
import { wrap } from "./wrap.mjs";
/** @import { Native, Wrapper } from "./wrap.mjs" */

/** @param {Native} native */
export function wrapChanges({ ActorContext, ConnHandle, Kv, Queue, Schedule }) {
  wrap(ActorContext, "requestSave", (ctx, call, [options]) => {
    const gate = gateOf(ctx);
    gate.changes++;
    features.flagSeen ||= gate.memory.persistState?.saveScheduled === false;
    if (options?.immediate || options?.maxWaitMs !== undefined) call();
    else gate.quickSaves.requestLater(call);
  });
  wrap(ActorContext, "state", (ctx, call) => gateOf(ctx).quickSaves.ahead ?? call());
  /** The contexts whose next save is RivetKit's last. After an error of that, it would not clean up. */
  const stopping = new WeakSet();
  wrap(ActorContext, "waitForTrackedShutdownWork", (ctx, call) => call().finally(() => stopping.add(ctx)));
  // RivetKit serves no save during a start, and reports one as done after its commit has failed.
  wrap(ActorContext, "requestSaveAndWait", async (ctx, call) => {
    const gate = gateOf(ctx);
    const hasTransaction = () => gate.transactions.of(handlers.getStore());
    // A save cannot end before its own transaction does. Outputs wait for both.
    if (gate.database.isInTransaction) return ctx.requestSave({ immediate: false });
    // After a failure, RivetKit would try its last save until the end of the grace period.
    if (stopping.has(ctx)) return gate.failure ? undefined : call().then(() => untilDisconnected(gate));
    const save = gate.phase !== "starting" && call();
    if (hasTransaction()) await save;
    await Promise.all([save, hasTransaction() ? undefined : gate.confirm()]);
  });
  wrap(ActorContext, "requestSaveAndWait", (ctx, call) => call().catch((/** @type {unknown} */ error) => {
    if (ctx[HANDLER]?.what === "onSleep") ctx[HANDLER].hasLostLastSave = true;
    throw error;
  }));
  // Only the state of a connection that hibernates is stored.
  wrap(ConnHandle, "setState", (conn, call) => {
    if (conn[GATE] && conn.isHibernatable()) conn[GATE].mustSave = true;
    call();
  });

  /** @type {Wrapper} */
  const track = (store, call) => {
    noteUse(store[GATE]);
    const [write, handler] = [store[GATE].track(call()), store[HANDLER] ?? handlers.getStore()];
    if (!handler) return write;
    const end = () => handler.openWrites--;
    handler.openWrites++;
    write.then(end, end);
    return write;
  };
  wrap(Kv, KV_WRITES, track);
  wrap(Queue, "send", track);
  wrap(Schedule, SCHEDULE_WRITES, track);
}

/** @param {Native} Context The class of `c`. A failed save that the program does not await must not end the process. */
export function wrapSaves(Context) {
  wrap(Context, "saveState", (_, call) => {
    const save = call();
    save.catch(() => {});
    return save;
  });
}
