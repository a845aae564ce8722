// Finds the changes of a state that RivetKit does not see, and removes the proxies that it leaves there.

import { Buffer } from "node:buffer";
import { types } from "node:util";

/** Ends the values of an object in a snapshot. */
const END = Symbol("end");

/** @type {WeakMap<object, { target: object, since: number }>} With the number of the last search before the proxy was found. */
const proxyTargets = new WeakMap();

/** A proxy of RivetKit first asks an assigned value for a private key, under which it has its own target. This value throws that key. */
const KEY_FINDER = new Proxy({}, {
  get(_, key) {
    if (typeof key === "symbol" && key.description === "ProxyTarget") throw key;
  },
});

/**
 * `c.state.list = c.state.list.filter(..)` leaves one more of RivetKit's proxies around each element,
 * and each makes reading slower. This returns the object behind them all.
 * @param {any} proxy
 * @param {number} since
 * @returns {{ target: object, since: number }}
 */
function behindProxies(proxy, since) {
  const known = proxyTargets.get(proxy);
  if (known) return known;
  let target = proxy;
  try {
    // Only a proxy of another kind stores it.
    if (Reflect.set(proxy, END, KEY_FINDER)) delete proxy[END];
  } catch (key) {
    if (typeof key === "symbol") target = proxy[key] ?? proxy;
  }
  if (target !== proxy && types.isProxy(target)) target = behindProxies(target, since).target;
  const found = { target, since };
  proxyTargets.set(proxy, found);
  return found;
}

/**
 * The values of a state in a flat list. RivetKit sees only changes that go through `c.state`, and
 * none of an object that the program has put there and still holds. A comparison finds those.
 */
export class Snapshot {
  /** @type {unknown[]} Strings are shared with the state, so their length costs nothing. */
  #values = [undefined];
  #next = 0;
  #differs = false;
  #lastUse = Infinity;
  /** Counts the searches that have ended. */
  searches = 0;

  get size() {
    return this.#values.length;
  }

  /**
   * Records a state. Returns whether it differs from the last one.
   * @param {unknown} state
   * @param {number} lastUse The `searches` when running code last used the state. That code may hold a proxy which was there by then, and
   * compare it. Each later one is replaced by the object behind it.
   */
  update(state, lastUse = Infinity) {
    this.#lastUse = lastUse;
    this.#next = 0;
    this.#differs = false;
    try {
      this.#visit(state);
    } catch {
      // It has a cycle, or a getter that throws. The save reports that.
      this.#differs = true;
    }
    this.#values.length = this.#next;
    this.searches++;
    return this.#differs;
  }

  /** @param {any} value */
  #visit(value) {
    if (typeof value !== "object" || value === null) return this.#note(value);
    if (types.isProxy(value)) value = behindProxies(value, this.searches).target;
    const type = Object.getPrototypeOf(value) ?? Object.prototype;
    this.#note(type);
    if (type === Object.prototype) this.#visitFields(value);
    else if (Array.isArray(value)) for (let i = 0; i < value.length; i++) this.#visitField(value, i);
    else if (value instanceof Map) this.#visitMap(value);
    else if (value instanceof Set) for (const member of value) this.#visit(member);
    else if (value instanceof Date) this.#note(value.getTime());
    else if (types.isArrayBuffer(value)) this.#noteBytes(Buffer.from(value));
    else if (ArrayBuffer.isView(value)) this.#noteBytes(Buffer.from(value.buffer, value.byteOffset, value.byteLength));
    else if (value instanceof RegExp) this.#visit([value.source, value.flags]);
    else if (value instanceof Error) this.#visit([value.name, value.message]);
    else this.#visitFields(value);
    return this.#note(END);
  }

  /** @param {Record<string, unknown>} object */
  #visitFields(object) {
    for (const key in object) {
      this.#note(key);
      this.#visitField(object, key);
    }
  }

  /**
   * @param {any} object
   * @param {string | number} key
   */
  #visitField(object, key) {
    const value = object[key];
    const plain = this.#plain(value);
    // A setter must not run.
    if (!Object.is(plain, value) && Object.getOwnPropertyDescriptor(object, key)?.writable) object[key] = plain;
    this.#visit(plain);
  }

  /** @param {Map<unknown, unknown>} map Its keys stay, as do the members of a set: an open loop would meet a new one again. */
  #visitMap(map) {
    for (const [key, value] of map) {
      const plain = this.#plain(value);
      if (!Object.is(plain, value)) map.set(key, plain);
      this.#visit(key);
      this.#visit(plain);
    }
  }

  /** @param {unknown} value Returns what may take its place. */
  #plain(value) {
    if (typeof value !== "object" || this.#lastUse === Infinity || !types.isProxy(value)) return value;
    const { target, since } = behindProxies(value, this.searches);
    return since > this.#lastUse ? target : value;
  }

  /** @param {Buffer} bytes */
  #noteBytes(bytes) {
    const last = this.#values[this.#next];
    this.#note(last instanceof Buffer && last.equals(bytes) ? last : Buffer.from(bytes));
  }

  /** @param {unknown} value */
  #note(value) {
    const at = this.#next++;
    if (at < this.#values.length && Object.is(this.#values[at], value)) return;
    this.#values[at] = value;
    this.#differs = true;
  }
}
