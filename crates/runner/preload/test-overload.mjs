// The cases of test.mjs in which calls wait for a transaction.

import assert from "node:assert/strict";
import { setTimeout as delay } from "node:timers/promises";
import { connect, ignore, letProceed, open, reaches } from "./test-clients.mjs";
import { PORT } from "./test-harness.mjs";

const post = (id, action, signal) => fetch(`http://127.0.0.1:${PORT}/gateway/${id}/action/${action}`, { method: "POST", body: '{"args":[]}', signal });

/** An actor with an open transaction, and one that waits. That stores a row. */
async function blocked(key) {
  const { handle, id } = await open("ordering", key);
  const { conn } = await connect(handle);
  const calls = [handle.block()];
  await reaches("work", key);
  calls.push(handle.order());
  await delay(200);
  return { handle, id, conn, release: () => (letProceed(key), Promise.all(calls)) };
}

const leaving = (action, rows) => async (key) => {
  const { handle, id, conn, release } = await blocked(key);
  const staying = handle[action]();
  conn[action]().catch(ignore);
  await post(id, action, AbortSignal.timeout(1200)).catch(ignore);
  await conn.dispose();
  await delay(500);
  await Promise.all([release(), staying]);
  assert.equal(await handle.read(), rows);
};

export const overload = {
  "a call whose caller has gone does not begin its transaction": leaving("order", 2),
  "a call that has changed the state goes on without its caller": leaving("payAndOrder", 4),
  "a call that changes the state while it waits goes on without its caller": leaving("orderAndPay", 4),
  "a call that has made a schedule goes on without its caller": leaving("planAndOrder", 4),
  "a call that has awaited something goes on without its caller": leaving("waitAndOrder", 4),

  async "calls are refused while 1,024 transactions wait"(key) {
    const { handle, id, conn, release } = await blocked(key);
    const refusal = await Promise.race(Array.from({ length: 1100 }, () => conn.order().catch((error) => error)));
    assert.equal(refusal.code, "actor_overloaded");
    assert.match(await (await post(id, "order")).text(), new RegExp(`actor ${id} has not started the call: .*1024 transactions wait`));
    await conn.dispose();
    await delay(1200);
    await release();
    assert.equal(await handle.read(), 1);
  },
};
