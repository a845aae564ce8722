// The cases of test.mjs about what RivetKit alone would lose, hide or die of.

import assert from "node:assert/strict";
import { once } from "node:events";
import { setTimeout as delay } from "node:timers/promises";
import { EARLY_MS, ignore, letProceed, open, rawSocket, reaches, staysAt } from "./test-clients.mjs";
import { PORT, PRELOAD, VERSION, client, line, relay, startRunner } from "./test-harness.mjs";

/** Waits until the node lists a failure of the actor with each of these texts. Returns all that it lists. */
export async function failuresWith(id, ...texts) {
  for (; ; await delay(200)) {
    const { failures } = await (await fetch(`http://127.0.0.1:${PORT}/gateway/${id}/inspector/calls`)).json();
    if (texts.every((text) => failures.some(({ cause }) => cause.includes(text)))) return failures;
  }
}

const asUser = (type, key, user) => client[type].getOrCreate([key], { params: { user } });

/** Waits for a state of a room, and checks that it stays. */
async function roomStaysAt(handle, expected) {
  while ((await handle.read().catch(ignore))?.left !== expected.left) await delay(100);
  await delay(EARLY_MS);
  assert.deepEqual(await handle.read(), expected);
}

/** Opens a room with a raw socket for each user. Those do not connect again. */
async function openRoom(type, key, users) {
  const room = await open(type, key);
  return { ...room, sockets: await Promise.all(users.map((user) => rawSocket(asUser(type, key, user)))) };
}

export const faults = {
  async "a call that passes on the error of another is not sent again"(key) {
    const handle = client.paying.getOrCreate([key]);
    await assert.rejects(handle.payNobody(), { code: "called_not_found" });
    assert.ok(!(await handle.fetch("/")).ok);
    assert.equal(await handle.read(), 2);
    await failuresWith(await handle.resolve(), "there is no actor");
  },
  async "a request that returns the error response of another is not sent again"(key) {
    const handle = client.forwarding.getOrCreate([key]);
    let count = 0;
    const answer = (fields, to = handle) => (count++, to.fetch("/", { headers: { "x-answer": encodeURIComponent(JSON.stringify(fields)) } }));
    const textOf = async (response) => Buffer.from(await response.arrayBuffer()).toString("latin1");
    assert.match(await textOf(await answer({})), /called_not_found/);
    const json = (group, code) => JSON.stringify({ group, code, message: "" });
    for (const [status, group, code, prefix, type = "application/json"] of [
      [404, "actor", "not_found", "called_"],
      [404, "actor", "not_found", "called_", "text/plain"],
      [500, "actor", "dropped_reply", "called_"],
      [503, "guard", "actor_ready_timeout", "called_"],
      [503, "guard", "actor_stopped_while_waiting", "called_"],
      [404, "users", "not_found", ""],
      [200, "actor", "not_found", ""],
    ]) {
      const chunks = [...json(group, code)];
      const response = await answer({ status, chunks, headers: { "content-length": `${chunks.length}`, "content-type": type } });
      assert.deepEqual([response.status, await textOf(response)], [status, json(group, prefix + code)]);
    }
    const refused = await answer({ status: 503, chunks: ["no"], headers: { "x-rivet-error": "envoy.actor_not_found" } });
    assert.equal(await refused.text(), "no");
    // RivetKit 2.3.11 cannot stream, and a handle by key reads each failure to its end.
    if (VERSION !== "2.3.11") {
      const [chunk, headers] = ["data: 1\n\n", { "content-type": "text/event-stream" }];
      const { body } = await answer({ status: 500, chunks: [chunk], headers, isEndless: true }, client.forwarding.getForId(await handle.resolve()));
      const reader = body.getReader();
      assert.equal(Buffer.from((await reader.read()).value).toString(), chunk);
      await reader.cancel();
    }
    assert.equal(await handle.read(), count);
  },
  async "a call that a stop cuts off is not sent again"(key) {
    const handle = client.paying.getOrCreate([key]);
    await assert.rejects(handle.outlastStop(), { code: "request_timeout" });
    assert.equal(await handle.read(), 1);
  },
  async "a message to an undeclared queue is refused"(key) {
    const handle = client.mailbox.getOrCreate([key]);
    const refusal = { code: "queue_not_declared", message: /"job".*action `send`/ };
    await assert.rejects(handle.send("job", 1), refusal);
    await assert.rejects(handle.send("job", 2, { wait: true, timeout: 100 }), refusal);
    assert.equal((await handle.send("jobs", 3, { wait: true, timeout: 100 })).status, "timedOut");
    await handle.send("jobs", 4);
    assert.deepEqual([await handle.take(), await handle.take()], [3, 4]);
  },
  async "an unhandled rejection fails only its actor"(key) {
    const handle = client.careless.getOrCreate([key]);
    const [pid, id] = [await handle.pid(), await handle.resolve()];
    await handle.forget();
    const failures = await failuresWith(id, "odd", "in a timer", "after the end");
    assert.deepEqual(failures.map(({ error }) => error), Array(3).fill("actor.unhandled_rejection"));
    assert.equal(await handle.pid(), pid);
  },
  async "onDisconnect runs once through a sleep"(key) {
    for (const type of ["room", "hibernatingRoom"]) {
      const { handle, sockets } = await openRoom(type, key, ["a", "b"]);
      await handle.sleep();
      await delay(EARLY_MS);
      await handle.read();
      for (const socket of sockets) socket.close();
      await roomStaysAt(handle, { online: 0, left: "a's b's" });
    }
  },
  async "an HTTP call whose onConnect changes nothing costs no commit"(key) {
    for (const type of ["room", "doorman"]) {
      const { handle, id } = await open(type, key);
      const before = relay.commits(id);
      for (let i = 0; i < 5; i++) await handle.read();
      assert.equal(relay.commits(id), before);
    }
  },
  async "a type without onDisconnect stores no connection"(key) {
    const { id } = await open("cloakroom", key);
    const before = relay.commits(id);
    const socket = await rawSocket(asUser("cloakroom", key, "a"));
    assert.equal(relay.commits(id), before);
    socket.close();
  },
  async "a state that is too large is refused and undone"(key) {
    const { handle, id } = await open("hoarder", key);
    await handle.fill(5);
    await assert.rejects(handle.fill(16 << 20), { code: "state_too_large", message: /at most 16777216/ });
    await failuresWith(id, "at most 16777216");
    assert.equal(await handle.read(), 5);
  },
  async "a step that overfills the state fails"(key) {
    // The save that is refused is that of the step's end, or one before it.
    await Promise.all([0, 1500].map(async (waitMs) => {
      const { handle } = await open("hoardingFlow", `${key}-${waitMs}`);
      await handle.send("jobs", waitMs).catch(ignore);
      while (!(await handle.read().catch(ignore))) await delay(100);
      assert.match(await handle.read(), /^2, 0: .*at most 16777216/);
    }));
  },
  async "a workflow goes on by itself after too much output"(key) {
    const { handle } = await open("floodedFlow", key);
    const [atStep, atEnd] = ["step", "end"].map((place) => line((text) => text === `at ${place} ${key}`));
    await Promise.all([atStep, handle.send("jobs", key)]);
    await assert.rejects(handle.flood());
    await atEnd;
  },
  async "schedules fire beside the saves of a workflow, and of transactions with the state"(key) {
    await Promise.all(["busyFlow", "busyBooks"].map(async (type) => {
      const handle = client[type].getOrCreate([key]);
      await handle.tick(30);
      while ((await handle.read()).ticks < 30) await delay(100);
      await handle.end();
    }));
  },
  async "a step is recorded after the transaction of another branch"(key) {
    const { handle } = await open("branchingFlow", key);
    while ((await handle.read()).ticks === 0) await delay(100);
    assert.deepEqual(await handle.read(), { ticks: 1, steps: 2 });
  },
  async "a stop records the step that runs"(key) {
    await Promise.all(["stoppedFlow", "hastyFlow"].map(async (type) => {
      const { handle } = await open(type, key);
      await Promise.all([line((text) => text === `at step ${type} ${key}`), handle.send("jobs", `${type} ${key}`)]);
      await handle.nap();
      while (!(await handle.read().catch(ignore))?.ticks) await delay(100);
      assert.deepEqual(await handle.read(), { ticks: 1, steps: 1 });
    }));
  },
  async "a workflow goes on after a step that outlasts a short grace period"(key) {
    const { handle } = await open("overdueFlow", key);
    await Promise.all([line((text) => text === `at step ${key}`), handle.send("jobs", key)]);
    await handle.nap();
    while (!(await handle.read().catch(ignore))?.ticks) await delay(100);
  },
  async "schedules and steps run once beside a transaction that times out"(key) {
    const { handle } = await open("slowFlow", key);
    await handle.timeOut().catch(ignore);
    const read = () => handle.read().catch(() => ({}));
    for (let counts = {}; !(counts.ticks >= 3 && counts.steps >= 10); counts = await read()) await delay(100);
    await delay(500);
    assert.deepEqual(await handle.read(), { ticks: 3, steps: 10 });
  },
  async "the log says why a migrated actor cannot start on older code"(key) {
    const { handle, id } = await open("migrated", key);
    const logged = line((said) => said.includes(id) && /version 2 .* is newer than supported version 1.*Deploy code that has this migration/.test(said));
    await handle.advance();
    while (!(await Promise.race([logged, delay(200)]))) handle.read().catch(ignore);
  },
  async "the failure of a statement names its cause"(key) {
    const { handle, id } = await open("clerk", key);
    await assert.rejects(handle.query("SELEKT"), { message: "An internal error occurred" });
    await failuresWith(id, 'near "SELEKT": syntax error');
  },
  async "a failed commit is no failure of onSleep"(key) {
    const { handle, id } = await open("clerk", key);
    relay.refuseNext(id);
    await assert.rejects(handle.add());
    while ((await handle.read().catch(ignore)) !== 0) await delay(100);
    await assert.rejects(handle.query("SELEKT"));
    assert.deepEqual((await failuresWith(id, "SELEKT")).filter(({ what }) => what === "onSleep"), []);
  },
  async "a version that is no whole number is refused"() {
    const runner = startRunner(PRELOAD, { RIVET_ENVOY_VERSION: "1.4.2" });
    assert.equal((await runner.ended)[0], 1);
    assert.match(runner.lines.join(), /RIVET_ENVOY_VERSION is "1.4.2"/);
  },
  async "a workflow goes on after a sleep behind nested operations"(key) {
    const handle = client.nested.getOrCreate([key]);
    while (!(await handle.read()).endsWith("end")) await delay(100);
    assert.equal(await handle.read(), "loop join race loop join race end");
    await delay(1200);
    assert.deepEqual(await failuresWith(await handle.resolve()), []);
  },
};

/** Only the commit of the count passes before the kill. */
const countsOnce = (begin) => async (key) => {
  const { handle } = await open("tallying", key);
  await Promise.all([reaches("tally", key), begin(handle, key)]);
  const { id } = await open("tallying", key);
  relay.hold(id);
  await Promise.all([once(relay, `commit ${id}`), letProceed(key)]);
  relay.release(id);
  relay.hold(id);
  assert.equal(await handle.read(), 1);
  return () => (relay.release(id), staysAt(handle, 1));
};

/** Only the first commit of a visit passes before the kill. */
const comesAndGoes = (visit) => async (key) => {
  const { handle, id } = await open("presence", key);
  relay.hold(id);
  await Promise.all([once(relay, `commit ${id}`), void visit(asUser("presence", key, "a")).catch(ignore)]);
  const next = Promise.race([once(relay, `commit ${id}`), delay(2 * EARLY_MS)]);
  relay.release(id);
  relay.hold(id);
  await next;
  return () => (relay.release(id), staysAt(handle, 0));
};

/** Each prepares an actor for the kill of its runner, and returns the check. */
export const faultKills = {
  "a schedule counts once": countsOnce((handle) => handle.plan()),
  "a message counts once beside its event": countsOnce((handle) => handle.send("jobs", 0)),
  "onDisconnect counts once beside its event": countsOnce(async (_, key) => (await rawSocket(asUser("tallying", key, "a"))).close()),
  "onDisconnect undoes only an onConnect that is stored": comesAndGoes(rawSocket),
  async "onDisconnect runs for each lost connection"(key) {
    const { handle } = await openRoom("room", key, ["a", "b"]);
    await asUser("room", key, "c").read();
    await assert.rejects(asUser("room", key, "refused").read());
    asUser("room", key, "d").hang().catch(ignore);
    await reaches("hang", key);
    await roomStaysAt(handle, { online: 3, left: "c's" });
    return async () => assert.deepEqual(await handle.read(), { online: 0, left: "a's b's c's d's" });
  },
  async "onDisconnect runs for an HTTP call whose onConnect has not ended"(key) {
    const receptions = await Promise.all(["state", "sql", "transaction", "begin"].map(async (entry) => {
      const { handle, id } = await open("reception", `${key}-${entry}`);
      const headers = { "x-rivet-conn-params": JSON.stringify({ entry }) };
      fetch(`http://127.0.0.1:${PORT}/gateway/${id}/action/read`, { method: "POST", headers, body: '{"args":[]}' }).catch(ignore);
      return reaches("hang", `${key}-${entry}`).then(() => ({ handle }));
    }));
    return () => Promise.all(receptions.map(async ({ handle }) => assert.deepEqual(await handle.read(), { entered: 1, left: 1 })));
  },
  async "onDisconnect runs once for a socket that may hibernate"(key) {
    const { handle, sockets } = await openRoom("hibernatingRoom", key, ["a"]);
    return () => (sockets[0].close(), roomStaysAt(handle, { online: 0, left: "a's" }));
  },
  async "a slow onDisconnect does not fail the start"(key) {
    const { handle } = await openRoom("room", key, ["a", "b", "c", "d"]);
    return () => roomStaysAt(handle, { online: 0, left: "a's b's c's d's" });
  },
  async "onDisconnect may destroy the actor"(key) {
    const { handle, id } = await openRoom("room", key, ["a"]);
    return async () => {
      await handle.read().catch(ignore);
      while ((await client.room.getOrCreate([key]).resolve()) === id) await delay(100);
    };
  },
};
