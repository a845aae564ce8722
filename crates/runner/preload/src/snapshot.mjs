// Finds the changes of a state that RivetKit does not see.

import { Buffer } from "node:buffer";
import { types } from "node:util";
import { behindProxy } from "./proxies.mjs";

/** Ends the values of an object in a snapshot. */
const END = Symbol("end");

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
    value = behindProxy(value);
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
