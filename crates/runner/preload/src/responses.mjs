// Renames the error in a response of `onRequest`, if RivetKit's client or a node would take it to mean that the request has not run.
//
// Invariant: no other response changes, and no head waits for its body. Chunks wait only while they may be such an error.

import { Buffer } from "node:buffer";
/** @import { Callback, Native } from "./wrap.mjs" */

/** The client repeats a `fetch` after these, whatever the status outside 2xx. The last one is for the node (`was_held_back`). */
const REPEATED = new RegExp(
  "^(actor\\.(destroyed_.*|destroying|dropped_reply|not_configured|not_found|starting|stopping)|" +
    "guard\\.(actor_ready_timeout|actor_runner_failed|actor_stopped_while_waiting))$",
);
const PREFIX = "called_";
/** The most bytes of such an error. In BARE and CBOR, its group and its code are within the first `NAMES_MAX`. */
const [ERROR_MAX, NAMES_MAX] = [64 * 1024, 128];
/** A body begins with a version in BARE, and with a map in CBOR. */
// eslint-disable-next-line no-control-regex
const [BARE, CBOR] = [/^[\x01-\x04](\0|$)/, /^[\xa2-\xb9]/];

/** @param {string} text */
function parsed(text) {
  try {
    return JSON.parse(text);
  } catch {
    return undefined;
  }
}

/** @type {(text: string) => Buffer} Of less than 128 bytes. */
const inBare = (text) => Buffer.from([text.length, ...Buffer.from(text)]);
/** @type {(text: string) => Buffer} Of less than 256 bytes. */
const inCbor = (text) => Buffer.from([...(text.length < 24 ? [0x60 + text.length] : [0x78, text.length]), ...Buffer.from(text)]);

/**
 * The body with the new code, if it is such an error in any encoding.
 * @param {Buffer} body
 */
function renamed(body) {
  if (body.length > ERROR_MAX) return undefined;
  const start = body.toString("latin1", 0, NAMES_MAX);
  /** @type {(at: number, length: number) => string} */
  const after = (at, length) => start.slice(at + 1, at + 1 + length);
  /** @type {(group: string | undefined, code: string, at: number, encode: typeof inBare) => Buffer | undefined} */
  const replace = (group, code, at, encode) =>
    REPEATED.test(`${group}.${code}`) ? Buffer.concat([body.subarray(0, at), encode(PREFIX + code), body.subarray(at + encode(code).length)]) : undefined;
  if (BARE.test(start)) {
    const at = 3 + body[2];
    return replace(after(2, body[2]), after(at, body[at]), at, inBare);
  }
  if (CBOR.test(start)) {
    // Each text follows its length: "d" stands for 4, "e" for 5, and "x" for that in the next byte.
    const at = start.indexOf("dcode") + "dcode".length;
    const code = start[at] === "x" ? after(at + 1, body[at + 1]) : after(at, body[at] - 0x60);
    return replace(/egroupe(.{5})/.exec(start)?.[1], code, at, inCbor);
  }
  const error = parsed(body.toString());
  const isRepeated = typeof error?.group === "string" && typeof error.code === "string" && REPEATED.test(`${error.group}.${error.code}`);
  return isRepeated ? Buffer.from(JSON.stringify({ ...error, code: PREFIX + error.code })) : undefined;
}

/** @param {Buffer} start That of a body. */
function mayBeError(start) {
  if (start.length > ERROR_MAX) return false;
  if (renamed(start)) return true;
  const text = start.toString("latin1");
  if (BARE.test(text) || CBOR.test(text)) return start.length < NAMES_MAX;
  // An object that has not ended yet.
  return /^\s*(\{|$)/.test(text) && !parsed(text) && !parsed(text.split("\n", 1)[0]);
}

/**
 * @param {Native} stream
 * @param {Promise<boolean>} hasFailed RivetKit begins to write before it tells the status.
 */
function renaming(stream, hasFailed) {
  /** @type {Buffer | undefined} The body so far, while it may be such an error. */
  let held = Buffer.alloc(0);
  /** @param {Buffer | undefined} bytes */
  const release = (bytes) => ((held = undefined), bytes?.length ? stream.write(bytes) : undefined);
  return {
    cancelled: () => stream.cancelled(),
    /** @param {Uint8Array} chunk */
    async write(chunk) {
      if (!held || !(await hasFailed)) return ((held = undefined), stream.write(chunk));
      held = Buffer.concat([held, chunk]);
      if (!mayBeError(held)) await release(held);
    },
    async end() {
      if (held) await release(renamed(held) ?? held);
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
      /** @type {(hasFailed: boolean) => void} */
      let tell = () => {};
      const stream = payload.responseBodyStream && renaming(payload.responseBodyStream, new Promise((resolve) => (tell = resolve)));
      let response;
      try {
        response = await onRequest(error, stream ? { ...payload, responseBodyStream: stream } : payload);
      } finally {
        tell(response?.status >= 300);
      }
      if (response?.status >= 300 && response.body) response.body = renamed(Buffer.from(response.body)) ?? response.body;
      // With this header, a runner tells its node that a request has not reached the actor.
      if (response?.status === 503) response.headers["x-rivet-error"] &&= response.headers["x-rivet-error"].replace(/^envoy\.(?=actor_)/, `$&${PREFIX}`);
      return response;
    },
  };
}
