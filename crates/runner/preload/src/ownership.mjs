// Finds the gate of the actor to which a native object or a listener belongs.

import { Gate } from "./gate.mjs";
import { Handler, handlers } from "./handler.mjs";
import { dropGate, noteUse } from "./senders.mjs";
import { wrap } from "./wrap.mjs";
/** @import { Native } from "./wrap.mjs" */

/** The property of a native object that names the gate of its actor. */
export const GATE = Symbol("gate");
/** The property of a native context that names the handler for which it was made. */
export const HANDLER = Symbol("handler");

/** @type {WeakMap<object, Gate>} The gates, by the memory of their generation. */
const gates = new WeakMap();
/** @type {WeakMap<object, WeakRef<Gate>>} The same for the memory after the end of a generation, which RivetKit never frees. */
const endedGates = new WeakMap();

/** @param {object} memory */
const gateBy = (memory) => gates.get(memory) ?? endedGates.get(memory)?.deref();

/**
 * @param {Gate} gate
 * @param {Native} ctx
 */
function endGate(gate, ctx) {
  gate.end();
  dropGate(gate);
  gates.delete(ctx.runtimeState());
  endedGates.set(ctx.runtimeState(), new WeakRef(gate));
}

/**
 * Each callback gets a new context object, but all contexts of a generation share one memory.
 * @param {Native} ctx
 * @returns {Gate}
 */
export function gateOf(ctx, isStart = false) {
  if (ctx[GATE] && !isStart) return ctx[GATE];
  const memory = ctx.runtimeState();
  let gate = gateBy(memory);
  if (!gate || (isStart && gate.phase !== "starting")) {
    if (gate) dropGate(gate);
    gate = new Gate(ctx, memory);
    if (!isStart && endedGates.has(memory)) endGate(gate, ctx);
    else gates.set(memory, gate);
  }
  if (isStart) gate.phase = "starting";
  return (ctx[GATE] = gate);
}

/**
 * @param {Native} handle
 * @param {Gate} gate
 */
export function adopt(handle, gate) {
  if (handle) handle[GATE] = gate;
  return handle;
}

/**
 * Keeps track of which actor each native object and each listener belongs to.
 * @param {Native} native
 */
export function wrapOwnership({ ActorContext, WebSocket }) {
  wrap(ActorContext, "kv queue schedule sql", (ctx, call) => adopt(call(), gateOf(ctx)));
  wrap(ActorContext, "kv", (ctx, call) => (gateOf(ctx).database.noteCodeOf(ctx[HANDLER]), call()));
  // RivetKit calls it at each use of the state.
  wrap(ActorContext, "runtimeState", (ctx, call) => {
    const memory = call();
    const gate = gateBy(memory);
    if (!gate) return memory;
    noteUse(gate);
    gate.database.noteCodeOf(ctx[HANDLER]);
    return memory;
  });
  wrap(ActorContext, "conns", (ctx, call) => {
    const conns = call();
    for (const conn of conns) adopt(conn, gateOf(ctx));
    return conns;
  });
  wrap(ActorContext, "clearRuntimeState", (ctx, call) => {
    const gate = gateOf(ctx);
    call();
    endGate(gate, ctx);
  });
  wrap(WebSocket, "setEventCallback", (socket, call, args) => {
    const [listener] = args;
    const gate = socket[GATE];
    if (!gate) return call();
    /** @param {unknown[]} event */
    args[0] = (...event) => handlers.run(new Handler(gate, false), listener, ...event);
    return call();
  });
}
