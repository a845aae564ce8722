// Keeps actors that cannot commit from using up a database pool, which the whole process shares.
//
// Invariant: the limit fails only the query or request that waits, as a timeout of its driver would. It lets no output leave early.
// Not here: how each driver lends its connections (`drivers.mjs`).

import { atEnd } from "./wrap.mjs";
/** @import { Gate } from "./gate.mjs" */
/** @import { Handler } from "./handler.mjs" */

/** How long the storage of an actor may stand still while a connection waits for it. Ticks are counted, because the event loop may block. */
const STALL_MS = 5000;
const TICK_MS = 100;
const REFUSAL = `it keeps a connection of a database pool, and a commit of this runner has taken more than ${STALL_MS / 1000} s. Try again later`;

/** @type {WeakMap<object, Handler>} */
const borrowers = new WeakMap();
/** The waits that go on past the limit, since the last confirmed save. Meanwhile others get one tick, or each in the queue of a pool would add its 5 s. */
const overdue = new Set();

export function noteConfirmedSave() {
  if (overdue.size > 0) overdue.clear();
}

/**
 * @template {object | undefined} T
 * @param {Handler} handler
 * @param {T} connection
 */
export function noteBorrowed(handler, connection) {
  if (!connection) return connection;
  noteReturned(connection);
  borrowers.set(connection, handler);
  handler.borrowed++;
  return connection;
}

/** @param {object} connection */
export function noteReturned(connection) {
  const handler = borrowers.get(connection);
  if (handler) handler.borrowed--;
  borrowers.delete(connection);
}

/**
 * Limits the wait of a handler for a commit, if it has a connection of a pool.
 * @param {Handler} handler
 * @param {Gate} gate
 * @param {Promise<unknown> | undefined} wait
 * @returns {Promise<unknown> | undefined}
 */
export function limitBorrower(handler, gate, wait) {
  if (!wait || handler.borrowed === 0) return wait;
  const { database } = gate;
  let [steps, stalledMs] = [database.steps, 0];
  return new Promise((resolve, reject) => {
    const timer = setInterval(() => {
      const isStalled = handler.borrowed > 0 && steps === database.steps && !database.waitsForProgram;
      [steps, stalledMs] = [database.steps, isStalled ? stalledMs + TICK_MS : 0];
      if (stalledMs < (overdue.size > 0 ? TICK_MS : STALL_MS)) return;
      clearInterval(timer);
      overdue.add(wait);
      reject(new Error(`A query or request of actor ${gate.actorId} is not sent: ${REFUSAL}.`));
    }, TICK_MS);
    atEnd(wait.then(resolve, reject), () => (clearInterval(timer), overdue.delete(wait)));
  });
}
