// The cases of test.mjs in which calls wait for a transaction.

import assert from "node:assert/strict";
import { connect, ignore, letProceed, open, reaches } from "./test-clients.mjs";
import { PORT, line } from "./test-harness.mjs";

const post = (id, action, signal) => fetch(`http://127.0.0.1:${PORT}/gateway/${id}/action/${action}`, { method: "POST", body: '{"args":[]}', signal });

/** An actor with an open transaction, and one that waits. That stores a row. `callers` counts all that stay. */
async function blocked(key, callers) {
  const { handle, id } = await open("ordering", key);
  const { conn } = await connect(handle);
  const calls = [handle.block(callers)];
  await reaches("work", key);
  calls.push(handle.order());
  await reaches("order", key);
  return { handle, id, conn, release: () => (letProceed(key), Promise.all(calls)) };
}

const leaving = (action, rows) => async (key) => {
  const { handle, id, conn, release } = await blocked(key, 3);
  const [staying, leave] = [handle[action](), new AbortController()];
  conn[action]().catch(ignore);
  post(id, action, leave.signal).catch(ignore);
  let orders = 0;
  await line((text) => text === `at order ${key}` && ++orders === 3);
  leave.abort();
  await conn.dispose();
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
    const { handle, id, conn, release } = await blocked(key, 2);
    // Deno begins all calls of a burst before the first asks for its transaction, so these must have begun.
    let orders = 1;
    for (let more = 1; more < 1024; more++) conn.order().catch(ignore);
    await line((text) => text === `at order ${key}` && ++orders === 1024);
    await assert.rejects(conn.order(), { code: "actor_overloaded" });
    assert.match(await (await post(id, "order")).text(), new RegExp(`actor ${id} has not started the call: .*1024 transactions wait`));
    await conn.dispose();
    await release();
    assert.equal(await handle.read(), 1);
  },
};
