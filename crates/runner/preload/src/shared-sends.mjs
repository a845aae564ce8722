// Lets the messages that come to a queue during one commit share the next. RivetKit would commit each alone.
//
// It still sends each. But triggers divert all except the last to a temporary table, which needs no commit, and the last one brings them along.
// Invariant: no send of a batch ends before that commit. Only messages that RivetKit has no reason to refuse join one.

import { GATE } from "./ownership.mjs";
import { atEnd, wrap } from "./wrap.mjs";
/** @import { Gate } from "./gate.mjs" */
/** @import { Native } from "./wrap.mjs" */

/** What a batch may have. */
const BATCH_BYTES_MAX = 256 * 1024;
/** The room in the queue that a batch leaves, because RivetKit tells its count a moment late. */
const SPARE_PLACES = 8;
/** What the encoding of a message adds at most to its name and body. */
const OVERHEAD_BYTES = 64;

const COLUMNS = "SELECT name FROM pragma_table_info('_rivet_queue', 'main')";
/** The preload's own inserts put back older messages. */
const IS_NEW = "new.id >= ifnull((SELECT queue_next_id FROM _rivet_runtime), 1)";
/** @type {(columns: string[]) => string} */
const setUp = (columns) => `
  CREATE TEMP TABLE IF NOT EXISTS clinch_diverted (${columns});
  CREATE TEMP TABLE IF NOT EXISTS clinch_batch (places INTEGER);
  CREATE TEMP TRIGGER IF NOT EXISTS clinch_divert BEFORE INSERT ON main._rivet_queue WHEN (SELECT places FROM clinch_batch) > 0 AND ${IS_NEW} BEGIN
    INSERT INTO clinch_diverted VALUES (${columns.map((name) => `new.${name}`)});
    UPDATE clinch_batch SET places = places - 1;
    SELECT RAISE(IGNORE);
  END;
  CREATE TEMP TRIGGER IF NOT EXISTS clinch_keep_id BEFORE UPDATE OF queue_next_id ON main._rivet_runtime WHEN EXISTS (SELECT 1 FROM clinch_diverted) BEGIN
    SELECT RAISE(IGNORE);
  END;
  CREATE TEMP TRIGGER IF NOT EXISTS clinch_bring AFTER INSERT ON main._rivet_queue WHEN (SELECT places FROM clinch_batch) = 0 AND ${IS_NEW} BEGIN
    DELETE FROM clinch_batch;
    INSERT INTO _rivet_queue (${columns}) SELECT * FROM clinch_diverted;
    DELETE FROM clinch_diverted;
  END`;
const BEGIN_BATCH = "INSERT INTO temp.clinch_batch VALUES (?)";
const OPEN_BATCH = "SELECT 1 FROM temp.clinch_batch";

/** @typedef {{ bytes: number, send: () => Promise<Native>, resolve: (message: Native) => void, reject: (error: unknown) => void }} Send */

/** The sends of one generation of one actor. */
export class SharedSends {
  /** RivetKit's limit on the bytes of a message, if it has told one. */
  messageBytesMax = 0;
  /** @type {Send[]} */
  #waiting = [];
  /** @type {Promise<unknown> | undefined} The end of the newest send. */
  #last;
  /** The sends that wait for their message's completion. Each may take a place at any time. */
  #awaited = 0;
  #hasTriggers = false;

  /** @param {Gate} gate */
  constructor(gate) {
    this.gate = gate;
  }

  /**
   * @param {Native} queue
   * @param {Send["send"]} send
   * @param {number} bytes
   */
  send(queue, send, bytes) {
    if (this.gate.transactions.current?.isManual) return send();
    const isIdle = !this.#last;
    const sent = (this.#last = new Promise((resolve, reject) => this.#waiting.push({ bytes, send, resolve, reject })));
    if (isIdle) void this.#drain(queue);
    return sent;
  }

  /** @param {() => Promise<unknown>} send One that waits for its message's completion. It stays behind earlier sends. */
  sendAndWait(send) {
    this.#awaited++;
    return atEnd(this.#last?.then(send, send) ?? send(), () => this.#awaited--);
  }

  /** @param {Native} queue */
  async #drain(queue) {
    // Only a stored message shows that the database takes writes, and that RivetKit has counted its queue.
    let hasStored = false;
    while (this.#waiting.length > 0) {
      const batch = this.#waiting.splice(0, hasStored ? this.#nextSize(queue) : 1);
      try {
        if (batch.length > 1) await this.#begin(batch.length);
        const messages = [];
        for (const { send } of batch) messages.push(await send());
        if (batch.length > 1 && (await this.gate.database.native().execute(OPEN_BATCH)).rows.length > 0) throw new Error("their batch has not ended");
        for (const [at, { resolve }] of batch.entries()) resolve(messages[at]);
        hasStored = true;
      } catch (error) {
        hasStored = false;
        // RivetKit may count messages that are not stored.
        if (batch.length > 1) this.gate.fail(`its queue could not store messages (${error})`);
        for (const { reject } of [...batch, ...(batch.length > 1 ? this.#waiting.splice(0) : [])]) reject(error);
      }
    }
    this.#last = undefined;
  }

  /** @param {Native} queue */
  #nextSize(queue) {
    const { ctx, phase, database } = this.gate;
    // A node that runs the SQL itself has no metrics.
    if (this.#waiting.length === 1 || phase !== "running" || !database.native().metrics()) return 1;
    const room = queue.maxSize() - ctx.inspectorSnapshot().queueSize - this.#awaited - SPARE_PLACES;
    let total = 0;
    const end = this.#waiting.findIndex(({ bytes }, at) => !(at < room && bytes + OVERHEAD_BYTES <= this.messageBytesMax && (total += bytes) <= BATCH_BYTES_MAX));
    return end < 0 ? this.#waiting.length : Math.max(1, end);
  }

  /** @param {number} size */
  async #begin(size) {
    const sql = this.gate.database.native();
    if (!this.#hasTriggers) await sql.exec(setUp((await sql.execute(COLUMNS)).rows.flat()));
    this.#hasTriggers = true;
    await sql.execute(BEGIN_BATCH, [{ kind: "int", intValue: size - 1 }]);
  }
}

/** @param {Native} native Must run inside the order of `Database`, which keeps a `BEGIN` out of a batch. */
export function wrapSharedSends({ Queue }) {
  wrap(Queue, "send", (queue, call, [name, body]) => queue[GATE].sends.send(queue, call, 3 * name.length + body.length));
  wrap(Queue, "enqueueAndWait", (queue, call) => queue[GATE].sends.sendAndWait(call));
}
