// The cases of test.mjs about workflows that replay their history, or whose actors stop.

import assert from "node:assert/strict";
import { setTimeout as delay } from "node:timers/promises";
import { EARLY_MS, ignore, letProceed, open, reaches } from "./test-clients.mjs";
import { PRELOAD, connectRunner, kill } from "./test-harness.mjs";
import { ageOf } from "./test-running.mjs";

/** Starts a workflow, and waits until it is at this step. */
async function openAt(type, key, step = "first") {
  const flow = await open(type, key);
  await Promise.all([reaches(step, key), flow.handle.send("jobs", null)]);
  return { ...flow, allow: (...steps) => steps.forEach((name) => letProceed(`${key}-${name}`)) };
}

/** Waits for the last word of a log, and checks that the log stays. */
async function logStaysAt({ handle }, log) {
  while (!(await handle.read().catch(ignore))?.endsWith(log.split(" ").at(-1))) await delay(100);
  await delay(EARLY_MS);
  assert.equal(await handle.read(), log);
}

/** Lets the running step end after the stop has begun. */
const stopsDuring = (type, step, log) => async (key) => {
  const flow = await openAt(type, key, step);
  await flow.handle.sleep();
  await delay(1500);
  flow.allow(step);
  await logStaysAt(flow, log);
};

/** Asks as a node does before a move, until the body has ended. */
async function whileMoving({ id }, body) {
  await ageOf(id);
  const asking = setInterval(() => ageOf(id).catch(ignore), 100);
  await body().finally(() => clearInterval(asking));
}

export const workflowStops = {
  "a race begins no step during a stop": stopsDuring("limited", "first", "first second"),
  "a branch that ends during a stop wins its race": stopsDuring("racing", "first", "first slow undone"),
  "a later generation completes a message": stopsDuring("replying", "work", "work reply"),

  async "the steps of parallel branches run once, although their saves overlap"(key) {
    const { handle } = await open("branching", key);
    await handle.send("jobs", null);
    while (!(await handle.read()).endsWith("end")) await delay(100);
    assert.equal((await handle.read()).split(" ").sort().join(""), "aaabbbcccend");
  },

  async "a move waits for a step, and the next begins only for a call that awaits it"(key) {
    const flow = await openAt("stepping", key);
    await whileMoving(flow, async () => {
      flow.allow("first");
      while (await ageOf(flow.id)) await delay(50);
      await logStaysAt(flow, "first");
      await flow.handle.awaitStep("second");
      assert.ok(Number(await ageOf(flow.id)) >= 10_000);
    });
    flow.allow("second", "third");
    await logStaysAt(flow, "first second third");
  },

  async "a move waits for a rollback, and the next does not begin"(key) {
    const flow = await openAt("undoing", key);
    await whileMoving(flow, async () => {
      assert.notEqual(await ageOf(flow.id), "");
      flow.allow("first", "second");
      await logStaysAt(flow, "first");
    });
    await logStaysAt(flow, "first second");
  },
};

/** Its actor is stopped twice on the way. */
export async function randomWorkflowRunsOnce(seed) {
  const { handle } = await open("randomFlow", `${seed}`);
  await handle.send("jobs", null);
  let log = "";
  for (let looks = 0; !log.endsWith("end"); looks++) {
    await delay(300);
    if (looks < 2) await handle.sleep().catch(ignore);
    log = (await handle.read().catch(ignore)) ?? "";
  }
  assert.deepEqual(log.split(" "), [...new Set(log.split(" "))]);
}

/** The shutdown first waits for the step of `early`. Meanwhile the others begin their second steps. */
export async function shutdownFinishesLaterSteps() {
  const runners = [await connectRunner(PRELOAD)];
  try {
    const flows = await Promise.all([["stepping", "early"], ["stepping", "later"], ["delegating", "parent"]].map(([type, key]) => openAt(type, key)));
    const [[early, later, parent], child] = [flows, await open("replying", "parent")];
    runners[0].kill("SIGTERM");
    await delay(1500);
    await Promise.all([later, parent].map((flow) => (flow.allow("first"), reaches("second", flow.key))));
    early.allow("first");
    await logStaysAt(early, "first");
    parent.allow("second", "work");
    await logStaysAt(child, "work reply");
    await logStaysAt(parent, "first second");
    later.allow("second");
    await runners[0].ended;
    for (const flow of flows) flow.allow("second", "third");
    runners.push(await connectRunner(PRELOAD));
    await Promise.all([...flows.map((flow) => logStaysAt(flow, "first second third")), logStaysAt(child, "work reply")]);
  } finally {
    await Promise.all(runners.map(kill));
  }
}
