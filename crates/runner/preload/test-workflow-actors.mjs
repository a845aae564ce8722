// The actors of test-workflows.mjs. Each step counts itself before it waits, so one that a stop cuts off counts twice.

import { once } from "node:events";
import { existsSync } from "node:fs";
import { setTimeout as delay } from "node:timers/promises";
import { actor, queue } from "rivetkit";
import { Loop, workflow } from "rivetkit/workflow";
import { chanceOf } from "./test-programs.mjs";

/** A step or a rollback that ends when the test allows it. */
const gated = (name) => async (c) => {
  c.state.log.push(name);
  console.log(`at ${name} ${c.key[0]}`);
  while (!existsSync(`${c.key[0]}-${name}`)) await delay(10);
};
const noted = (name) => async (c) => void c.state.log.push(name);
const fail = (flow) => flow.step({ name: "fail", maxRetries: 0, run: () => Promise.reject(new Error("planned")) });

const logging = (run, more) => actor({
  state: { log: [] },
  queues: { jobs: queue(), others: queue() },
  run: workflow(run),
  createVars(c) {
    c.abortSignal.addEventListener("abort", () => console.log(`at stop ${c.key[0]}`));
    return { stop: c.abortSignal };
  },
  actions: {
    read: (c) => c.state.log.join(" "),
    sleep: (c) => c.sleep(),
    sendInStop(c) {
      c.waitUntil(once(c.vars.stop, "abort").then(() => delay(100)).then(() => c.queue.send("jobs", null)));
      c.sleep();
    },
    async awaitStep(c, name) {
      while (!c.state.log.includes(name)) await delay(10);
    },
  },
  ...more,
});
const afterJob = (run, more) => logging((flow) => flow.queue.next("job").then(() => run(flow)), more);

/** Makes a random workflow. Its steps log their paths, and each part checks what a replay gives it. */
function randomRun(seed) {
  const below = chanceOf(seed);
  const check = (isRight, path) => isRight || Promise.reject(new Error(`wrong result of ${path}`));
  const step = () => {
    const [ms, hasResult, ephemeral] = [[0, 0, 30, 150][below(4)], below(2) === 0, below(6) === 0];
    return async (flow, name, path) => {
      const result = await flow.step({ name, ephemeral, run: (c) => noted(path)(c).then(() => delay(ms, hasResult ? path : undefined)) });
      await check(!hasResult || result === path, path);
    };
  };
  const sleep = (_, ms = [20, 150][below(2)]) => (flow, name) => flow.sleep(name, ms);
  const branches = (depth, runs = [sequence(depth), sequence(depth)]) => (path) => runs.map((run, at) => ({ name: `${at}`, run: (branch) => run(branch, `${path}.${at}`) }));
  const join = (depth, all = branches(depth)) => (flow, name, path) => flow.join(name, { ...all(path) });
  const race = (depth, all = branches(depth)) => async (flow, name, path) => {
    const { winner } = await flow.race(name, all(path));
    await check((await flow.step(`${name} winner`, async () => winner)) === winner, path);
  };
  const loop = (depth, body = sequence(depth)) => (flow, name, path) =>
    flow.loop({ name, state: 0, run: async (lap, count) => (count === 2 ? Loop.break(count) : body(lap, `${path}~${count}`).then(() => Loop.continue(count + 1))) });
  function sequence(depth) {
    const kinds = [[join, race, loop], [step, sleep, join, race, loop], [step, step, step, sleep]][depth];
    const parts = Array.from({ length: 2 }, () => kinds[below(kinds.length)](depth + 1));
    return async (flow, path) => {
      for (const [at, part] of parts.entries()) await part(flow, `part ${at}`, `${path}/${at}`);
    };
  }
  return sequence(0);
}

const HASTY = { options: { sleepGracePeriod: 300 } };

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
      await branch.step("second", (c) => (c.abortSignal.aborted ? noted("late") : gated("second"))(c));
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
  randomFlow: afterJob((flow) => randomRun(Number(flow.key[0]))(flow, "").then(() => flow.step("end", noted("end")))),
  stepping: afterJob(async (flow) => {
    for (const name of ["first", "second", "third"]) await flow.step(name, gated(name));
  }, HASTY),
  hurrying: afterJob(async (flow) => {
    await flow.step("first", gated("first"));
    await flow.step({ name: "second", timeout: 6000, run: gated("second") });
    await flow.step("third", noted("third"));
  }, HASTY),
  choosing: logging(async (flow) => {
    await flow.step("first", gated("first"));
    const receive = (name) => ({ name, run: (branch) => branch.queue.next("message", { names: [name] }).then(() => name) });
    const inner = { name: "inner", run: async (branch) => (await branch.race("race", [receive("others")])).value };
    await flow.loop("laps", async (lap) => lap.step("note", noted((await lap.race("race", [receive("jobs"), inner])).value)));
  }),
  sharing: logging(async (flow) => {
    await flow.step("first", gated("first"));
    const worker = { run: (branch) => branch.queue.next("job", { completable: true }).then((job) => branch.step("work", noted("work")).then(() => job.complete())) };
    await flow.join("workers", { a: worker, b: worker });
  }),
  lapping: logging((flow) => flow.loop("laps", async (lap) => lap.step("note", noted((await lap.queue.next("job")).body)))),
  dozing: afterJob((flow) => flow.step("first", gated("first"))),
  reminding: afterJob((flow) => flow.step("first", gated("first")), { onSleep: (c) => c.queue.send("jobs", null) }),
  reserving: afterJob(async (flow) => {
    const failsOnce = (c) => (c.state.log.includes("refused") ? noted("released")(c) : noted("refused")(c).then(() => Promise.reject(new Error("planned"))));
    await flow.rollbackCheckpoint("checkpoint");
    await flow.step({ name: "reserve", run: async () => {}, rollback: failsOnce });
    await flow.step({ name: "pay", timeout: 100, run: (c) => noted("pay")(c).then(() => delay(1000)) });
  }),
  nesting: logging((flow) => flow.loop("jobs", async (lap) => {
    const { body: isRefused } = await lap.queue.next("job");
    const undoable = (context, name) => context.step({ name, run: async () => {}, rollback: noted(name) });
    await lap.rollbackCheckpoint("checkpoint");
    await lap.tryStep({ name: "optional", maxRetries: 0, run: () => Promise.reject(new Error("planned")) });
    await lap.try("tolerated", (block) => block.join("pair", { a: { run: (branch) => undoable(branch, "tolerated") }, b: { run: fail } }));
    await lap.join("plain", { a: { run: async () => console.log(`at plain ${flow.key[0]}`) } });
    await lap.race("race", [{ name: "a", run: (branch) => undoable(branch, "winner") }, { name: "b", run: (branch) => branch.sleep("hour", 3_600_000) }]);
    await lap.join("pair", { a: { run: (branch) => undoable(branch, "sibling") }, b: { run: (branch) => undoable(branch, "own").then(() => isRefused && fail(branch)) } });
  })),
  halting: afterJob(async (flow) => {
    console.log(`at replay ${flow.key[0]}`);
    await flow.rollbackCheckpoint("checkpoint");
    await flow.step({ name: "outer", run: async () => {}, rollback: noted("outer") });
    await flow.join("pair", { a: { run: (branch) => branch.step({ name: "inner", run: async () => {}, rollback: noted("inner") }) } });
    await fail(flow);
  }),
  tolerating: afterJob(async (flow) => {
    const pay = { timeout: 100, run: (c) => noted("pay")(c).then(() => delay(1000)) };
    const first = await flow.tryStep({ name: "first", ...pay });
    const twice = await flow.tryStep({ name: "twice", ...pay, retryOnTimeout: true, maxRetries: 1 });
    const refused = await flow.tryStep({ name: "refused", maxRetries: 0, run: () => Promise.reject(Object.assign(new Error("planned"), { code: "declined" })) });
    await flow.sleep("pause", 300);
    await flow.step("note", noted(`${first.failure.kind} ${twice.failure.kind} ${refused.failure.error.metadata?.code}`));
  }),
  declining: afterJob(async (flow) => {
    await flow.tryStep({ name: "pay", maxRetries: 0, run: (c) => noted("pay")(c).then(() => Promise.reject(new Error("planned"))) });
    await flow.step("first", gated("first"));
    await flow.step("end", noted("end"));
  }),
  daring: afterJob(async (flow) => {
    await flow.join("pair", { a: { run: (branch) => branch.step({ name: "first", maxRetries: 0, run: gated("first") }) }, b: { run: (branch) => branch.step("quick", () => delay(50)) } });
    await flow.step("end", noted("end"));
  }),
  changing: afterJob((flow) => flow.loop({
    name: "laps",
    state: { count: 0 },
    async run(lap, state) {
      await lap.step("note", noted(++state.count));
      await lap.sleep("pause", 200);
      return state.count < 3 ? Loop.continue(state) : Loop.break(0);
    },
  })),
  cancelling: logging(async (flow) => {
    const work = (branch) => branch.queue.next("job", { names: ["jobs"], completable: true }).then(() => branch.step("work", noted("work"))).then(() => branch.sleep("hour", 3_600_000));
    const { winner } = await flow.race("race", [{ name: "work", run: work }, { name: "cancelled", run: (branch) => branch.queue.next("other", { names: ["others"] }).then(() => {}) }]);
    await flow.step("note", noted(winner));
  }),
  mended: afterJob(async (flow) => {
    await flow.rollbackCheckpoint("checkpoint");
    await flow.step({ name: "reserve", run: async () => {}, rollback: noted("released") });
    if (!existsSync(`${flow.key[0]}-mend`)) throw new Error("planned");
    await flow.step("ship", noted("shipped"));
  }),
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
