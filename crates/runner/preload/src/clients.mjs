// Tells whose `c.db` runs a statement. In a shared queue, the async context names another handler.
//
// RivetKit makes one `c.db` for each handler, with a function that it keeps in a private `WeakMap`. Later uses of it pass no native context.

/** @import { Gate } from "./gate.mjs" */
/** @import { Native } from "./wrap.mjs" */

/** @type {WeakMap<object, Native> | undefined} That map. */
let binders;
const watchedClients = new WeakSet();

/**
 * Wraps the function for one generation.
 * @param {Gate} gate
 * @param {Native} entry Where RivetKit keeps the client from which it makes the others.
 */
export function watchClient({ database }, entry) {
  if (!entry || watchedClients.has(entry)) return;
  watchedClients.add(entry);
  const { client } = entry;
  const wrapBinder = () => {
    const bind = binders?.get(client);
    if (typeof bind !== "function") return;
    binders?.set(client, (/** @type {unknown} */ context) => {
      const [bound, handler] = [bind(context), database.lastUser];
      const { execute } = bound;
      bound.execute = (/** @type {unknown[]} */ ...args) => (database.noteCodeOf(handler), execute.apply(bound, args));
      return bound;
    });
  };
  if (binders) return wrapBinder();
  // The next look-up after RivetKit has read the client is the one in that map.
  const findBinders = () => {
    Object.defineProperty(entry, "client", { value: client, writable: true });
    const { get } = WeakMap.prototype;
    WeakMap.prototype.get = function (/** @type {object} */ key) {
      WeakMap.prototype.get = get;
      if (key === client) binders = this;
      wrapBinder();
      return this.get(key);
    };
    return client;
  };
  Object.defineProperty(entry, "client", { get: findBinders });
}
