// Tells whose `c.db` runs a statement. In a shared queue, the async context names another handler.
//
// RivetKit caches `c.db`, and its later uses pass no native context.

import { GATE, HANDLER } from "./ownership.mjs";
import { wrap } from "./wrap.mjs";
/** @import { Native } from "./wrap.mjs" */

/** @type {WeakMap<object, () => void>} For each `c`, what notes a use of its client. */
const notes = new WeakMap();
/** While it is set, `c.actorId` returns the native context, which `c` keeps in a private field. */
let wantsContext = false;

/**
 * @param {Native} c
 * @param {Native} client
 */
function watchClient(c, client) {
  wantsContext = true;
  const { [GATE]: gate, [HANDLER]: handler } = c.actorId;
  wantsContext = false;
  const note = () => gate?.database.noteCodeOf(handler);
  notes.set(c, note);
  // Each `c` has its own client of `rivetkit/db`, which a job may have retained. All share that of an ORM.
  if (client !== (gate?.memory.databaseClient?.client ?? client)) wrap({ prototype: client }, "execute", (_, call) => (note(), call()));
  return note;
}

/**
 * @param {Native} native
 * @param {Native} Context The class of `c`.
 */
export function wrapClients({ ActorContext }, { prototype }) {
  const get = Object.getOwnPropertyDescriptor(prototype, "db")?.get;
  if (!get) return;
  wrap(ActorContext, "actorId", (ctx, call) => (wantsContext ? ctx : call()));
  Object.defineProperty(prototype, "db", {
    get() {
      const client = get.call(this);
      (notes.get(this) ?? watchClient(this, client))();
      return client;
    },
  });
}
