// The cases of test.mjs about schedules and messages whose handler throws, and about their place among the failed sends.

import assert from "node:assert/strict";
import { setTimeout as delay } from "node:timers/promises";
import { ignore, open, reaches } from "./test-clients.mjs";
import { failuresWith } from "./test-faults.mjs";
import { PORT, RUNTIME, client, line, relay } from "./test-harness.mjs";

/** Longer than the delay of the first retry. */
const NO_RETRY_MS = 2500;

async function until(read, check) {
  for (;; await delay(200)) {
    const value = await read();
    if (check(value)) return value;
  }
}

/** The attempts of an actor, once it has had so many. */
const attempts = (handle, count = 0) => until(async () => JSON.parse(await handle.log()), (log) => log.length >= count);
const names = async (handle, count) => (await attempts(handle, count)).map(({ name }) => name).join(" ");
const tidied = (handle) => until(() => handle.leftovers(), (keys) => keys.length === 0);

async function sends(id, change) {
  const response = await fetch(`http://127.0.0.1:${PORT}/cluster/sends${change ? `/${change}` : ""}?from=${id}`, { method: change ? "POST" : "GET" });
  assert.equal(response.status, 200);
  return (await response.json()).sends;
}
const listed = (id, count = 1) => until(() => sends(id), (all) => all.length >= count);

const isRetried = (effect) => async (key) => {
  const { handle, id } = await open("planner", key);
  await handle.plan({ effect, failures: 1 });
  await attempts(handle, 1);
  await handle.add();
  const [first, second] = await attempts(handle, 2);
  assert.equal(second.fire, first.fire);
  assert.ok(second.at - first.at >= 2000);
  await tidied(handle);
  assert.deepEqual(await sends(id), []);
};

const isListed = (effect) => async (key) => {
  const { handle, id } = await open("planner", key);
  await handle.keep();
  await handle.plan({ effect, failures: 1 });
  const [{ action, status, message }] = await listed(id);
  assert.deepEqual([action, status, message], ["work", "failed", "it was a schedule, and attempt 1 had changed something: Error: job has failed"]);
  await tidied(handle);
  assert.equal(await names(handle), "job");
};

const CHANGES = ["state", "kept reference", "kv", "sql", "transaction", "schedule", "message", "call", "fetch", "unanswered fetch", "request", "socket"]
  .concat("a branch that outlives the error", "a transaction that outlives the error", "a request to a path like that of an export")
  .concat("a branch that reads until after the first delay", "a branch whose request is open at the retry")
  // Bun has its own undici, whose requests the preload does not see.
  .concat(RUNTIME?.endsWith("bun") ? [] : ["request of undici", "fetch of undici"]);
const NO_CHANGES = ["reads", "exported traces", "a report to Sentry", "refused fetch", "refused request", "a wait beside the change of another call"]
  .concat("refused fetch of a Request with a body", "a fetch of other code on its connection", "refused request of undici");

const keepsItsPlace = (type) => async (key) => {
  const { handle } = await open(type, key);
  await handle.send("jobs", { name: "a", failures: 1 });
  await handle.send("jobs", { name: "b" });
  assert.equal(await names(handle, 3), "a a b");
  await tidied(handle);
};

const isSetAside = (type) => async (key) => {
  const { handle, id } = await open(type, key);
  // More than the queue of `careful` holds.
  for (const [count, name] of ["a", "b", "c"].entries()) {
    await handle.send("jobs", { name, effect: "state", failures: 1 });
    assert.equal((await listed(id, count + 1))[0].action, "push:jobs");
  }
  await handle.send("jobs", { name: "d", effect: "refusal", failures: 1 });
  await handle.send("jobs", { name: "e" });
  assert.equal(await names(handle, 5), "a b c d e");
  assert.equal((await sends(id, "drop")).length, 3);
  await tidied(handle);
};

/** Its job is listed after one attempt, and the next one runs. */
const goesOn = (type, job, text) => async (key) => {
  const { handle, id } = await open(type, key);
  const add = (one) => (type === "planner" ? handle.plan(one) : handle.send("jobs", one));
  // Its answer may share the save that fails.
  await add({ name: "a", ...job }).catch(ignore);
  assert.match((await listed(id))[0].message, text);
  await add({ name: "b" });
  assert.equal(await names(handle, 2), "a b");
  await tidied(handle);
};

/** A call fails the actor beside a job. Nothing wakes the actor afterwards. */
const outlivesFailure = (type) => async (key) => {
  const { handle, id } = await open(type, key);
  const job = { effect: "change after the stop" };
  await (type === "planner" ? handle.plan(job) : handle.send("jobs", job));
  await attempts(handle, 1);
  await Promise.all([line((text) => text === `at retry ${key}`), assert.rejects(handle.flood())]);
  await tidied(handle);
  assert.equal(await handle.read(), 1);
  assert.deepEqual(await sends(id), []);
};

/** The failure before the last retry keeps its job, and that of the last one lists it. */
const runsOutOfRetries = (isMessage, retries) => async (key) => {
  const [kept, last] = await Promise.all([retries - 1, retries].map(async (count) => {
    const heir = await open("heir", `${key}-${count}`);
    await heir.handle.inherit(isMessage, { failures: 1 }, count);
    await attempts(heir.handle, 1);
    return heir;
  }));
  assert.match((await listed(last.id))[0].message, new RegExp(`and ${retries + 1} attempts changed nothing: Error: job has failed`));
  await tidied(last.handle);
  const tries = () => kept.handle.sql("SELECT CAST(value AS TEXT) ->> 'count' AS count FROM _rivet_meta WHERE key GLOB 'clinch.tries.*'");
  await until(tries, ([row]) => row?.count === retries);
  assert.deepEqual(await sends(kept.id), []);
};

export const work = {
  "a schedule is listed after its 12th retry": runsOutOfRetries(false, 12),
  "a message is listed after its 6th retry": runsOutOfRetries(true, 6),
  ...Object.fromEntries(["planner", "looping", "careful"].map((type) => [`work that overfills the state is listed: ${type}`, goesOn(type, { effect: "overfill" }, /at most 16777216/)])),
  ...Object.fromEntries(["planner", "looping", "careful"].flatMap((type) => [
    [`work whose state cannot be encoded is listed: ${type}`, goesOn(type, { effect: "spoil" }, /not CBOR serializable/)],
    [`work with too much output is listed: ${type}`, goesOn(type, { effect: "flood" }, /more than 64 MiB/)],
    [`work beside too much output takes effect once: ${type}`, outlivesFailure(type)],
  ])),
  ...Object.fromEntries(["looping", "careful"].map((type) => [
    `a message is listed after a branch that outlives the error: ${type}`, goesOn(type, { effect: "a branch that outlives the error", failures: 1 }, /attempt 1 had changed/),
  ])),
  ...Object.fromEntries(NO_CHANGES.map((effect) => [`a schedule is retried after: ${effect}`, isRetried(effect)])),
  ...Object.fromEntries(CHANGES.map((effect) => [`a schedule is listed after: ${effect}`, isListed(effect)])),
  ...Object.fromEntries([["planner", "plan"], ["looping", "send", "jobs"]].map(([type, method, ...args]) => [`a change after the retry has begun is a failure: ${type}`, async (key) => {
    const { handle, id } = await open(type, key);
    await handle[method](...args, { effect: "a branch that outlives the retry", failures: 1 });
    assert.ok((await failuresWith(id, "after the retry has begun")).some(({ error }) => error === "actor.change_after_retry"));
  }])),
  async "a schedule that finds no room for its successor is listed"(key) {
    const { handle, id } = await open("fullPlanner", key);
    await handle.plan({ effect: "successor beyond the limit", failures: 1 });
    assert.doesNotMatch((await listed(id))[0].message, /job has failed/);
  },
  "a message keeps its place": keepsItsPlace("looping"),
  "a completable message keeps its place": keepsItsPlace("careful"),
  "a message is set aside": isSetAside("looping"),
  "a completable message is set aside": isSetAside("careful"),
  "a schedule is kept after the overload of another runner's actor": isRetried("overload"),
  async "a schedule is done after a UserError"(key) {
    const { handle, id } = await open("planner", key);
    await handle.plan({ effect: "refusal", failures: 1 });
    await delay(NO_RETRY_MS);
    assert.deepEqual([await names(handle, 1), await sends(id), await handle.leftovers()], ["job", [], []]);
  },
  async "a UserError ends none of several messages"(key) {
    const { handle, id } = await open("batching", key);
    for (const [name, job] of [["jobs", { effect: "refusal", failures: 1 }], ["jobs", {}], ["others", {}]]) await handle.send(name, job);
    await listed(id, 3);
  },
  async "a retry wakes its actor"(key) {
    await Promise.all([["planner", "plan"], ["looping", "send", "jobs"]].map(async ([type, method, ...args]) => {
      const { handle } = await open(type, `${key}-${type}`);
      const retried = reaches("retry", `${key}-${type}`);
      await handle[method](...args, { failures: 1 });
      await attempts(handle, 1);
      await delay(500);
      await Promise.all([retried, handle.nap()]);
    }));
  },
  async "a tick that schedules its successor has one record"(key) {
    const { handle, id } = await open("planner", key);
    await handle.plan({ effect: "successor", failures: 3 });
    await attempts(handle, 4);
    await tidied(handle);
    assert.deepEqual([await names(handle), (await sends(id)).length], ["job job job job", 1]);
  },
  async "a recurring schedule is retried, and keeps its pace"(key) {
    const { handle } = await open("planner", key);
    await handle.repeat(7000, { failures: 1 });
    const [first, second] = await attempts(handle, 2);
    assert.equal(second.fire, first.fire);
    await tidied(handle);
    assert.ok(Math.abs((await handle.untilNext()) - 7000) < 1000);
    await handle.stop();
  },
  async "a loop that is left of a run ends"(key) {
    const { handle } = await open("twoLoops", key);
    await handle.send("jobs", { name: "a", failures: 1 });
    await attempts(handle, 2);
    await handle.send("others", { name: "b" });
    await attempts(handle, 3);
    await handle.send("others", { name: "c" });
    assert.equal(await names(handle, 4), "a a b c");
    await tidied(handle);
  },
  async "a change of temp_store drops no trigger, and no large sort needs it"(key) {
    const { handle } = await open("planner", key);
    const triggers = () => handle.sql("SELECT name FROM temp.sqlite_schema");
    const before = await triggers();
    for (const text of ["PRAGMA temp_store = MEMORY", 'pragma main."temp_store"(1)']) await handle.sql(text);
    assert.deepEqual(await triggers(), before);
    const rows = "WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < 300) SELECT DISTINCT randomblob(100000) AS b FROM n ORDER BY b";
    assert.deepEqual(await handle.sql(`SELECT count(b) AS n FROM (${rows})`), [{ n: 300 }]);
  },
  async "run starts again"(key) {
    assert.equal(await names((await open("stumbling", key)).handle, 2), "run run");
  },
  async "run does not start again after a UserError"(key) {
    const { handle } = await open("stumbling", key);
    await delay(NO_RETRY_MS);
    assert.equal(await names(handle), "run");
  },
  async "an operator's retry passes the hooks of connections, and a client's does not"(key) {
    const handle = client.private.getOrCreate([key], { params: "password" });
    const id = await handle.resolve();
    await handle.plan({ name: "a", effect: "state", failures: 1 });
    await handle.send("jobs", { name: "b", effect: "state", failures: 1 });
    await handle.plan({ name: "c", effect: "state", failures: 1 }, 29_000);
    await handle.plan({ name: "d", effect: "state", failures: 1 }, 200_000);
    await listed(id, 4);
    await assert.rejects(handle.action({ name: "clinch.retry", args: ["work", "", '{"name":"jobs","data":"f6"}'] }), { code: "not_a_retry" });
    await assert.rejects(client.private.getOrCreate([key]).action({ name: "clinch.retry", args: [] }), { message: "who are you?" });
    assert.equal((await sends(id, "retry")).length, 4);
    const log = (await attempts(handle, 8)).map(({ name, fire }) => `${name} ${fire}`);
    assert.deepEqual(log.slice(4).sort(), log.slice(0, 4).sort());
    await tidied(handle);
    await until(() => sends(id), (all) => all.length === 0);
  },
  async "large work is deleted in its actor when an operator drops it"(key) {
    const handle = client.private.getOrCreate([key], { params: "password" });
    const id = await handle.resolve();
    await handle.plan({ name: "a", effect: "state", failures: 1 }, 200_000);
    await listed(id);
    assert.equal((await sends(id, "drop")).length, 1);
    await tidied(handle);
    assert.equal((await attempts(handle)).length, 1);
  },
  async "failed work stays in its actor until a node takes it"(key) {
    const { handle, id } = await open("planner", key);
    relay.withoutList.add(id);
    await Promise.all([line((said) => said.includes(id) && said.includes("not listed yet")), handle.plan({ effect: "state", failures: 1 })]);
    relay.withoutList.delete(id);
    await handle.nap();
    await until(() => handle.read().then(() => sends(id)), (all) => all.length === 1);
  },
};

/** It blocks the runner, so no other test may run beside it. */
export async function busyRunnerRestartsRun() {
  const { handle } = await open("careful", "busy");
  await handle.send("jobs", { name: "a", effect: "a message on a busy runner", failures: 1 });
  assert.equal(await names(handle, 2), "a b");
}

export const workKills = {
  async "running recurring schedule"(key) {
    const { handle } = await open("planner", key);
    await Promise.all([reaches("kill", key), handle.repeat(5000, { effect: "kill" })]);
    const [first] = await attempts(handle, 1);
    return async () => {
      assert.equal((await attempts(handle, 1))[0].fire, first.fire);
      await handle.stop();
    };
  },
};
