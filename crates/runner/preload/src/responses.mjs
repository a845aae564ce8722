// Renames the error in a response of `onRequest`, if RivetKit's client or a node would take it to mean that the request has not run.
//
// Invariant: no other response changes, and no head waits for its body.
// Only JSON matters: the client's `fetch` names no encoding, so that is how nodes and runners write their errors for it.

import { Buffer } from "node:buffer";
import { REPEATED } from "./errors.mjs";
/** @import { Callback, Native } from "./wrap.mjs" */

/** The most bytes of such an error. */
const ERROR_MAX = 64 * 1024;

/** @param {Buffer} body Returns it with the new code, if it is such an error. */
function renamed(body) {
  try {
    const error = JSON.parse(body.toString());
    return REPEATED.test(`${error.group}.${error.code}`) ? Buffer.from(JSON.stringify({ ...error, code: `called_${error.code}` })) : body;
  } catch {
    return body;
  }
}

/** @type {(response: Native) => boolean} The client parses each body outside 2xx, whatever its type. A stream of events may never end. */
const mayBeError = (response) => response?.status >= 300 && !response.headers["content-type"]?.startsWith("text/event-stream");

/**
 * @param {Native} stream
 * @param {Promise<boolean>} holds RivetKit begins to write before it tells the status.
 */
function renaming(stream, holds) {
  /** @type {Buffer | undefined} The body so far, while it may be such an error. */
  let held = Buffer.alloc(0);
  /** @param {Buffer | undefined} bytes */
  const release = (bytes) => ((held = undefined), bytes?.length ? stream.write(bytes) : undefined);
  return {
    cancelled: () => stream.cancelled(),
    /** @param {Uint8Array} chunk */
    async write(chunk) {
      if (!held || !(await holds)) return ((held = undefined), stream.write(chunk));
      held = Buffer.concat([held, chunk]);
      if (held.length > ERROR_MAX) await release(held);
    },
    async end() {
      if (held) await release(renamed(held));
      return stream.end();
    },
    /** @param {string} message */
    async error(message) {
      await release(held);
      return stream.error(message);
    },
  };
}

/**
 * @param {Native} callbacks Those of one actor definition.
 * @returns {Record<string, Callback>}
 */
export function withRenamedErrors({ onRequest }) {
  if (!onRequest) return {};
  return {
    async onRequest(error, payload) {
      if (!payload?.request || payload.request.uri.startsWith("/inspector/")) return onRequest(error, payload);
      /** @type {(holds: boolean) => void} */
      let tell = () => {};
      const stream = payload.responseBodyStream && renaming(payload.responseBodyStream, new Promise((resolve) => (tell = resolve)));
      let response;
      try {
        response = await onRequest(error, stream ? { ...payload, responseBodyStream: stream } : payload);
      } finally {
        tell(mayBeError(response));
      }
      if (mayBeError(response) && response.body?.length <= ERROR_MAX) response.body = renamed(Buffer.from(response.body));
      // With this header, a runner tells its node that a request has not reached the actor.
      if (response?.status === 503) response.headers["x-rivet-error"] &&= response.headers["x-rivet-error"].replace(/^envoy\.(?=actor_)/, "$&called_");
      return response;
    },
  };
}
