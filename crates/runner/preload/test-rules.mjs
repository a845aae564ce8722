// The cases of test.mjs about the cost of the rules, shared sockets, immediate saves, the owner of a `BEGIN`, and a roll-back of the code.

import assert from "node:assert/strict";
import { once } from "node:events";
import http from "node:http";
import net from "node:net";
import { text } from "node:stream/consumers";
import { setTimeout as delay } from "node:timers/promises";
import { EARLY_MS, ignore, letProceed, open, portOf, reaches } from "./test-clients.mjs";
import { PRELOAD, RUNTIME, VERSION, client, connectRunner, kill, line, relay } from "./test-harness.mjs";

/** An actor that has made its first commits, and the far end of a connection that it has opened. */
async function openWithSocket(key) {
  const [server, actor] = [net.createServer(), await open("ruled", key)];
  const port = await portOf(server);
  const [[socket]] = await Promise.all([once(server, "connection"), actor.handle.dial(port)]);
  await actor.handle.cause("fetch", true);
  return { ...actor, port, socket: socket.setEncoding("utf8").on("error", ignore) };
}

async function commitsOf(id, call) {
  const before = relay.commits(id);
  await call();
  return relay.commits(id) - before;
}

/** Refuses a commit, and waits until the generation has failed. */
function failWith({ handle, id, port }, effect) {
  relay.refuseNext(id);
  return Promise.all([line((said) => said.includes(`${id} is dropped`)), void handle.cause(effect, true, port).catch(ignore)]);
}

export const rules = {
  async "a request alone costs no commit, and with a change one"(key) {
    const [{ handle, id, port }] = await Promise.all([openWithSocket(key), open("callee", key)]);
    const costs = {};
    for (const effect of ["fetch", "socket", "reading", "save", "call", "writing"]) {
      // The best of three, because a fence that takes over a second is repeated.
      const cost = async (changes, left = 3) => (left ? Math.min(await commitsOf(id, () => handle.cause(effect, changes, port)), await cost(changes, left - 1)) : Infinity);
      costs[effect] = [await cost(false), await cost(true)];
    }
    // The client of RivetKit 2.3.11 looks its actor up with a request of its own.
    const call = VERSION === "2.3.11" ? [2, 2] : [1, 1];
    assert.deepEqual(costs, { fetch: [0, 1], socket: [0, 1], reading: [0, 1], save: [0, 1], call, writing: [1, 2] });
  },
  async "a node that could run calls again gets no action and no message through"(key) {
    const { handle, id } = await open("guarded", key);
    relay.withOlderNode.add(id);
    const [refusal, warned] = [{ code: "node_too_old", message: /Clinch 0\.1\.3 or later/ }, line((said) => said.includes("refuses calls"))];
    await assert.rejects(handle.add(), refusal);
    await assert.rejects(handle.send("jobs", 1), refusal);
    await warned;
    for (const path of ["action/other", "queue/jobs"]) assert.equal(await (await handle.fetch(path, { method: "POST" })).text(), "raw");
    relay.withOlderNode.delete(id);
    assert.equal(await (await handle.fetch("action/add", { method: "POST" })).text(), "raw");
    await handle.send("jobs", 1);
    assert.equal(await handle.add(), 1);
  },
  async "a slow commit delays only the first write to a socket"(key) {
    const { handle, id, port, socket } = await openWithSocket(key);
    relay.hold(id);
    const [began, answer] = [Date.now(), handle.writeOften(port)];
    await once(socket, "readable");
    assert.ok(Date.now() - began >= 240, "it has not waited");
    // With 250 ms for each, these would take longer than a test may.
    while (socket.readableLength < 200) await delay(20);
    relay.release(id);
    await answer;
  },
  async "writes in a row share one search of a large state"(key) {
    const { handle, port } = await openWithSocket(key);
    assert.equal(await handle.searchesOfWrites(port), 0);
  },
  async "writes in a row do not count as output that waits"(key) {
    const { handle, port, socket } = await openWithSocket(key);
    socket.resume();
    await handle.writeInBulk(port);
  },
  async "a failed commit fails no socket"(key) {
    const [failing, other] = await Promise.all([openWithSocket(key), open("ruled", `${key}-other`)]);
    await Promise.all([failWith(failing, "socket"), once(failing.socket, "data")]);
    await Promise.all([other.handle.cause("socket", true, failing.port), once(failing.socket, "data")]);
  },
  async "a subscriber outlives the failure of the actor that has opened it"(key) {
    const actor = await openWithSocket(key);
    await actor.handle.subscribe(actor.port);
    await failWith(actor, "fetch");
    const outcome = (message) => (actor.socket.write(message), Promise.race([once(relay, `outside ${key}`).then(() => "sent"), reaches("refused", key).then(() => "refused")]));
    if (!RUNTIME) assert.equal(await outcome("own"), "refused");
    if (!RUNTIME && VERSION !== "2.3.11") assert.equal(await outcome("call"), "refused");
    assert.equal(await outcome("other"), "sent");
  },
  async "an immediate save throws after a failed commit"(key) {
    await Promise.all([reaches("error", key), failWith(await openWithSocket(key), "save")]);
  },
  async "an immediate save that is not awaited does not end the runner"(key) {
    await failWith(await openWithSocket(key), "unawaitedSave");
    await open("ruled", `${key}-other`);
  },
  async "a failed save or request that a timer awaits does not end the runner"(key) {
    for (const effect of ["saveInTimer", "fetchInTimer"]) {
      await Promise.all([reaches("finally", key + effect), failWith(await openWithSocket(key + effect), effect)]);
    }
    await open("ruled", `${key}-other`);
  },
  async "a recurring schedule that is set during the deletion of its name stays"(key) {
    const { handle, id } = await openWithSocket(key);
    await handle.setCron();
    relay.hold(id);
    const calls = [handle.deleteCron()];
    await once(relay, `commit ${id}`);
    calls.push(handle.setCron());
    await delay(EARLY_MS);
    relay.release(id);
    await Promise.all(calls);
    assert.equal(await handle.deleteCron(), true);
  },
  async "an immediate save returns during a start"(key) {
    assert.equal(await client.ruled.getOrCreate([key]).read(), 1);
  },
  async "an immediate save waits for the transaction of another call"(key) {
    const { handle } = await openWithSocket(key);
    const calls = [handle.holdTransaction()];
    await reaches("transaction", key);
    const done = reaches("done", key);
    calls.push(done, handle.cause("save", true));
    assert.equal(await Promise.race([done, delay(EARLY_MS, "waited")]), "waited");
    letProceed(key);
    await Promise.all(calls);
  },
  async "the late end of a generation does not touch the next one"(key) {
    const { handle } = await open("ruled", key);
    await handle.outlast();
    await delay(1500);
    await handle.cause("save", true);
    await Promise.all([reaches("end", key), letProceed(key)]);
    await delay(EARLY_MS);
    await Promise.all([reaches("done", key), handle.cause("writing", true)]);
    assert.equal(await handle.read(), 2);
  },
  async "a rollback fails the call whose job has joined its BEGIN"(key) {
    for (const type of ["signing", "signingDrizzle"]) {
      const { handle } = await open(type, key + type);
      const watching = handle.watch();
      await reaches("watch", key + type);
      const join = (isKept) => Promise.all([reaches("transaction", key + type).then(() => handle.join(isKept)), handle.undo()]);
      await assert.rejects(join(false), { code: "transaction_left_open" });
      await assert.rejects(join(true), { code: "internal_error" });
      await Promise.all([watching, letProceed(key + type)]);
      assert.equal(await handle.read(), 0);
    }
  },
  async "a call that borrows the client of an open BEGIN waits for its end"(key) {
    for (const type of ["signing", "signingDrizzle"]) {
      const handle = client[type].getOrCreate([key + type]);
      const [rows] = await Promise.all([handle.borrow(), reaches("borrow", key + type).then(() => handle.lend())]);
      assert.deepEqual([rows, await handle.read()], [0, 1]);
    }
  },
  async "the forced rollback of a borrower refuses no write of the lender"(key) {
    const handle = client.signing.getOrCreate([key]);
    await Promise.allSettled([handle.lendAndWrite(), reaches("lent", key).then(() => handle.beginAndThrow())]);
    assert.equal(await handle.read(), 1);
  },
  async "a callback of a request that has its response waits for a later BEGIN"(key) {
    const [{ handle }, reader] = await Promise.all([open("ruled", key), open("ruled", `${key}-reader`)]);
    const seen = line((said) => said.startsWith("at rows") && said.endsWith(reader.key));
    await Promise.all([handle.tellAndUndo(reader.key), reaches("transaction", key).then(() => letProceed(reader.key))]);
    assert.equal(await seen, `at rows 0 ${reader.key}`);
  },
  ...(!RUNTIME && {
    async "a failed actor reports to Sentry through a bound function"(key) {
      const { handle, id } = await openWithSocket(key);
      const server = http.createServer();
      relay.refuseNext(id);
      handle.report(`http://key@127.0.0.1:${await portOf(server)}/1`).catch(ignore);
      const [request, response] = await once(server, "request");
      const body = await text(request).finally(() => response.end());
      assert.match(body, new RegExp(`${id} is dropped`));
      assert.doesNotMatch(body, /base64/);
    },
  }),
};

/** Three runners in turn, of which the second has older code. */
export async function workSurvivesRollBack() {
  const [plans, mail, sale] = [client.planning.getOrCreate(["plans"]), client.planning.getOrCreate(["mail"]), client.selling.getOrCreate(["sale"])];
  const many = client.planning.getOrCreate(["many"]);
  let runner = await connectRunner(PRELOAD);
  try {
    await many.planMany(40);
    await Promise.all([reaches("pack", "sale"), plans.plan(), sale.read(), mail.send("added", 1).then(() => mail.send("added", 2))]);
    await kill(runner);
    // Each recurring schedule is then late by more than its interval.
    await delay(10_000);
    letProceed("rolled-back");
    const waits = Promise.all([reaches("sleep", "plans"), reaches("relayed", "many"), line((said) => said.includes("waits for code that fits its history"))]);
    runner = await connectRunner(PRELOAD, { OLDER_CODE: "1" });
    await waits;
    assert.deepEqual(await plans.pending(), ["cancelled", "deleted", "once", "recurring"]);
    await plans.cancel();
    await reaches("sleep", "plans");
    await kill(runner);
    letProceed("deployed");
    // Without a call. RivetKit 2.3.11 cannot wake an actor for its workflow.
    const ran = Promise.all([reaches("once", "plans"), reaches("recurring", "plans"), reaches("ship", "sale")]);
    runner = await connectRunner(PRELOAD);
    await Promise.all([ran, VERSION === "2.3.11" && sale.read()]);
    assert.deepEqual([(await plans.read()).sort(), await plans.pending(), await sale.read()], [["once", "recurring"], [], ["charge", "added", "ship"]]);
    while ((await mail.read()).length < 2) await delay(100);
    assert.deepEqual(await many.pending(), [...Array(40).keys(), "relay"].sort());
    // A call of `relay` would commit the unfinished work of later tests.
    await many.cancelMany();
  } finally {
    await kill(runner);
  }
}
