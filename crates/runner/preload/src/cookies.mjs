// Keeps every `Set-Cookie` of a response. RivetKit turns the headers into an object, in which only the last one is left.
//
// The response itself is out of reach. But the last headers whose entries are read during `onRequest` are those of its response.

import { handlers } from "./handler.mjs";
import { wrap } from "./wrap.mjs";
/** @import { Callback, Native } from "./wrap.mjs" */

const NAME = "set-cookie";
/** The gateway turns a header with this name and a number into `Set-Cookie`. Release 0.1.3 drops it, because of its first words. */
const EARLIER = "access-control-clinch-cookie-";

/** @type {WeakMap<object, string[]>} The cookies of the headers that a handler has read last. */
const lastRead = new WeakMap();

export function wrapHeaders() {
  wrap(Headers, "entries", (headers, call) => {
    const handler = handlers.getStore();
    if (handler?.what === "onRequest") lastRead.set(handler, headers.getSetCookie());
    return call();
  });
}

/**
 * @param {Native} callbacks Those of one actor definition.
 * @returns {Record<string, Callback>}
 */
export function withAllCookies({ onRequest }) {
  if (!onRequest) return {};
  return {
    async onRequest(error, payload) {
      const response = await onRequest(error, payload);
      const cookies = lastRead.get(handlers.getStore() ?? {}) ?? [];
      if (cookies.length > 1 && cookies.at(-1) === response?.headers?.[NAME]) {
        for (const [index, cookie] of cookies.slice(0, -1).entries()) response.headers[EARLIER + index] = cookie;
      }
      return response;
    },
  };
}
