// Gives an actor a short time to commit before it writes through `node:net`, `node:tls` or `node:http2`.
//
// Invariant: each write is sent, in order. No socket is failed, because the async context does not tell whose bytes it carries.
// Not here: the database drivers whose queries wait themselves (`drivers.mjs`).

import Module from "node:module";
import { createRequire } from "node:module";
import process from "node:process";
import { PASSED } from "./drivers.mjs";
import { Handler, admitted, handlers } from "./handler.mjs";
import { copyChunk, tails, writeLater } from "./requests.mjs";
import { beforeWrite } from "./senders.mjs";
import { ofUndici, watchUndici } from "./undici.mjs";
import { wrap } from "./wrap.mjs";
/** @import { Native, Wrapper } from "./wrap.mjs" */

/** @type {WeakMap<object, Set<Promise<unknown>>>} What the buffered writes of a stream wait for. Each wait begins at its `write`, so they do not add up. */
const bufferedWaits = new WeakMap();
/** The sockets of those drivers. All that they carry has passed already. */
const ofDrivers = new WeakSet();

/** @param {Native} Stream It passes on one write at a time, and buffers the others itself. */
function wrapWrites(Stream) {
  wrap(Stream, "end write", (stream, call, args) => {
    if (admitted.getStore() === PASSED) ofDrivers.add(stream);
    const isRequest = ofDrivers.has(stream) || admitted.getStore()?.isOpen || (stream._httpMessage && !stream._httpMessage.writeHead);
    const ready = args[0] && !isRequest && !stream._isStdio && !stream.isTTY && beforeWrite(!ofUndici.has(stream));
    if (ready) bufferedWaits.set(stream, (bufferedWaits.get(stream) ?? new Set()).add(ready));
    if (bufferedWaits.has(stream) || tails.has(stream)) args[0] = copyChunk(args[0]);
    return call();
  });
  /** @type {object | undefined} In some runtimes, these methods call each other. */
  let writing;
  wrap(Stream, "_write _writev", (stream, call, args) => {
    const waits = bufferedWaits.get(stream);
    if (!waits || writing === stream) return call();
    bufferedWaits.delete(stream);
    // The callback starts the next write, which must wait again.
    const done = args.pop();
    args.push((/** @type {unknown} */ error) => ((writing = undefined), done(error)));
    writeLater(stream, Promise.all(waits), () => ((writing = stream), call(), (writing = undefined)), done);
  });
  // Without the wait, the writes before it would have left.
  wrap(Stream, "_destroy", (stream, call, [error]) => {
    if (error) return call();
    const rest = tails.has(stream) && stream.remoteAddress ? [...(stream.writableBuffer ?? [])] : [];
    if (rest.length > 0) writeLater(stream, Promise.all(bufferedWaits.get(stream) ?? []), () => stream._writev(rest, () => {}), () => {});
    bufferedWaits.delete(stream);
    return afterWrites(stream, call);
  });
}

/** @type {(channel: object, call: () => unknown) => unknown} */
const afterWrites = (channel, call) => (tails.has(channel) ? void tails.get(channel)?.then(call, call) : call());

/** @type {Wrapper} A socket's events have the async context in which it was opened. A pool or a subscriber must not inherit a failure from that. */
function emitWithoutFailure(_, call) {
  const handler = handlers.getStore();
  if (!handler || (handler.isRunning && !handler.isLasting)) return call();
  const isDetached = Boolean(handler.gate.failure) || handler.gate.hasEndedUnsaved;
  return isDetached || handler.otherGate?.failure ? handlers.run(Object.assign(new Handler(handler.gate, false), { isDetached }), call) : call();
}

/** @param {Native} first Node.js sends the head of a request at once, unless its session still connects. So the session says that it does. */
function wrapSessions(first) {
  const pending = Object.getOwnPropertySymbols(first).find(({ description }) => description === "kPendingRequestCalls");
  let hasStreams = false;
  wrap(first.constructor, "request", (_, call) => {
    const stream = call();
    if (!hasStreams) wrapWrites(stream.constructor);
    hasStreams = true;
    return stream;
  });
  if (!pending) return;
  wrap(first.constructor, "request", (session, call) => {
    const ready = beforeWrite();
    if (!ready) return call();
    /** @type {[unknown, (() => void)[]]} */
    const [others, starts] = [session[pending], []];
    const connected = session.connecting && new Promise((resolve) => session.once("connect", resolve).once("close", resolve));
    Object.defineProperty(session, "connecting", { value: true, configurable: true })[pending] = starts;
    try {
      const stream = call();
      writeLater(session, Promise.all([ready, connected]), () => starts.forEach((start) => start()), (error) => stream.destroy(error));
      return stream;
    } finally {
      delete session.connecting;
      session[pending] = others;
    }
  });
  wrap(first.constructor, "close", afterWrites);
}

/** Runs before the program, which may keep `connect`. Without actors nothing waits. */
export function wrapSockets() {
  const [{ Socket }, http2] = ["node:net", "node:http2"].map(createRequire(process.execPath));
  wrapWrites(Socket);
  watchUndici();
  wrap(Socket, "emit", emitWithoutFailure);
  // A query may have opened the socket. Those of its listeners have not passed with it.
  wrap(Socket, "emit", (socket, call) => (admitted.getStore() === PASSED ? (ofDrivers.add(socket), admitted.run({ isOpen: false }, call)) : call()));
  let hasSessions = false;
  http2.connect = new Proxy(http2.connect, {
    apply(...call) {
      const session = Reflect.apply(...call);
      if (!hasSessions) wrapSessions(session);
      hasSessions = true;
      return session;
    },
  });
  try {
    Module.syncBuiltinESMExports();
  } catch {
    // Deno 2.8 does not implement it.
  }
}
