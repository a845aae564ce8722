// Tests the input gate, the author of writes inside `BEGIN`, and the database drivers. Needs PostgreSQL and Valkey on the PATH.
//
//   node test-gates.mjs [PATTERN]      with the variables of test-harness.mjs

import assert from "node:assert/strict";
import { once } from "node:events";
import fs from "node:fs";
import net from "node:net";
import path from "node:path";
import { text } from "node:stream/consumers";
import { setTimeout as delay } from "node:timers/promises";
import { EARLY_MS, connect, ignore, letProceed, next, open, portOf, reaches } from "./test-clients.mjs";
import { hasReceived, startDatabases } from "./test-databases.mjs";
import { PRELOAD, RIVETKIT, VERSION, client, connectRunner, folder, line, relay, runTests, test } from "./test-harness.mjs";

const CALLS = 12;
const many = (call) => Promise.all(Array.from({ length: CALLS }, call));
const assertFive = (results) => assert.equal(results.filter(Boolean).length, 5);

const spending = (type, form) => async (key) => {
  const handle = client[type].getOrCreate([key]);
  await handle.read();
  assertFive(await many(() => handle.spend(form)));
};

/** Returns an actor whose gate is closed until its commits are released. */
async function openHeld(type, key) {
  const { handle, id } = await open(type, key);
  relay.hold(id);
  const held = handle.insert().catch(ignore);
  await once(relay, `commit ${id}`);
  return { handle, id, held };
}

const input = {
  ...Object.fromEntries("sql kept transaction afterOtherAwait kv parallel state manual".split(" ").map((form) => [`five credits with ${form}`, spending("wallet", form)])),
  "five credits with Drizzle": spending("drizzleWallet", "sql"),
  async "five credits with requests"(key) {
    const { handle } = await open("wallet", key);
    assertFive(await many(async () => (await handle.fetch("/")).json()));
  },
  async "five credits with messages of a WebSocket"(key) {
    const socket = await (await open("wallet", key)).handle.webSocket();
    if (socket.readyState === 0) await next(socket, "open");
    const results = [];
    socket.addEventListener("message", ({ data }) => results.push(JSON.parse(data)));
    await many(() => socket.send("spend"));
    while (results.length < CALLS) await delay(20);
    assertFive(results);
  },
  async "an endless loop lets a call run, and is logged"(key) {
    const handle = client.wallet.getOrCreate([key]);
    await Promise.all([line((said) => said.includes("`loop`") && said.includes("100 times")), reaches("loop", key).then(() => handle.add()), handle.loop()]);
  },
  async "a transaction may await a call to its own actor"(key) {
    assert.equal(await client.wallet.getOrCreate([key]).callItself(), 0);
  },
  async "a call that has timed out in the queue never starts"(key) {
    const { handle, id } = await openHeld("hasty", key);
    await assert.rejects(handle.add(), { code: "action_timed_out" });
    relay.release(id);
    assert.equal(await handle.read(), 0);
  },
  async "calls that wait share one save"(key) {
    const { handle, id } = await openHeld("wallet", key);
    const [before, calls] = [relay.commits(id), many(() => handle.add())];
    await delay(2 * EARLY_MS);
    relay.release(id);
    await calls;
    assert.ok(relay.commits(id) - before <= 2, `${relay.commits(id) - before} commits`);
  },
  async "an event waits for its handler's write, and later events for it"(key) {
    const { handle } = await open("wallet", key);
    const { events } = await connect(handle);
    const calls = [];
    for (const [place, call] of [["transaction", () => handle.holdTransaction()], ["first", () => handle.tell("first", true)], ["second", () => handle.tell("second")]]) {
      await Promise.all([reaches(place, key), calls.push(call())]);
    }
    await delay(EARLY_MS);
    assert.deepEqual(events, []);
    letProceed(key);
    await Promise.all(calls);
    while (events.length < 2) await delay(20);
    assert.deepEqual(events.flat(), ["first", "second"]);
  },
  async "an unawaited statement or transaction whose commit is refused is not answered"(key) {
    for (const action of ["hurry", "hurryWithTransaction"]) {
      const { handle, id } = await open("wallet", key + action);
      relay.refuseNext(id);
      await assert.rejects(handle[action]());
    }
  },
  async "an event waits for an unawaited transaction that includes the state"(key) {
    const { handle, id } = await open("wallet", key);
    const { event, events } = await connect(handle);
    relay.hold(id);
    const call = handle.tellBesideStateTransaction();
    await once(relay, `commit ${id}`);
    await delay(EARLY_MS);
    assert.deepEqual(events, []);
    relay.release(id);
    await Promise.all([call, event]);
  },
  async "an unawaited transaction may await the later outputs of its action"(key) {
    const { handle } = await open("wallet", key);
    const { event } = await connect(handle);
    await Promise.all([handle.askBesideTransaction(), event.then(() => handle.answer())]);
    assert.equal(await handle.rows(), 1);
  },
  async "an unawaited statement and a transaction do not wait for each other"(key) {
    const { handle } = await open("wallet", key);
    const { event } = await connect(handle);
    await Promise.all([event, handle.hurryAroundTransaction(), handle.hurryAroundTransaction()]);
    await handle.hurryInsideBegin();
    assert.equal(await handle.rows(), 7);
  },
  async "a statement with an error drops no output"(key) {
    const { handle } = await open("wallet", key);
    const { event } = await connect(handle);
    assert.deepEqual(await Promise.all([event, handle.failAndTell()]), [1, 0]);
  },
  async "a kept client cannot write inside BEGIN"(key) {
    const handle = client.wallet.getOrCreate([key]);
    assert.match(await handle.beginWithKept(), /^Inside BEGIN.*c\.db\.transaction/);
    assert.equal(await handle.rows(), 0);
  },
};

/** Longer than a write to a socket waits. */
const PAST_SOCKET_MS = 600;

const querying = (form) => async (key) => {
  const [{ handle, id }, other] = await Promise.all([open("driving", key), open("driving", `${key}-other`)]);
  const otherQuery = (name) => Promise.all([reaches("done", other.key), other.handle.query(form, `${key} ${name}`)]);
  relay.hold(id);
  const slow = Promise.all([reaches("done", key), handle.query(form, `${key} slow`)]);
  await once(relay, `commit ${id}`);
  await Promise.all([otherQuery("beside"), delay(PAST_SOCKET_MS)]);
  assert.ok(!hasReceived(`${key} slow`), "it has not waited");
  relay.release(id);
  await slow;
  relay.refuseNext(id);
  await Promise.all([reaches("error", key), void handle.query(form, `${key} refused`).catch(ignore)]);
  await otherQuery("after");
  assert.deepEqual(["slow", "beside", "refused", "after"].map((name) => hasReceived(`${key} ${name}`)), [true, true, false, true]);
};

const FORMS = `pg pool, pg pool callback, pg client, pg client callback, pg query object, postgres, redis, redis multi, redis pool, ioredis,
  ioredis callback, ioredis multi, ioredis pipeline, ioredis auto pipeline, mysql2 pool, mysql2 callback, mysql2 events, mongodb`.split(/,\s+/);

const drivers = {
  ...Object.fromEntries(FORMS.map((form) => [`only its own query waits and fails with ${form}`, querying(form)])),
  async "a query in a callback waits"(key) {
    const { handle, id } = await open("driving", key);
    relay.hold(id);
    const call = handle.nested(key);
    await delay(PAST_SOCKET_MS);
    assert.ok(!hasReceived(key));
    relay.release(id);
    await call;
  },
  async "a write to another socket that leaves early is reported"(key) {
    const [{ handle, id }, server] = [await open("driving", key), net.createServer()];
    let count = 0;
    relay.server.on("request", (request) => request.url.startsWith("/runners/reports") && text(request).then((body) => {
      for (const failure of JSON.parse(body).failures) if (failure.actor === id && failure.code === "actor.write_before_commit") count += failure.count;
    }));
    relay.hold(id);
    const call = handle.write(await portOf(server));
    while (count < 2) await delay(50);
    relay.release(id);
    await call;
    assert.equal(count, 2);
  },
};

async function refusedCommitRollsBack(key) {
  for (const form of ["pg", "postgres"]) {
    const { handle, id } = await open("driving", key + form);
    relay.refuseNext(id);
    await Promise.all([reaches("error", key + form), void handle.transact(form).catch(ignore)]);
  }
  assert.ok(!(await client.driving.getOrCreate([key]).names()).includes("open"));
}

/** Longer than a connection of a pool waits for a commit. */
const PAST_BORROWER_MS = 6000;
const POOLS = ["pg pool", "postgres", "redis pool", "mysql2 pool"];

/** With 5 s for each actor in the queue of a pool, it would not end in time. */
async function stalledActorsReturnConnections(key) {
  const stalled = await Promise.all(POOLS.flatMap((form, pool) => Array.from({ length: 10 }, async (_, at) => ({ form, ...(await open("driving", `${key}-${pool}-${at}`)) }))));
  let hasFetched = false;
  for (const { id, key } of stalled) relay.on(`outside ${key}`, () => (hasFetched = true)).hold(id);
  await Promise.all(stalled.map(({ handle, form, key }) => (void handle.borrow(form).catch(ignore), reaches("error", key))));
  for (const form of POOLS) await client.driving.getOrCreate([key]).query(form, `${key} other ${form}`);
  assert.ok(POOLS.every((form) => hasReceived(`${key} other ${form}`)));
  for (const { id } of stalled) relay.release(id);
  await delay(EARLY_MS);
  assert.ok(!hasFetched && !stalled.some(({ key }) => hasReceived(key)));
  assert.ok(!(await client.driving.getOrCreate([key]).names()).includes("open"));
}

async function otherWaitsHaveNoLimit(key) {
  const [slow, busy] = await Promise.all([open("driving", `${key}-slow`), open("driving", `${key}-busy`)]);
  const calls = [slow.handle.queryAfterReturn(slow.key), busy.handle.holdTransaction()];
  await Promise.all([reaches("returned", slow.key), reaches("transaction", busy.key)]);
  relay.hold(slow.id);
  letProceed(slow.key);
  calls.push(busy.handle.borrow("pg pool"));
  await delay(PAST_BORROWER_MS);
  assert.ok(!hasReceived(slow.key) && !hasReceived(busy.key));
  relay.release(slow.id);
  letProceed(busy.key);
  await Promise.all(calls);
  assert.ok(hasReceived(slow.key) && hasReceived(busy.key));
}

const testOne = (name, body) => test(name, () => body(name.replace(/\W+/g, "-")));

async function main() {
  for (const name of ["ioredis", "mongodb", "mysql2", "pg", "postgres", "redis"]) {
    fs.symlinkSync(path.resolve(RIVETKIT, "node_modules", name), path.join(folder, "node_modules", name));
  }
  await connectRunner(PRELOAD, await startDatabases());
  // RivetKit 2.3.11 passes on no ray id, so nothing tells a callback there.
  if (VERSION === "2.3.11") delete input["a transaction may await a call to its own actor"];
  for (const [name, body] of Object.entries(input)) await testOne(`input: ${name}`, body);
  await Promise.all(Object.entries(drivers).map(([name, body]) => testOne(`drivers: ${name}`, body)));
  await testOne("drivers: a refused COMMIT leaves no transaction open", refusedCommitRollsBack);
  await testOne("pools: actors whose commits stall return their connections", stalledActorsReturnConnections);
  await testOne("pools: no limit after the return, or beside an SQL transaction", otherWaitsHaveNoLimit);
}

runTests("test-gate-actors.mjs", main);
