// Passes `node:net`, `node:tls` and `node:http2` through the gate, and with them database drivers, `undici` and `ws`.

import { Buffer } from "node:buffer";
import { createRequire, syncBuiltinESMExports } from "node:module";
import process from "node:process";
import { admitted, handlers } from "./handler.mjs";
import { tails, writeLater } from "./requests.mjs";
import { beforeWrite } from "./senders.mjs";
import { wrap } from "./wrap.mjs";
/** @import { Native } from "./wrap.mjs" */

/**
 * Holds the writes of a stream. It has one at a time, and buffers the others itself.
 * @param {Native} Stream
 */
function wrapWrites(Stream) {
  wrap(Stream, "_write _writev", (stream, call, args) => {
    // A request has passed the gate already. A response of the program's own server has not.
    const isFreeHttp = stream._httpMessage && !(stream._httpMessage.writeHead && handlers.getStore());
    const isExempt = isFreeHttp || stream._isStdio || stream.isTTY || admitted.getStore()?.isOpen;
    const ready = !isExempt && beforeWrite();
    if (!ready) return call();
    if (Buffer.isBuffer(args[0])) args[0] = Buffer.from(args[0]);
    const write = () => {
      // In some runtimes, these methods call each other.
      const pass = { isOpen: true };
      admitted.run(pass, call);
      pass.isOpen = false;
    };
    writeLater(stream, ready, write, args.at(-1));
  });
  // Without the gate, a write before it would have left.
  wrap(Stream, "_destroy", (stream, call, [error]) => {
    if (error) return call();
    const rest = tails.has(stream) && stream.remoteAddress ? [...(stream.writableBuffer ?? [])] : [];
    if (rest.length > 0) writeLater(stream, beforeWrite(), () => admitted.run({ isOpen: true }, () => stream._writev(rest, () => {})), () => {});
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
    const [others, starts] = [session[pending], /** @type {(() => void)[]} */ ([])];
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

/** Runs before the program, which may keep `connect`. Without actors nothing waits. */
export function wrapSockets() {
  const load = createRequire(process.execPath);
  wrapWrites(load("node:net").Socket);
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
