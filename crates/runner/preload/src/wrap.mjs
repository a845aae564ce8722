// Replaces methods of RivetKit's native module, and has the types and helpers that all wrappers share.

/** @typedef {any} Native An object or class of RivetKit's native module. */
/** @typedef {(this: Native, ...args: any[]) => any} Method */
/** @typedef {(error: unknown, payload: Native) => Promise<unknown>} Callback */

/** @typedef {(self: Native, call: () => any, args: any[]) => any} Wrapper */

/** @type {Record<string, Method>} Methods of the native module without our wrappers. */
export const unwrapped = {};

/**
 * Replaces methods. The wrapper's `call` runs the method as it was, with `args`.
 * It skips those that `checkNeeds` allows to be missing.
 * @param {Native} type
 * @param {string} names
 * @param {Wrapper} wrapper
 */
export function wrap(type, names, wrapper) {
  for (const name of words(names)) {
    const method = type?.prototype[name];
    if (!method) continue;
    /** @type {Method} */
    type.prototype[name] = function (...args) {
      return wrapper(this, () => method.apply(this, args), args);
    };
  }
}

/**
 * Calls `end` when a promise is settled, and returns that same promise. `finally` would make three more, and each costs the async context.
 * @template T
 * @param {Promise<T>} promise
 * @param {() => unknown} end
 */
export function atEnd(promise, end) {
  promise.then(end, end);
  return promise;
}

/** @type {(text: string) => void} */
export const warn = (text) => console.error(`clinch: warning: ${text}`);

/**
 * @param {string} text
 * @returns {string[]}
 */
export function words(text) {
  return text.match(/\w+/g) ?? [];
}
