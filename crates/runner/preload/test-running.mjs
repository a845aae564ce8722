// The cases of test.mjs about the work that a move or a shutdown waits for.

import assert from "node:assert/strict";
import { setTimeout as delay } from "node:timers/promises";
import { EARLY_MS, connect, ignore, letProceed, open, reaches, staysAt } from "./test-clients.mjs";
import { PORT, PRELOAD, client, connectRunner, kill } from "./test-harness.mjs";

const inspect = (id, path) => fetch(`http://127.0.0.1:${PORT}/gateway/${id}/inspector/${path}`);
/** Asks as a node does before a move. */
async function announceMove(handle) {
  await fetch(`http://127.0.0.1:${PORT}/gateway/${await handle.resolve()}/inspector/clinch-running`, { headers: { "x-clinch-cause": `${Date.now()}` } });
}
const reschedule = async (handle) => fetch(`http://127.0.0.1:${PORT}/actors/${await handle.resolve()}/reschedule?namespace=default`, { method: "POST", body: "{}" });
/** The age of the oldest work, as a node asks for it. */
export const ageOf = async (id) => (await inspect(id, "clinch-running")).text();

const counts = (cause, type = "working", end = letProceed) => async (key) => {
  const { handle, id } = await open(type, key);
  assert.equal(await ageOf(id), "");
  void cause(handle, key).catch(ignore);
  await reaches("work", key);
  await delay(200);
  assert.ok(Number(await ageOf(id)) >= 200);
  end(key);
  while (await ageOf(id)) await delay(50);
  letProceed(key);
};

export const runningWork = {
  "a move waits for an action over a connection": counts(async (handle) => (await connect(handle)).conn.work()),
  "a move waits for a firing": counts((handle) => handle.plan()),
  "a move waits for a step": counts((handle, key) => handle.send("jobs", key)),
  "a move waits for an action only until its timeout": counts((handle) => handle.work(), "hurried", ignore),

  async "an actor that is about to move begins no late call of others over a connection"(key) {
    const [handle, payee] = [client.trading.getOrCreate([key]), `${key}-payee`];
    const { conn } = await connect(handle);
    letProceed(key);
    await conn.pay(payee, key);
    await announceMove(handle);
    const refused = assert.rejects(conn.pay(payee, key), { code: "restarting" });
    assert.equal(await handle.add(), 1);
    await delay(EARLY_MS);
    await reschedule(handle);
    await refused.finally(() => conn.dispose());
    assert.equal(await client.trading.getOrCreate([payee]).add(), 2);
  },

  async "an actor that no actor calls serves its connections until it moves"(key) {
    const handle = client.shopping.getOrCreate([key]);
    const { conn } = await connect(handle);
    await conn.forward();
    await announceMove(handle);
    assert.equal(await conn.forward().finally(() => conn.dispose()), 2);
  },

  async "a queue loop that calls actors finishes its message before a move, and takes no other"(key) {
    const { handle, id } = await open("trading", key);
    const payee = client.trading.getOrCreate([`${key}-payee`]);
    await Promise.all([reaches("work", key), handle.send("orders", key), handle.send("orders", key)]);
    await announceMove(handle);
    assert.notEqual(await ageOf(id), "");
    letProceed(key);
    while (await ageOf(id)) await delay(50);
    await staysAt(payee, 1);
    await reschedule(handle);
    await staysAt(payee, 2);
  },

  async "work that a stop cuts off counts as a failure"(key) {
    const { handle, id } = await open("graceless", key);
    await Promise.all([reaches("work", key), handle.plan()]);
    await handle.sleep();
    while (!(await (await inspect(id, "calls")).text()).includes("actor.interrupted")) await delay(200);
    letProceed(key);
  },
};

export async function shutdownAnswersConnections() {
  const [runner, key] = [await connectRunner(PRELOAD), "shutting-down"];
  const { conn } = await connect((await open("working", key)).handle);
  try {
    const answer = conn.work();
    await reaches("work", key);
    runner.kill("SIGTERM");
    const [count] = await Promise.all([answer, delay(500).then(() => letProceed(key))]);
    assert.equal(count, 1);
    await runner.ended;
  } finally {
    await Promise.all([conn.dispose(), kill(runner)]);
  }
}

/** The payments begin too late to count as running at the signal. */
export async function shutdownFinishesMutualCalls() {
  const runners = [await connectRunner(PRELOAD)];
  const pay = (from, to, place) => client.trading.getOrCreate([from]).pay(to, place);
  const { conn } = await connect(client.shopping.getOrCreate(["shop"]));
  try {
    await conn.forward();
    letProceed("at-once");
    await pay("a", "b", "at-once");
    const first = client.working.getOrCreate(["first"]).work();
    await reaches("work", "first");
    runners[0].kill("SIGTERM");
    await delay(2000);
    const mutual = Promise.all([pay("a", "b", "mutual-a"), pay("b", "a", "mutual-b")]);
    await Promise.all([reaches("work", "mutual-a"), reaches("work", "mutual-b")]);
    letProceed("first");
    await first.then(() => delay(EARLY_MS));
    const late = pay("a", "c", "at-once");
    late.catch(ignore);
    const refused = assert.rejects(conn.forward(), { code: "restarting" });
    refused.catch(ignore);
    await client.shopping.getOrCreate(["shop"]).plan();
    await delay(EARLY_MS);
    assert.equal(await client.trading.getOrCreate(["shop"]).read(), 1);
    ["mutual-a", "mutual-b"].forEach(letProceed);
    assert.deepEqual(await mutual, [2, 1]);
    await refused.finally(() => conn.dispose());
    await runners[0].ended;
    runners.push(await connectRunner(PRELOAD));
    assert.equal(await late, 1);
    await staysAt(client.trading.getOrCreate(["shop"]), 2);
  } finally {
    await Promise.all([conn.dispose(), ...runners.map(kill)]);
  }
}

/** Only RivetKit 2 lets its actors stay. */
export async function shutdownEndsItsHold() {
  const [runner, key] = [await connectRunner(PRELOAD), "staying"];
  const stayFor = (seconds) => fetch(`http://127.0.0.1:${PORT}/pools/default`, { method: "PUT", body: JSON.stringify({ actor_eviction_delay: seconds }) });
  const { conn } = await connect(client.trading.getOrCreate([key]));
  try {
    await Promise.all([conn.forward(), stayFor(60)]);
    runner.kill("SIGTERM");
    await delay(EARLY_MS);
    await Promise.all([conn.plan(), conn.forward()]);
    await staysAt(client.trading.getOrCreate([key]), 3);
  } finally {
    await Promise.all([conn.dispose(), stayFor(0), kill(runner)]);
  }
}
