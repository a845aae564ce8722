// Mends a defect of RivetKit's workflows. When a replay skips a finished loop, join or race inside another operation, RivetKit takes the
// records inside it for steps that the code has lost, and the run cannot go on.
//
// Invariant: only records inside a finished operation are deleted. No replay and no rollback reads them.

import { Buffer } from "node:buffer";
/** @import { Gate } from "./gate.mjs" */

/** What the keys of operations and of their attempts begin with, in hex. The key of an operation begins with those of the ones around it. */
const [OPERATIONS, ATTEMPTS] = ["06011502", "0601150402"];
const LOAD = `SELECT hex(key), hex(value) FROM _rivet_wf_kv WHERE key > x'${OPERATIONS}' AND key < x'06011505' ORDER BY key`;
const DELETE = "DELETE FROM _rivet_wf_kv WHERE key IN (SELECT unhex(value) FROM json_each(?))";
const [LOOP, JOIN, RACE] = [1, 5, 6];
const COMPLETED = 2;

/**
 * Reads the BARE of an operation.
 * @param {Buffer} bytes
 * @param {Map<string, string>} rows
 */
function readOperation(bytes, rows) {
  // Behind the version.
  let at = 2;
  const byte = () => bytes.readUInt8(at++);
  /** @type {() => number} */
  const count = (low = byte()) => (low < 128 ? low : low - 128 + 128 * count());
  const data = (length = count()) => bytes.subarray(at, (at += length));
  const attemptsKey = `${ATTEMPTS}${data().toString("hex").toUpperCase()}00`;
  // Its place: a name, or a loop and a round.
  for (let left = count(); left > 0; left--) data(byte() ? 8 : 4);
  const kind = byte();
  let isFinished = false;
  if (kind === LOOP) isFinished = Buffer.from(rows.get(attemptsKey) ?? "", "hex")[2] === COMPLETED;
  // It has a winner.
  if (kind === RACE) isFinished = byte() === 1;
  if (kind === JOIN) {
    // Each branch has a name and a status, and perhaps a result and an error.
    const statuses = Array.from({ length: count() }, () => [data(), byte(), byte() && data(), byte() && data()][1]);
    isFinished = statuses.every((status) => status === COMPLETED);
  }
  return { attemptsKey, isFinished };
}

/** @param {Gate} gate Returns whether there were such records. */
export async function dropFinishedInsides(gate) {
  const { database } = gate;
  /** @type {Map<string, string>} */
  const rows = new Map((await database.runOwn(() => database.native().execute(LOAD))).rows);
  const needless = [];
  let finished = "";
  for (const [key, value] of rows) {
    if (!key.startsWith(OPERATIONS)) continue;
    const { attemptsKey, isFinished } = readOperation(Buffer.from(value, "hex"), rows);
    if (finished && key.startsWith(finished)) needless.push(key, attemptsKey);
    else if (isFinished) finished = key;
  }
  if (needless.length > 0) await gate.execute(DELETE, [JSON.stringify(needless)]);
  return needless.length > 0;
}
