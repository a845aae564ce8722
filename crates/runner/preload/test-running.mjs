// The cases of test.mjs about the work that a move or a shutdown waits for.

import assert from "node:assert/strict";
import { setTimeout as delay } from "node:timers/promises";
import { connect, ignore, letProceed, open, reaches } from "./test-clients.mjs";
import { PORT, PRELOAD, connectRunner, kill } from "./test-harness.mjs";

const inspect = (id, path) => fetch(`http://127.0.0.1:${PORT}/gateway/${id}/inspector/${path}`);
/** The age of the oldest work, as a node asks for it. */
const ageOf = async (id) => (await inspect(id, "clinch-running")).text();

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
