// Keeps the proxies of `c.state` from nesting. RivetKit makes new ones for each call, and `c.state.list = c.state.list.filter(..)` leaves them
// in the state. The next call would put its own around those, so each call would read more slowly than the last, and compare wrongly.
//
// Invariant: no proxy is around another of the same state, and nothing in the state is replaced: the program may still hold a list and its elements.

import { types } from "node:util";
/** @import { Native } from "./wrap.mjs" */

const SEARCHES = ["includes", "indexOf", "lastIndexOf"];
const INSERTS = ["push", "splice", "unshift"];
/** The property of a cache that has the state for which it makes proxies. */
const STATE = Symbol("state");

/** @type {WeakMap<object, { target: object, state: object }>} The proxies of RivetKit. */
const proxies = new WeakMap();
/** @type {WeakMap<object, WeakRef<object>>} For a proxy, the one that the state holds in its place. Held strongly, they would form a chain. */
const stored = new WeakMap();
/** The prototypes of the caches that make those proxies, and the handlers of the proxies, if they are mended. */
const mended = new WeakSet();
let isEncoding = false;

/** @type {(value: any) => any} */
export function behindProxy(value) {
  const known = types.isProxy(value) && proxies.get(value);
  return known ? behindProxy(known.target) : value;
}

/**
 * Runs RivetKit's encoder. It only reads, so what it finds inside a proxy needs none.
 * @template T
 * @param {() => T} encode
 */
export function withoutNewProxies(encode) {
  isEncoding = true;
  try {
    return encode();
  } finally {
    isEncoding = false;
  }
}

/**
 * Lets lists, sets and maps find an object that they hold as a proxy, and keep that proxy when the object is moved.
 * @param {Native} handler
 * @param {symbol} targetKey RivetKit replaces an argument by what it has under this key.
 */
function mendHandler(handler, targetKey) {
  mended.add(handler);
  const { apply, set } = handler;
  /** @param {any} value */
  const asStored = (value) => {
    const proxy = stored.get(value)?.deref();
    return proxy ? { [targetKey]: proxy } : value;
  };
  /** @type {(target: object, key: unknown, value: unknown, self: unknown) => unknown} */
  handler.set = (target, key, value, self) => set(target, key, asStored(value), self);
  /** @type {(method: Function, self: unknown, args: unknown[]) => unknown} */
  handler.apply = (method, self, args) => {
    const [owner, wanted] = [behindProxy(self), behindProxy(args[0])];
    if (Array.isArray(owner)) {
      if (INSERTS.includes(method.name)) return apply(method, self, args.map(asStored));
      if (SEARCHES.includes(method.name) && typeof wanted === "object") return method.call(owner.map(behindProxy), wanted, ...args.slice(1));
    } else if ((owner instanceof Set || owner instanceof Map) && typeof wanted === "object" && !owner.has(wanted)) {
      for (const member of owner.keys()) if (behindProxy(member) === wanted) args[0] = { [targetKey]: member };
    }
    return apply(method, self, args);
  };
}

/** @param {Native} cache The prototype of the caches. */
function mendCache(cache) {
  mended.add(cache);
  const { deleteProperty, getProxy } = cache;
  /** @type {(this: Native, target: object, key: unknown) => boolean} Given the deleted value, it forgets its path. Another place may hold it, and a change there would throw. */
  cache.deleteProperty = function (target, key) {
    return deleteProperty.call(this, target, key);
  };
  /** @type {(this: Native, value: object, path: string, handler: Native, targetKey?: symbol) => object} */
  cache.getProxy = function (value, path, handler, targetKey) {
    // A method of a set or a map needs its proxy, to get at the collection.
    if (isEncoding && typeof value === "object") return behindProxy(value);
    const [state, known] = [(this[STATE] ??= value), proxies.get(value)];
    // The proxy of another state, such as `conn.state`, must still learn of changes.
    const target = known && known.state === state ? known.target : value;
    if (targetKey && !mended.has(handler)) mendHandler(handler, targetKey);
    const proxy = getProxy.call(this, target, path, handler, targetKey);
    if (proxy !== target && !proxies.has(proxy)) proxies.set(proxy, { target, state });
    // RivetKit stores the plain object for a proxy of its own, unless a method such as `shift` has returned that.
    if (value !== target && !(value === proxy && targetKey) && !stored.has(proxy)) stored.set(proxy, new WeakRef(value));
    return proxy;
  };
}

/**
 * RivetKit does not export the class of the caches, so this takes it from the first assignment of a field. If that fails, proxies only nest.
 * @param {Native} c One without an actor, whose state is an object.
 */
export function mendProxies(c) {
  Reflect.defineProperty(Object.prototype, "_proxyCache", {
    configurable: true,
    set() {
      const cache = Object.getPrototypeOf(this);
      if (cache.getProxy && !mended.has(cache)) mendCache(cache);
      throw new Error("trial");
    },
  });
  try {
    void c.state;
  } catch {
    // The trial has ended, or this type has no state.
  }
  Reflect.deleteProperty(Object.prototype, "_proxyCache");
}
