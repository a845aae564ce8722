// The cases of test.mjs about workflows that replay their history, or whose actors stop.

import assert from "node:assert/strict";
import { once } from "node:events";
import { setTimeout as delay } from "node:timers/promises";
import { EARLY_MS, ignore, letProceed, open, reaches } from "./test-clients.mjs";
import { PORT, PRELOAD, VERSION, connectRunner, kill, line, relay } from "./test-harness.mjs";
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

const beginStop = ({ handle, key }) => Promise.all([reaches("stop", key), handle.sleep()]);

async function restartAndExpect(flow, log) {
  await beginStop(flow);
  await logStaysAt(flow, log);
}

/** Lets the running step end after the stop has begun. */
const stopsDuring = (type, step, log) => async (key) => {
  const flow = await openAt(type, key, step);
  await beginStop(flow);
  flow.allow(step, "second");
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

  async "a workflow that a stop interrupts goes on without a call"(key) {
    const flow = await openAt("limited", key);
    await beginStop(flow);
    await Promise.all([reaches("second", key), flow.allow("first", "second")]);
  },

  async "a message that comes during a sleep wakes its workflow"(key) {
    const { handle } = await open("dozing", key);
    letProceed(`${key}-first`);
    await Promise.all([reaches("first", key), handle.sendInStop()]);
  },

  async "a message of onSleep does not wake its workflow"(key) {
    // On a slow machine the sleep can interrupt the workflow before it waits, which is a reason to wake it.
    for (const pauseMs of [0, 2000, 8000]) {
      const flow = await open("reminding", `${key}-${pauseMs}`);
      letProceed(`${flow.key}-first`);
      await delay(pauseMs);
      const [woken] = await Promise.all([Promise.race([reaches("first", flow.key), delay(2000)]), flow.handle.sleep()]);
      if (!woken) return;
    }
    assert.fail("each actor was woken");
  },

  async "the loser of a race takes no message"(key) {
    const flow = await open("choosing", key);
    for (const name of ["others", "jobs", "jobs"]) await flow.handle.send(name, null);
    letProceed(`${key}-first`);
    await logStaysAt(flow, "first jobs jobs others");
  },

  async "two branches do not get the same message"(key) {
    const flow = await open("sharing", key);
    await flow.handle.send("jobs", null);
    letProceed(`${key}-first`);
    await logStaysAt(flow, "first work");
  },

  async "a branch receives while another has an open message"(key) {
    const flow = await open("cancelling", key);
    await flow.handle.send("jobs", null);
    await logStaysAt(flow, "work");
    await flow.handle.send("others", null);
    await logStaysAt(flow, "work cancelled");
  },

  async "a loop may change its state in place"(key) {
    const flow = await open("changing", key);
    await flow.handle.send("jobs", null);
    await logStaysAt(flow, "1 2 3");
  },

  async "a replay gives the same failures, and repeats no step that has timed out"(key) {
    const flow = await open("tolerating", key);
    await flow.handle.send("jobs", null);
    await logStaysAt(flow, "pay pay pay timeout timeout declined");
  },

  async "a rollback that throws is repeated, and its run stays failed"(key) {
    const flow = await open("reserving", key);
    await flow.handle.send("jobs", null);
    // That version has no alarm for `run`.
    if (VERSION === "2.3.11") await logStaysAt(flow, "pay refused").then(() => flow.handle.sleep());
    await logStaysAt(flow, "pay refused released");
    await restartAndExpect(flow, "pay refused released");
  },

  async "a rollback reaches the steps of branches and of the failed round, also behind a handled failure"(key) {
    const flow = await open("nesting", key);
    let effects = 0;
    void line((text) => text === `at plain ${key}` && ++effects < 0);
    for (const isRefused of [false, true]) await flow.handle.send("jobs", isRefused);
    await logStaysAt(flow, "own sibling winner tolerated");
    await restartAndExpect(flow, "own sibling winner tolerated");
    assert.equal(effects, 2);
  },

  async "mended code runs no step after a rollback"(key) {
    const flow = await open("mended", key);
    await flow.handle.send("jobs", null);
    await logStaysAt(flow, "released");
    letProceed(`${key}-mend`);
    await restartAndExpect(flow, "released");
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

  async "a raw request cannot ask as a node"(key) {
    const { id } = await openAt("stepping", key);
    const response = await fetch(`http://127.0.0.1:${PORT}/gateway/${id}/request/inspector/clinch-running`, { headers: { "x-clinch-runner": "another" } });
    assert.notEqual(response.status, 200);
    for (const step of ["first", "second", "third"]) letProceed(`${key}-${step}`);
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

const goesOnAfterKill = (type, log) => async (key) => {
  const { handle, allow } = await openAt(type, key);
  await delay(EARLY_MS);
  await handle.read();
  return async () => {
    allow("first");
    while (!(await handle.read()).endsWith("end")) await delay(100);
    assert.match(await handle.read(), log);
  };
};

/** Each prepares actors for the kill of their runner, and returns the check. */
export const workflowKills = {
  "a step that has failed for good does not run again": goesOnAfterKill("declining", /^pay (first )+end$/),
  "a step without retries runs again in a join": goesOnAfterKill("daring", /^(first )+end$/),
  async "a workflow gets a message once, whichever commit was the last"(key) {
    const flows = await Promise.all([1, 2, 3, 4].map(async (commits) => {
      const flow = await open("lapping", `${key}-${commits}`);
      relay.hold(flow.id);
      flow.handle.send("jobs", "job").then(() => (flow.isAccepted = true), ignore);
      for (let left = commits; left >= 0; left--) {
        await Promise.race([once(relay, `commit ${flow.id}`), delay(5 * EARLY_MS)]);
        if (left > 0) (relay.release(flow.id), relay.hold(flow.id));
      }
      return flow;
    }));
    return () => Promise.all(flows.map(async ({ handle, id, isAccepted }) => {
      relay.release(id);
      await handle.send("jobs", "end");
      while (!(await handle.read()).endsWith("end")) await delay(100);
      assert.match(await handle.read(), isAccepted ? /^job end$/ : /^(job )?end$/);
    }));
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

/** RivetKit alone runs only one of these rollbacks, and an operator may have undone the other step by hand. */
export async function earlierFailureGetsNoRollbacks() {
  let runner = await connectRunner("");
  try {
    const flow = await open("halting", "earlier");
    await flow.handle.send("jobs", null);
    await logStaysAt(flow, "outer");
    runner.kill("SIGTERM");
    await runner.ended;
    runner = await connectRunner(PRELOAD);
    await Promise.all([reaches("replay", flow.key), flow.handle.read()]);
    await logStaysAt(flow, "outer");
  } finally {
    await kill(runner);
  }
}

/** The second steps begin while the shutdown waits for the first of `early`. That of `late` awaits something that the shutdown has stopped. */
export async function shutdownFinishesLaterSteps() {
  const runners = [await connectRunner(PRELOAD)];
  try {
    const [early, later, late] = await Promise.all([["stepping", "early"], ["stepping", "later"], ["hurrying", "late"]].map(([type, key]) => openAt(type, key)));
    runners[0].kill("SIGTERM");
    await delay(2500);
    await Promise.all([later, late].map((flow) => (flow.allow("first"), reaches("second", flow.key))));
    const repeated = reaches("second", "late");
    early.allow("first", "second", "third");
    await delay(1500);
    // There is no other runner yet.
    await logStaysAt(early, "first");
    runners.push(await connectRunner(PRELOAD));
    await Promise.all([repeated, logStaysAt(early, "first second third")]);
    late.allow("second");
    later.allow("second", "third");
    await Promise.all([runners[0].ended, logStaysAt(later, "first second third"), logStaysAt(late, "first second second third")]);
  } finally {
    await Promise.all(runners.map(kill));
  }
}
