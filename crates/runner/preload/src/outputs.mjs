// Passes events, messages of sockets and streamed responses through the gate.

import { Buffer } from "node:buffer";
import { OUTPUT_BYTES } from "./gate.mjs";
import { handlers } from "./handler.mjs";
import { GATE, gateOf } from "./ownership.mjs";
import { words, wrap } from "./wrap.mjs";
/** @import { Gate } from "./gate.mjs" */
/** @import { Native } from "./wrap.mjs" */

/** The source of a streamed response pauses while more than this waits. */
const STREAM_AHEAD_BYTES = 64 * 1024;

/** @param {Native} native */
export function wrapOutputs({ ActorContext, ConnHandle, HttpResponseBodyStream, WebSocket }) {
  wrap(ActorContext, "broadcast", (ctx, call, args) => void send(gateOf(ctx), call, args));
  wrap(ConnHandle, "send", (conn, call, args) => void send(conn[GATE], call, args));
  wrap(WebSocket, "send", (socket, call, args) => void send(socket[GATE], call, args));
  wrap(ConnHandle, "disconnect", (conn, call, args) => send(conn[GATE], call, args));
  wrap(WebSocket, "close", (socket, call, args) => send(socket[GATE], call, args));

  // These close sockets, so they must not overtake what is held. During a start they throw.
  wrap(ActorContext, "destroy", (ctx, call) => {
    call();
    gateOf(ctx).beginDestroy();
  });
  wrap(ActorContext, "destroy sleep", (ctx, call) => {
    const gate = gateOf(ctx);
    void (gate.phase === "running" ? send(gate, call, []) : call());
  });

  const abort = HttpResponseBodyStream?.prototype.error;
  /** @type {(stream: Native) => Native} */
  const writerOf = (stream) => (stream[WRITER] ??= new BodyWriter(stream[GATE], () => abort.call(stream, "not saved")));
  for (const name of words("write end error")) {
    wrap(HttpResponseBodyStream, name, (stream, call, args) => (stream[GATE] ? writerOf(stream)[name](call, args) : call()));
  }
}

/** The property of a native stream that has its `BodyWriter`. */
const WRITER = Symbol("writer");

/** Writes a streamed response. Its source continues while earlier chunks wait, so that chunks share commits. */
class BodyWriter {
  /** @type {Promise<unknown>} The last write. After one has failed, all later ones fail. */
  #last = Promise.resolve();
  /** The size of the chunks that are not written yet. */
  #waiting = 0;
  #hasFailed = false;
  /** @type {Promise<unknown> | undefined} */
  #aborted;

  /**
   * @param {Gate} gate
   * @param {() => Promise<unknown>} abort Ends the stream as broken, without any text of the actor.
   */
  constructor(gate, abort) {
    this.gate = gate;
    this.abort = () => (this.#aborted ??= abort().catch(() => {}));
  }

  /**
   * @param {() => unknown} call
   * @param {any[]} args The arguments of `call`.
   */
  async write(call, args) {
    const bytes = sizeOf(args);
    const isOpen = this.#isOpen(bytes);
    if (isOpen && this.#waiting === 0 && this.gate.ownTransactions.isEmpty) return call();
    // The source may reuse its buffer.
    args[0] = Buffer.from(args[0]);
    this.#waiting += bytes + OUTPUT_BYTES;
    const written = this.#enqueue(call, isOpen, bytes);
    written.then(
      () => (this.#waiting -= bytes + OUTPUT_BYTES),
      () => {
        this.#hasFailed = true;
        // The source may not write again for long.
        return this.abort();
      },
    );
    // The source may be the transaction that these chunks wait for.
    const isAhead = this.#waiting > STREAM_AHEAD_BYTES && !this.gate.transactions.current;
    return this.#hasFailed || isAhead ? written : undefined;
  }

  /** @param {() => unknown} call */
  end(call) {
    return this.#enqueue(call, this.#isOpen());
  }

  /** @param {() => unknown} call */
  error(call) {
    return this.#enqueue(call, false).catch(this.abort);
  }

  /** Nothing tells which handler has made a chunk, so it waits for the SQL writes of all. */
  #isOpen(bytes = 0) {
    return this.gate.database.sqlWrites.size === 0 && this.gate.isOpen(bytes);
  }

  /**
   * @param {() => unknown} call
   * @param {boolean} isOpen Whether all changes so far are committed.
   */
  #enqueue(call, isOpen, bytes = 0) {
    const [{ sqlWrites }, hold] = [this.gate.database, () => this.gate.hold(() => {}, bytes)];
    const commit = isOpen || (sqlWrites.size > 0 ? Promise.all(sqlWrites).then(hold) : hold());
    return (this.#last = Promise.all([this.#last, commit, this.gate.ownTransactions.beforeOutput()]).then(call));
  }
}

/**
 * Sends an output that its sender may not await. An error is thrown if the output leaves at once,
 * and logged if it was held, because a rejection that nobody handles would end the process.
 * @param {Gate | undefined} gate
 * @param {() => unknown} call
 * @param {unknown[]} args
 */
function send(gate, call, args) {
  if (!gate) return call();
  const own = gate.ownTransactions.beforeOutput(gate.database.caller());
  const leave = () => gate.ownTransactions.sendAfter(own, call);
  if (!gate.input.delaysEvents && gate.isOpen(sizeOf(args))) return leave();
  const handler = handlers.getStore();
  if (handler) handler.hasHeld = true;
  const sent = gate.hold(leave, sizeOf(args), "event").catch(gate.report);
  // A transaction that awaits the closing of a socket would wait for itself.
  return gate.transactions.current ? Promise.resolve() : sent;
}

/** @param {any[]} args */
export function sizeOf(args) {
  return args.reduce((sum, value) => sum + (value?.byteLength ?? value?.length ?? 0), 0);
}
