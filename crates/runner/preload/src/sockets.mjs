// Passes `node:net`, `node:tls` and `node:http2` through the gate, and with them database drivers, `undici` and `ws`.

import { createRequire, syncBuiltinESMExports } from "node:module";
import process from "node:process";
import { admitted, handlers } from "./handler.mjs";
import { copyChunk, tails, writeLater } from "./requests.mjs";
import { beforeWrite } from "./senders.mjs";
import { wrap } from "./wrap.mjs";
/** @import { Handler } from "./handler.mjs" */
/** @import { Native } from "./wrap.mjs" */

/** Before a stream fails, the answers to its earlier writes get this time. A driver would fail or repeat those. */
const LAST_ANSWERS_MS = 250;

/** @type {WeakMap<object, Set<Handler | undefined>>} Whose writes a stream has buffered. It passes them on in another async context. */
const bufferedWriters = new WeakMap();

/**
 * What the data that a stream now passes on must wait for, if anything.
 * @param {Native} stream
 */
function beforeFlush(stream) {
  const [writers, pass, message] = [bufferedWriters.get(stream) ?? [handlers.getStore()], admitted.getStore(), stream._httpMessage];
  bufferedWriters.delete(stream);
  // A request has passed the gate already.
  if ((message && !message.writeHead) || stream._isStdio || stream.isTTY || pass?.isOpen) return undefined;
  // A response outside of any actor may be that of a serverless runner to its node.
  const waits = [...writers].map((writer) => (writer || !message) && handlers.run(writer, beforeWrite, pass?.isFetch));
  return waits.some(Boolean) ? Promise.all(waits) : undefined;
}

/**
 * Fails a stream that other actors may share. Its driver hears of that outside of any actor, so that it can connect again.
 * @param {Native} stream
 * @param {() => void} fail
 */
function failWrite(stream, fail) {
  setTimeout(() => {
    // Its events have the async context in which it was connected.
    const { emit } = stream;
    /** @param {unknown[]} event */
    stream.emit = (...event) => handlers.run(undefined, () => emit.apply(stream, event));
    tails.delete(stream);
    handlers.run(undefined, fail);
  }, LAST_ANSWERS_MS);
}

/**
 * Holds the writes of a stream. It has one at a time, and buffers the others itself.
 * @param {Native} Stream
 */
function wrapWrites(Stream) {
  wrap(Stream, "end write", (stream, call, args) => {
    if (stream.writableLength > 0 || stream.writableCorked > 0 || tails.has(stream)) {
      bufferedWriters.set(stream, (bufferedWriters.get(stream) ?? new Set()).add(handlers.getStore()));
    } else bufferedWriters.delete(stream);
    if (tails.has(stream)) args[0] = copyChunk(args[0]);
    return call();
  });
  wrap(Stream, "_write _writev", (stream, call, args) => {
    const ready = beforeFlush(stream);
    if (!ready) return call();
    if (Array.isArray(args[0])) for (const part of args[0]) part.chunk = copyChunk(part.chunk);
    else args[0] = copyChunk(args[0]);
    // In some runtimes, these methods call each other. But the callback starts the next write, which must wait again.
    const [pass, done] = [{ ...admitted.getStore(), isOpen: true }, args.pop()];
    args.push((/** @type {unknown} */ error) => {
      pass.isOpen = false;
      done(error);
    });
    const write = () => {
      admitted.run(pass, call);
      pass.isOpen = false;
    };
    writeLater(stream, ready, write, (error) => failWrite(stream, () => done(error)));
  });
  // Without the gate, a write before it would have left.
  wrap(Stream, "_destroy", (stream, call, [error]) => {
    if (error) return call();
    const rest = tails.has(stream) && stream.remoteAddress ? [...(stream.writableBuffer ?? [])] : [];
    if (rest.length > 0) writeLater(stream, beforeFlush(stream), () => admitted.run({ isOpen: true }, () => stream._writev(rest, () => {})), () => {});
    return afterWrites(stream, call);
  });
}

/** @type {(channel: object, call: () => unknown) => unknown} */
const afterWrites = (channel, call) => (tails.has(channel) ? void tails.get(channel)?.then(call, call) : call());

/**
 * Node.js sends the head of a request at once, unless its session still connects. So the session says that it does.
 * @param {Native} first
 */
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
    const others = session[pending];
    /** @type {(() => void)[]} */
    const starts = [];
    const connected = session.connecting && new Promise((resolve) => session.once("connect", resolve).once("close", resolve));
    Object.defineProperty(session, "connecting", { value: true, configurable: true })[pending] = starts;
    try {
      const stream = call();
      const started = Promise.all([ready, connected]).then(() => starts.forEach((start) => start())).catch((error) => stream.destroy(error));
      writeLater(session, started, () => {}, () => {});
      return stream;
    } catch (error) {
      ready.catch(() => {});
      throw error;
    } finally {
      delete session.connecting;
      session[pending] = others;
    }
  });
  wrap(first.constructor, "close", afterWrites);
}

/** Ends the intervals of a failed generation that has written to a socket. Each tick would fail a shared connection again. */
function wrapIntervals() {
  globalThis.setInterval = new Proxy(globalThis.setInterval, {
    apply(start, self, [tick, ...rest]) {
      const handler = handlers.getStore();
      /** @type {ProxyHandler<Function>} */
      const unlessFailed = { apply: (...call) => (handler?.refusal && handler.gate.failure ? clearInterval(timer) : Reflect.apply(...call)) };
      const timer = Reflect.apply(start, self, [handler && typeof tick === "function" ? new Proxy(tick, unlessFailed) : tick, ...rest]);
      return timer;
    },
  });
}

/** Runs before the program, which may keep `connect`. Without actors nothing waits. */
export function wrapSockets() {
  const load = createRequire(process.execPath);
  wrapWrites(load("node:net").Socket);
  wrapIntervals();
  const http2 = load("node:http2");
  let hasSessions = false;
  http2.connect = new Proxy(http2.connect, {
    apply(connect, self, args) {
      const session = Reflect.apply(connect, self, args);
      if (!hasSessions) wrapSessions(session);
      hasSessions = true;
      return session;
    },
  });
  syncBuiltinESMExports();
}
