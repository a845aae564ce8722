// The load of the rolling upgrade. It calls the gateways in its arguments that are ready, and repeats no call.
// It creates the file `begun`, writes until the file `ended` exists, and then compares what is stored with what was answered.
import { existsSync, writeFileSync } from "node:fs";
import { setTimeout as sleep } from "node:timers/promises";

const ready = new Set();
let turn = 0;
let lastId = 0;
let failed = 0;

async function probe(gateway) {
  for (; ; await sleep(400)) {
    const isReady = await fetch(`${gateway}/ready`)
      .then((answer) => answer.text().then(() => answer.ok))
      .catch(() => false);
    if (isReady) ready.add(gateway);
    else ready.delete(gateway);
  }
}

async function post(type, key, path, body) {
  const signal = AbortSignal.timeout(90_000);
  while (ready.size === 0) await sleep(50, null, { signal });
  const gateway = [...ready][turn++ % ready.size];
  const query = `rvt-namespace=default&rvt-method=getOrCreate&rvt-runner=default&rvt-key=${key}`;
  const answer = await fetch(`${gateway}/gateway/${type}/${path}?${query}`, { method: "POST", body: JSON.stringify(body), signal });
  if (!answer.ok) throw new Error(`${answer.status} ${await answer.text()}`);
  return (await answer.json()).output;
}

const call = (type, key, action, ...args) => post(type, key, `action/${action}`, { args });
const column = async (name, rows) => (await rows).map((row) => row[name]);

const KINDS = {
  "Rust state": {
    write: (key, id) => call("reminder", `state-${key}`, "fire", id, ""),
    read: (key) => column("message", call("reminder", `state-${key}`, "fired")),
  },
  "Rust schedule": {
    write: (key, id) => call("reminder", key, "after", 500, id),
    read: (key) => column("message", call("reminder", key, "fired")),
  },
  "Rust KV": {
    write: (key, id) => call("kvStore", key, "put", String(id), id),
    read: (key) => column(1, call("kvStore", key, "list", "")),
  },
  "Rust SQL": {
    choosesId: true,
    write: (key) => call("tenant", key, "add", "x"),
    read: (key) => column("id", call("tenant", key, "find", "x")),
  },
  "Rust queue": {
    write: (key, id) => post("queueWorker", key, "queue/jobs", { body: id }),
    read: (key) => column("body", call("queueWorker", key, "seen")),
  },
  "TypeScript state and SQL": {
    actors: 6,
    write: (key, id) => call("book", key, "add", id),
    read: (key) => call("book", key, "added"),
  },
  "TypeScript schedule": {
    write: (key, id) => call("book", `schedule-${key}`, "later", id),
    read: (key) => call("book", `schedule-${key}`, "fired"),
  },
};

function fail({ name, key }, why) {
  failed++;
  console.log(`FAIL ${name} ${key}: ${why}`);
}

/** Returns the number of answered writes. */
async function run(caller) {
  const answered = [];
  for (; !existsSync("ended"); await sleep(150 + 300 * Math.random())) {
    const id = ++lastId;
    try {
      const output = await caller.write(caller.key, id);
      answered.push(caller.choosesId ? output : id);
    } catch (error) {
      fail(caller, `${error.message} ${error.cause?.code ?? ""}`);
    }
  }
  // Schedules and queues take effect after their answer.
  let stored = [];
  for (let attempt = 0; attempt < 15 && stored.length < answered.length; attempt++) {
    await sleep(1000);
    stored = await caller.read(caller.key);
  }
  const listed = (ids) => ids.toSorted((a, b) => a - b).join();
  if (answered.length === 0 || listed(stored) !== listed(answered)) fail(caller, `answered ${listed(answered)}, but stored ${listed(stored)}`);
  return answered.length;
}

process.argv.slice(2).forEach(probe);
const callers = Object.entries(KINDS).flatMap(([name, kind]) => Array.from({ length: kind.actors ?? 2 }, (_, key) => ({ ...kind, name, key })));
for (const caller of callers) await caller.read(caller.key);
writeFileSync("begun", "");
const writes = await Promise.all(callers.map(run));
console.log(`${writes.reduce((sum, count) => sum + count)} writes were answered, ${failed} calls or checks failed`);
process.exit(failed === 0 ? 0 : 1);
