// The actors of test-workflows.mjs. Each step counts itself before it waits, so one that a stop cuts off counts twice.

import { existsSync } from "node:fs";
import { setTimeout as delay } from "node:timers/promises";
import { actor, queue } from "rivetkit";
import { workflow } from "rivetkit/workflow";

/** A step or a rollback that ends when the test allows it. */
const gated = (name) => async (c) => {
  c.state.log.push(name);
  console.log(`at ${name} ${c.key[0]}`);
  while (!existsSync(`${c.key[0]}-${name}`)) await delay(10);
};
const noted = (name) => async (c) => void c.state.log.push(name);
const fail = (flow) => flow.step({ name: "fail", maxRetries: 0, run: () => Promise.reject(new Error("planned")) });

const logging = (run, options) => actor({
  state: { log: [] },
  options,
  queues: { jobs: queue() },
  run: workflow(run),
  actions: {
    read: (c) => c.state.log.join(" "),
    sleep: (c) => c.sleep(),
    async awaitStep(c, name) {
      while (!c.state.log.includes(name)) await delay(10);
    },
  },
});
const afterJob = (run, options) => logging((flow) => flow.queue.next("job").then(() => run(flow)), options);

const HASTY = { sleepGracePeriod: 300 };

export const workflowActors = {
  racing: afterJob(async (flow) => {
    await flow.rollbackCheckpoint("checkpoint");
    const busy = (branch) => branch.loop("laps", (lap) => lap.step("lap", async (c) => {
      if (c.abortSignal.aborted) c.state.log.push("late");
      await delay(50);
    }));
    const { winner } = await flow.race("race", [{ name: "busy", run: busy }, { name: "slow", run: (branch) => branch.step("first", gated("first")) }]);
    await flow.step({ name: "after", run: noted(winner), rollback: noted("undone") });
    await fail(flow);
  }),
  limited: afterJob(async (flow) => {
    const work = async (branch) => {
      await branch.step("first", gated("first"));
      await branch.step("second", async (c) => void c.state.log.push(c.abortSignal.aborted ? "late" : "second"));
    };
    await flow.race("race", [{ name: "work", run: work }, { name: "limit", run: (branch) => branch.sleep("hour", 3_600_000) }]);
  }),
  // The sleep ends with a replay of the history.
  branching: afterJob(async (flow) => {
    const branch = (name, ms) => ({
      async run(inner) {
        for (const lap of [1, 2, 3]) await inner.step(name + lap, (c) => noted(name)(c).then(() => delay(ms)));
        await inner.sleep("pause", 300);
      },
    });
    await flow.join("all", { a: branch("a", 0), b: branch("b", 0), c: branch("c", 200) });
    await flow.step("end", noted("end"));
  }),
  stepping: afterJob(async (flow) => {
    for (const name of ["first", "second", "third"]) await flow.step(name, gated(name));
  }, HASTY),
  delegating: afterJob(async (flow) => {
    await flow.step("first", gated("first"));
    await flow.step("second", (c) => gated("second")(c).then(() => c.client().replying.getOrCreate(c.key).send("jobs", null, { wait: true })).then(() => {}));
    await flow.step("third", noted("third"));
  }, HASTY),
  replying: logging((flow) => flow.loop("jobs", async (lap) => {
    const message = await lap.queue.next("job", { completable: true });
    await lap.step("work", gated("work"));
    await lap.step("reply", noted("reply"));
    await message.complete();
  })),
  undoing: afterJob(async (flow) => {
    await flow.rollbackCheckpoint("checkpoint");
    for (const name of ["second", "first"]) await flow.step({ name, run: async () => {}, rollback: gated(name) });
    await fail(flow);
  }),
};
