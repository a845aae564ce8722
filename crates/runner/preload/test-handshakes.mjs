// The cases of test.mjs about the hooks of a connection. RivetKit's client gives up for good after most errors of its handshake.

import assert from "node:assert/strict";
import { once } from "node:events";
import { setTimeout as delay } from "node:timers/promises";
import { EARLY_MS, ignore, letProceed, next, open } from "./test-clients.mjs";
import { PORT, PRELOAD, client, connectRunner, kill, line, relay } from "./test-harness.mjs";

/** Longer than the limits of the hooks of `lobby`. */
const STALL_MS = 1200;

const opened = (conn) => new Promise((resolve, reject) => (conn.onOpen(resolve), conn.onError(reject)));

export const handshakes = {
  async "a slow commit is no timeout of a hook"(key) {
    const { handle, id } = await open("lobby", key);
    relay.hold(id);
    const conn = client.lobby.getForId(id, { params: {} }).connect();
    const stall = once(relay, `commit ${id}`).then(() => delay(STALL_MS)).then(() => relay.release(id));
    try {
      await Promise.all([stall, opened(conn)]);
      assert.equal(await handle.read(), 1);
    } finally {
      await conn.dispose();
    }
  },
  async "onDisconnect runs once if the client leaves during a stop"(key) {
    const { handle, id } = await open("lobby", key);
    const conn = client.lobby.getForId(id, { params: {} }).connect();
    await opened(conn);
    await open("lobby", key);
    relay.hold(id);
    const stop = { method: "POST", headers: { "content-type": "application/json" }, body: "{}" };
    await Promise.all([once(relay, `commit ${id}`), fetch(`http://127.0.0.1:${PORT}/actors/${id}/sleep?namespace=default`, stop)]);
    await conn.dispose();
    await delay(EARLY_MS);
    relay.release(id);
    assert.equal(await handle.read(), 0);
  },
  async "onDisconnect runs for an HTTP call whose caller has left"(key) {
    const { handle, id } = await open("lobby", key);
    const [caller, headers] = [new AbortController(), { "x-rivet-encoding": "json", "x-rivet-conn-params": "{}" }];
    fetch(`http://127.0.0.1:${PORT}/gateway/${id}/action/linger`, { method: "POST", headers, body: '{"args":[]}', signal: caller.signal }).catch(ignore);
    while ((await handle.read()) === 0) await delay(20);
    caller.abort();
    letProceed(await delay(EARLY_MS, key));
    while ((await handle.read()) === 1) await delay(100);
  },
  async "a slow hook has its timeout"(key) {
    const handle = client.lobby.getOrCreate([key], { params: { loginMs: 60_000 } });
    const timeout = { group: "actor", code: "callback_timed_out" };
    const conn = handle.connect();
    await assert.rejects(opened(conn), timeout).finally(() => conn.dispose());
    await assert.rejects(handle.read(), timeout);
  },
};

/** It cuts the socket of its runner, so no other test may run beside it. */
export async function handshakesEndWithTheirGeneration() {
  const runner = await connectRunner(PRELOAD);
  try {
    const { handle, id } = await open("lobby", "waiting handshakes");
    const offers = ["rivet", "rivet_encoding.json", `rivet_conn_params.${encodeURIComponent('{"loginMs":300}')}`];
    const sockets = Array.from({ length: 40 }, () => new relay.WebSocket(`ws://127.0.0.1:${PORT}/gateway/${id}/connect`, offers).on("error", ignore));
    await Promise.race(sockets.map((socket) => next(socket, "message")));
    // The node would send one that it has not passed on yet to the next generation.
    await delay(EARLY_MS);
    for (const socket of relay.sockets.clients) socket.terminate();
    await once(relay, "runner admitted");
    await handle.read();
    await delay(STALL_MS);
    assert.equal(await handle.read(), 0);
  } finally {
    await kill(runner);
  }
}

/** It cuts the socket of its runner, too. */
export async function lateStopLeavesActorUsable() {
  const runner = await connectRunner(PRELOAD);
  try {
    const { handle, id } = await open("doorman", "late stop");
    const [hasKnocked, hasSlept] = ["knocks", "sleeps"].map((word) => line((text) => text === `doorman ${word}`));
    new relay.WebSocket(`ws://127.0.0.1:${PORT}/gateway/${id}/connect`, ["rivet", "rivet_encoding.json", "rivet_conn_params.true"]).on("error", ignore);
    await hasKnocked;
    for (const socket of relay.sockets.clients) socket.terminate();
    await once(relay, "runner admitted");
    const second = await handle.read();
    letProceed("late stop");
    await hasSlept;
    await delay(EARLY_MS);
    assert.equal(await handle.read(), second + 1);
  } finally {
    await kill(runner);
  }
}
