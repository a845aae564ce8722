// The cases of test.mjs in which the preload spares work: proxies, statements, commits and pages.

import assert from "node:assert/strict";
import { on, once } from "node:events";
import { setTimeout as delay } from "node:timers/promises";
import { letProceed, next, open, rawSocket, staysAt } from "./test-clients.mjs";
import { PORT, relay } from "./test-harness.mjs";

const range = (length) => [...Array(length).keys()];
/** In pages. */
const FILLED = 9_000_000 / 4096;

async function commitsOf(id, work) {
  const before = relay.commits(id);
  await work();
  return relay.commits(id) - before;
}

/** More messages pass than the queue has places, so its count must be right. */
const sharesCommit = (type, commitsOfOne) => async (key) => {
  const { handle, id } = await open(type, key);
  await handle.sendAll(range(30));
  const commits = await commitsOf(id, () => (letProceed(key), staysAt(handle, 30)));
  // A timed save of RivetKit may come first.
  assert.ok(commits < 30 * (commitsOfOne + 0.5), `${commits} commits`);
  await handle.sendAll(range(30));
  await staysAt(handle, 60);
};

/** The first save goes through RivetKit, and the others are quick. */
async function busyAt(key, count) {
  const opened = await open("busy", key);
  await opened.handle.addAndSave([1, 1, count - 2]);
  return opened;
}

export const speed = {
  async "the proxies of a reassigned value do not nest"(key) {
    const { handle } = await open("reassigning", key);
    const before = await handle.read();
    for (const kind of ["list", "object", "nested", "map", "set"]) for (let i = 0; i < 2; i++) await handle.reassign(kind);
    assert.deepEqual(await handle.depths(), Array(6).fill(1));
    assert.equal(await handle.read(), before);
    assert.deepEqual(await handle.findMembers(), [true, 4, 1, true]);
  },
  async "a list that is kept beyond its call keeps its proxies"(key) {
    const { handle } = await open("reassigning", key);
    await handle.keep();
    const changes = await handle.changes();
    await handle.change();
    assert.deepEqual([await handle.findKept(), await handle.changes()], [[0, 0, true], changes + 1]);
  },
  async "the proxies of an element work after its deletion from another place"(key) {
    const { handle } = await open("reassigning", key);
    await handle.share();
    await handle.reassign("list");
    assert.equal(await handle.deleteAndChange(), 2);
  },
  async "the proxies of a call do not follow an element out of a reassigned list"(key) {
    assert.equal(await (await open("reassigning", key)).handle.moveAndCopy(), 1);
  },
  async "the proxies of a connection's state pass a change on to the actor's"(key) {
    const { handle } = await open("reassigning", key);
    await handle.changeThroughConnection();
    assert.equal(await handle.changes(), 1);
  },
  async "a running call keeps its proxies"(key) {
    assert.equal(await (await open("reassigning", key)).handle.findAfterSave(), 0);
  },
  async "a running call keeps the proxies that it stores through an old reference"(key) {
    assert.equal(await (await open("reassigning", key)).handle.findThroughOldReference(), 0);
  },
  async "a timer keeps its proxies"(key) {
    const { handle } = await open("reassigning", key);
    await handle.startTimer();
    assert.equal(await handle.foundByTimer(), 0);
  },
  async "a listener keeps its proxies"(key) {
    const socket = await rawSocket((await open("reassigning", key)).handle);
    socket.send("find");
    assert.equal((await next(socket, "message")).data, "0");
    socket.close();
  },
  async "a loop over a reassigned set or map repeats nothing"(key) {
    const { handle } = await open("reassigning", key);
    await handle.beginLoops();
    assert.equal(await handle.endLoops(), 0);
  },

  async "a quick save is one commit, also when RivetKit's copy catches up"(key) {
    const { handle, id } = await open("busy", key);
    assert.equal(await commitsOf(id, () => handle.addAndSave([1, 1, -1, 1]).then(() => staysAt(handle, 2))), 4);
  },
  async "a refused quick save is not answered"(key) {
    const { handle, id } = await busyAt(key, 5);
    relay.refuseNext(id);
    await assert.rejects(handle.add(1));
    while ((await handle.read().catch(() => 6)) === 6) await delay(100);
    assert.equal(await handle.read(), 5);
  },
  async "a change without an output is saved after quick saves"(key) {
    const { handle, id } = await busyAt(key, 5);
    await Promise.all([once(relay, `commit ${id}`), handle.addLater()]);
  },
  async "the inspector's WebSocket shows quick saves"(key) {
    const { handle, id } = await busyAt(key, 5);
    const socket = new relay.WebSocket(`ws://127.0.0.1:${PORT}/gateway/${id}/inspector/connect`);
    const messages = on(socket, "message");
    // The state is CBOR.
    const shows = async (count) => {
      while (!(await messages.next()).value[0].includes(`count${String.fromCharCode(count)}`));
    };
    await shows(5);
    await handle.addAndSave([1, 1, 1]);
    await shows(8);
    socket.terminate();
  },
  async "quick saves outlast a sleep"(key) {
    const { handle } = await busyAt(key, 5);
    await handle.sleep();
    await staysAt(handle, 5);
  },
  async "quick saves outlast a state that is refused"(key) {
    const { handle } = await open("busy", key);
    await assert.rejects(handle.overfillAfter([1, 1, 3]));
    let count;
    while ((count = await handle.read().catch(() => undefined)) === undefined) await delay(100);
    assert.equal(count, 5);
  },

  async "sends share a commit, and keep their order"(key) {
    const { handle, id } = await open("bulkSending", key);
    assert.equal(await commitsOf(id, () => handle.sendAll(range(20))), 2);
    assert.deepEqual(await handle.takeAll(), range(20));
  },
  async "a send that is refused spoils no other"(key) {
    const { handle } = await open("bulkSending", key);
    const results = await handle.sendAll([...range(5), "x".repeat(1000), ...range(45).slice(5)]);
    assert.deepEqual(results, [...Array(5).fill("sent"), "message_too_large", ...Array(35).fill("sent"), ...Array(5).fill("full")]);
    assert.deepEqual(await handle.takeAll(), range(40));
  },
  async "a queue that is full at a wake refuses each send"(key) {
    const { handle } = await open("bulkSending", key);
    await handle.sendAll(range(40));
    const first = await handle.read();
    await handle.sleep();
    while ((await handle.read().catch(() => first)) === first) await delay(100);
    assert.deepEqual(await handle.sendAll(range(5)), Array(5).fill("full"));
  },
  async "sends to a database that is only for queries leave their actor running"(key) {
    const { handle } = await open("bulkSending", key);
    const first = await handle.read();
    await handle.forbidWrites();
    assert.ok(!(await handle.sendAll(range(5))).includes("sent"));
    assert.equal(await handle.read(), first);
  },
  async "sends whose shared commit is refused are not answered"(key) {
    const { handle, id } = await open("bulkSending", key);
    void once(relay, `commit ${id}`).then(() => relay.refuseNext(id));
    await assert.rejects(handle.sendAll(range(20)));
    let left;
    while (!(left = await handle.takeAll().catch(() => undefined))) await delay(100);
    assert.deepEqual(left, [0]);
  },
  async "senders that wait get their own responses beside shared sends"(key) {
    const { handle } = await open("countingCompleted", key);
    letProceed(key);
    const [answers] = await Promise.all([Promise.all(range(8).map((body) => handle.send("jobs", body, { wait: true }))), handle.sendAll(range(12))]);
    assert.deepEqual(answers.map(({ response }) => response), range(8));
    await staysAt(handle, 20);
  },
  "a completion shares the commit of the state": sharesCommit("countingCompleted", 1),
  async "a completion whose shared commit is refused leaves its message"(key) {
    const { handle, id } = await open("oneByOne", key);
    await handle.receive();
    relay.refuseNext(id);
    await assert.rejects(handle.complete());
    while ((await handle.read().catch(() => 1)) === 1) await delay(100);
    assert.equal(await handle.takeAll(), 1);
  },
  async "the completion of a message that is gone still saves the state"(key) {
    const { handle, id } = await open("oneByOne", key);
    await handle.receive();
    await handle.takeAll();
    assert.equal(await commitsOf(id, () => handle.complete()), 1);
  },
  "the deletion of a receipt shares the commit of the state": sharesCommit("countingTaken", 2),

  async "the cache holds a large database, unless the program has sized it"(key) {
    const [{ handle }, { handle: sized }] = await Promise.all([open("large", key), open("large", `${key}-sized`)]);
    assert.equal(await handle.read(), -8192);
    await sized.resize();
    await Promise.all([handle.fill(), sized.fill()]);
    const pages = await handle.read();
    assert.ok(pages > FILLED && pages < 1.5 * FILLED, `${pages}`);
    assert.equal(await sized.read(), 100);
  },
};

export const speedKills = {
  async "quick save that returns to RivetKit's copy"(key) {
    const { handle } = await open("busy", key);
    await handle.addAndSave([1, 1, -1]);
    return () => staysAt(handle, 1);
  },
  async "save after quick ones and a transaction with the state"(key) {
    const { handle } = await busyAt(key, 5);
    await handle.addAfterTransaction(-4);
    return () => staysAt(handle, 1);
  },
  async "state that a completion has brought along"(key) {
    const { handle } = await open("oneByOne", key);
    await handle.receive();
    await handle.complete();
    return async () => assert.deepEqual([await handle.read(), await handle.takeAll()], [1, 0]);
  },
  async "sends that have shared a commit"(key) {
    const { handle } = await open("bulkSending", key);
    await handle.sendAll(range(20));
    return async () => {
      await handle.sendAll([20]);
      assert.deepEqual(await handle.takeAll(), range(21));
    };
  },
};
