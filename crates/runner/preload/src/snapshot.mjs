// Finds the changes of a state that RivetKit does not see.

import { Buffer } from "node:buffer";
import { types } from "node:util";

/** Ends the values of an object in a snapshot. */
const END = Symbol("end");

/** @type {WeakMap<object, object>} */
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
 * @returns {object}
 */
function behindProxies(proxy) {
  const known = proxyTargets.get(proxy);
  if (known) return known;
  let target = proxy;
  try {
    // Only a proxy of another kind stores it.
    if (Reflect.set(proxy, END, KEY_FINDER)) delete proxy[END];
  } catch (key) {
    if (typeof key === "symbol") target = proxy[key] ?? proxy;
  }
  if (target !== proxy && types.isProxy(target)) target = behindProxies(target);
  proxyTargets.set(proxy, target);
  return target;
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

  get size() {
    return this.#values.length;
  }

  /**
   * Records a state. Returns whether it differs from the last one.
   * @param {unknown} state
   */
  update(state) {
    this.#next = 0;
    this.#differs = false;
    try {
      this.#visit(state);
    } catch {
      // It has a cycle, or a getter that throws. The save reports that.
      this.#differs = true;
    }
    this.#values.length = this.#next;
    return this.#differs;
  }

  /** @param {any} value */
  #visit(value) {
    if (typeof value !== "object" || value === null) return this.#note(value);
    if (types.isProxy(value)) value = behindProxies(value);
    const type = Object.getPrototypeOf(value) ?? Object.prototype;
    this.#note(type);
    if (type === Object.prototype) this.#visitFields(value);
    else if (Array.isArray(value)) for (let i = 0; i < value.length; i++) this.#visit(value[i]);
    else if (value instanceof Map) for (const entry of value.entries()) this.#visit(entry);
    else if (value instanceof Set) for (const member of value.values()) this.#visit(member);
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
      this.#visit(object[key]);
    }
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
