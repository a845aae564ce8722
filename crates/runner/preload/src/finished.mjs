// Deletes a finished message, or its receipt, in the commit of the state that its work has changed. The row of a connection is stored so, too.
//
// Invariant: triggers get their orders only when each save that can still commit has those changes, and the next save ends them.
// The usual deletion happens all the same, and so does a save through RivetKit. They keep its memory right.

/** @import { Buffer } from "node:buffer" */
/** @import { Gate } from "./gate.mjs" */

/** A table with row ids would change the program's `last_insert_rowid()`. */
const SET_UP = `
  CREATE TEMP TABLE IF NOT EXISTS clinch_finished (receipts TEXT PRIMARY KEY, message INTEGER, state BLOB, added TEXT) WITHOUT ROWID;
  CREATE TEMP TRIGGER IF NOT EXISTS clinch_completed AFTER DELETE ON main._rivet_queue WHEN old.id IN (SELECT message FROM clinch_finished) BEGIN
    UPDATE _rivet_actor_state SET state = (SELECT state FROM clinch_finished WHERE message = old.id);
  END;
  CREATE TEMP TRIGGER IF NOT EXISTS clinch_saved AFTER UPDATE ON main._rivet_actor_state BEGIN
    INSERT INTO _rivet_meta (key, value) SELECT value ->> 0, CAST(value ->> 1 AS BLOB) FROM clinch_finished, json_each(added)
      WHERE value ->> 0 NOT IN (SELECT key FROM _rivet_meta);
    DELETE FROM _rivet_meta WHERE key IN (SELECT value FROM clinch_finished, json_each(receipts));
    DELETE FROM clinch_finished;
  END`;
const ORDER = "INSERT OR REPLACE INTO temp.clinch_finished VALUES (?1, ?2, ?3, ?4) RETURNING EXISTS (SELECT 1 FROM _rivet_queue WHERE id = CAST(?2 AS INTEGER))";

/**
 * @typedef {object} Finished
 * @property {string[]} [receipts]
 * @property {string[]} [row] The key and the value of a receipt that is added, unless it is there.
 * @property {{ id: bigint, complete: () => Promise<unknown> }} [message] A completable one. A second `complete` returns the result of the first.
 */

/** @type {WeakSet<Gate>} */
const withTriggers = new WeakSet();

/** @type {(gate: Gate) => boolean} A node that runs the SQL itself has no metrics, and each statement would be a request to it. */
export const sharesCommits = (gate) => withTriggers.has(gate) || Boolean(gate.database.native().metrics());

/**
 * Runs just before a save, outside of transactions. Returns whether the state is committed: the message was there at the order, and is gone.
 * @param {Gate} gate
 * @param {Finished[]} finished
 * @param {Buffer} state
 */
export async function shareCommit(gate, finished, state) {
  const sql = gate.database.native();
  if (!sharesCommits(gate)) return false;
  if (!withTriggers.has(gate)) await sql.exec(SET_UP);
  withTriggers.add(gate);
  const message = finished.find((one) => one.message)?.message;
  // A state that is committed already may not be written, and then a later save would carry out the order.
  const shared = gate.ctx?.state().equals(state) ? [] : finished;
  const receipts = { kind: "text", textValue: JSON.stringify(shared.flatMap((one) => one.receipts ?? [])) };
  const [id, blob] = message ? [{ kind: "text", textValue: `${message.id}` }, { kind: "blob", blobValue: state }] : [{ kind: "null" }, { kind: "null" }];
  const rows = { kind: "text", textValue: JSON.stringify(shared.flatMap(({ row }) => (row ? [row] : []))) };
  const [[isQueued]] = (await sql.execute(ORDER, [receipts, id, blob, rows])).rows;
  if (!message || gate.failure) return false;
  // Its error goes to the program, and the save tells whether the database is lost.
  return message.complete().then((wasFound) => Number(isQueued) === 1 && wasFound !== false, () => false);
}
