// Notes the requests that an attempt makes through undici, the library behind Node's `fetch`. Their method and status then decide whether
// the attempt has changed something. Otherwise each would count as a change, like any write to a socket.
//
// Invariant: a request counts for the code that has created it. Its bytes may be written in another async context: that of the code which
// has last opened a connection of the pool.

import { subscribe } from "node:diagnostics_channel";
import { noteRequest } from "./attempts.mjs";
import { admitted } from "./handler.mjs";
/** @import { Native } from "./wrap.mjs" */

/** @type {WeakSet<object>} The sockets that carry nothing but such requests. */
export const ofUndici = new WeakSet();
/** @type {WeakMap<object, ReturnType<typeof noteRequest>>} */
const answers = new WeakMap();

/** @param {unknown[]} headers Names and values in turn. */
const userAgentIn = (headers) => Array.from(headers ?? []).find((_, index) => index % 2 === 1 && /^user-agent$/i.test(`${headers[index - 1]}`));

export function watchUndici() {
  /** @type {(name: string, listener: (message: Native) => unknown) => void} */
  const on = (name, listener) => subscribe(`undici:${name}`, listener);
  on("request:create", ({ request }) => {
    // The global `fetch` has noted its own, in the right context also if the pool has a limit.
    const isNoted = admitted.getStore() && request.headers?.includes?.("sec-fetch-mode");
    if (!isNoted) answers.set(request, noteRequest(request.path, request.method, () => userAgentIn(request.headers)));
  });
  on("request:headers", ({ request, response }) => answers.get(request)?.(response.statusCode));
  on("request:error", ({ request }) => answers.get(request)?.());
  on("client:sendHeaders", ({ request, socket }) => socket && (request.upgrade || request.method === "CONNECT" ? ofUndici.delete(socket) : ofUndici.add(socket)));
}
