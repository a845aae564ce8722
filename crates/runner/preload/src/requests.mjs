// Passes `fetch` and calls to other actors through the gate.

import { createRequire } from "node:module";
import { handlers } from "./handler.mjs";
import { sizeOf } from "./outputs.mjs";
import { wrap } from "./wrap.mjs";
/** @import { Native } from "./wrap.mjs" */

/** The paths through which RivetKit's client calls and creates actors. */
const ENGINE_PATH = /^[^?#]*\/(gateway\/|actors([/?]|$))/;

/**
 * What a request of the current handler must wait for, if anything.
 *
 * The engine repeats an action whose runner died before a commit. So a call to another actor
 * needs a commit even if nothing has changed, or the other actor could be called twice.
 * @param {boolean} callsActor
 * @returns {Promise<unknown> | undefined}
 */
function beforeRequest(callsActor, bytes = 0) {
  const handler = handlers.getStore();
  if (!handler || handler.transactions > 0) return undefined;
  const { gate } = handler;
  // A library may have started a timer for the whole process in a handler of this actor.
  if (!gate.ctx && !handler.isRunning && !callsActor) return undefined;
  // No action runs during a start, and a destroyed actor has none to repeat.
  const needsMark = callsActor && gate.phase === "running" && !gate.failure;
  if (!needsMark && gate.isOpen(bytes)) return undefined;
  return gate.hold(() => needsMark && gate.mark(), bytes);
}

export function wrapFetch() {
  if (typeof globalThis.fetch !== "function") return;
  globalThis.fetch = new Proxy(globalThis.fetch, {
    apply(fetch, self, args) {
      const ready = handlers.getStore() && beforeRequest(isActorCall(args[0], args[1]));
      if (!ready) return Reflect.apply(fetch, self, args);
      const copies = copyRequest(args[0], args[1]);
      return ready.then(() => Reflect.apply(fetch, self, copies));
    },
  });
}

/**
 * @param {any} input
 * @param {any} init
 */
function isActorCall(input, init) {
  return ENGINE_PATH.test(input?.url ?? input) || init?.headers?.has?.("x-rivet-target") === true;
}

/**
 * `fetch` reads its arguments at once, so its caller may change them afterwards.
 * @param {unknown} input
 * @param {any} init
 */
function copyRequest(input, init) {
  if (init?.constructor !== Object) return [copyOf(input), init];
  return [copyOf(input), { ...init, headers: copyOf(init.headers), body: copyOf(init.body) }];
}

/** @param {any} value */
function copyOf(value) {
  if (value instanceof ArrayBuffer) return value.slice(0);
  if (ArrayBuffer.isView(value)) {
    return new Uint8Array(value.buffer, value.byteOffset, value.byteLength).slice();
  }
  if (value instanceof URL) return new URL(value);
  if (value instanceof URLSearchParams) return new URLSearchParams(value);
  if (value instanceof Headers) return new Headers(value);
  return value?.constructor === Object ? { ...value } : value;
}

/**
 * Holds what an actor sends through a WebSocket to another actor.
 * @param {Native} Socket
 */
export function wrapClientSocket(Socket) {
  /** @type {WeakMap<object, Promise<unknown>>} The last thing that waits, for each socket. */
  const tails = new WeakMap();
  const close = Socket.prototype.close;
  /** @type {(socket: Native, ready: unknown, call: () => void) => void} */
  const enqueue = (socket, ready, call) => {
    if (!ready && !tails.has(socket)) return call();
    const tail = Promise.all([tails.get(socket), ready]).then(call);
    tails.set(socket, tail);
    tail.then(
      () => tails.get(socket) === tail && tails.delete(socket),
      (error) => {
        handlers.getStore()?.gate.report(error);
        close.call(socket);
      },
    );
  };
  wrap(Socket, "send", (socket, call, args) => {
    const isOpenToActor = socket.readyState === Socket.OPEN && ENGINE_PATH.test(socket.url);
    const ready = isOpenToActor && beforeRequest(true, sizeOf([args[0]]));
    if (ready) args[0] = copyOf(args[0]);
    enqueue(socket, ready, call);
  });
  wrap(Socket, "close", (socket, call) => enqueue(socket, undefined, call));
}

/**
 * The class that RivetKit's client connects with: Node's own, or before Node 22 that of `ws`.
 * @param {string} nativeFile
 */
export function clientSocketClass(nativeFile) {
  try {
    return globalThis.WebSocket ?? createRequire(nativeFile)("ws");
  } catch {
    return undefined;
  }
}
