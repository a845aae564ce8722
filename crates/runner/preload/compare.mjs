// Compares two programs in turns, each with its own nodes and preload: the CPU time of a durable increment, and the rate of a contended SQL actor.
//
//   node compare.mjs NODE_MODULES OLD_PROGRAM NEW_PROGRAM
//
// It needs Linux. Variables: ROUNDS (default 13), TURN_SECONDS (3), NODES (3), PORT (17400).

import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import { once } from "node:events";
import fs from "node:fs";
import http from "node:http";
import os from "node:os";
import path from "node:path";
import { text } from "node:stream/consumers";
import { setTimeout as delay } from "node:timers/promises";

const [modules, ...programs] = process.argv.slice(2).map((file) => path.resolve(file));
assert.equal(programs.length, 2, "Give a folder node_modules with RivetKit, and two programs.");
const { ROUNDS = 13, TURN_SECONDS = 3, NODES = 3, PORT = 17400 } = process.env;
/** The unit of the times in /proc. */
const TICK_US = 10_000;
const cwd = fs.mkdtempSync(path.join(os.tmpdir(), "clinch-compare-"));
fs.symlinkSync(modules, path.join(cwd, "node_modules"));
fs.writeFileSync(
  path.join(cwd, "server.mjs"),
  `import { actor, setup } from "rivetkit";
  import { db } from "rivetkit/db";
  const options = { noSleep: true };
  const tally = actor({ state: { n: 0 }, options, actions: { add: (c) => ++c.state.n, pid: () => process.pid } });
  const wallet = actor({
    db: db({ onMigrate: (sql) => sql.execute("CREATE TABLE IF NOT EXISTS wallet AS SELECT 0 AS n") }),
    options,
    // Each call changes the row, also if calls interleave. A lost update would need no commit.
    actions: { add: (c) => c.db.execute("SELECT n FROM wallet").then(() => c.db.execute("UPDATE wallet SET n = n + 1")) },
  });
  setup({ use: { tally, wallet } }).start();`,
);

/** @typedef {{ gateway: string, runner: number, nodes: number[] }} Cluster With the ids of its processes. */

/** @type {(() => unknown)[]} */
const stops = [];

/** @type {(gateway: string, type: string, key: number, action: string) => Promise<string>} */
async function call(gateway, type, key, action) {
  const url = `${gateway}/gateway/${type}/action/${action}?rvt-namespace=default&rvt-method=getOrCreate&rvt-runner=default&rvt-key=${key}`;
  const [response] = await once(http.request(url, { method: "POST" }).end('{"args":[]}'), "response");
  const body = await text(response);
  assert.equal(response.statusCode, 200, body);
  return body;
}

/** @type {(program: string, index: number) => Promise<Cluster>} */
async function start(program, index) {
  const port = Number(PORT) + 20 * index;
  const gateway = `http://127.0.0.1:${port}`;
  const up = spawn(program, ["up", "--nodes", `${NODES}`, "--base-port", `${port}`, "--dir", `data-${index}`], { cwd, stdio: ["ignore", "pipe", "ignore"] });
  const ended = once(up, "exit");
  stops.push(() => (up.kill(), ended));
  const [ready] = await Promise.race([once(up.stdout, "data"), ended]);
  const nodes = Array.from(`${ready}`.matchAll(/pid (\d+)/g), ([, pid]) => Number(pid));
  assert.equal(nodes.length, Number(NODES), `The nodes have not started: ${ready}`);
  const runner = spawn(program, ["runner", "--endpoint", gateway, "--", process.execPath, "server.mjs"], { cwd, stdio: "ignore" });
  stops.unshift(() => runner.kill("SIGKILL"));
  for (let seconds = 0; !(await (await fetch(`${gateway}/runners`)).text()).includes('"durable":true'); await delay(1000)) {
    assert.ok(++seconds < 90, "The durable runner has not connected.");
  }
  return { gateway, nodes, runner: JSON.parse(await call(gateway, "tally", 0, "pid")).output };
}

/** @type {(pid: number) => number} The CPU time of a process so far, in µs. */
function cpuOf(pid) {
  const [user, system] = fs.readFileSync(`/proc/${pid}/stat`, "utf8").split(") ")[1].split(" ").slice(11).map(Number);
  return TICK_US * (user + system);
}

/** @type {(cluster: Cluster, type: string, keys: number[]) => Promise<Record<string, number>>} One turn, with a caller for each of the keys. */
async function turn({ gateway, runner, nodes }, type, keys) {
  const [began, before] = [performance.now(), [runner, ...nodes].map(cpuOf)];
  let count = 0;
  await Promise.all(keys.map(async (key) => {
    for (; performance.now() < began + 1000 * Number(TURN_SECONDS); count++) await call(gateway, type, key, "add");
  }));
  const used = [runner, ...nodes].map((pid, at) => (cpuOf(pid) - before[at]) / count);
  return { "µs of the runner": used[0], "µs of runner and nodes": used.reduce((a, b) => a + b), "calls a second": (1000 * count) / (performance.now() - began) };
}

/** @type {(values: number[], part: number) => number} */
const quantile = (values, part) => values.toSorted((a, b) => a - b)[Math.floor(values.length * part)];

try {
  const clusters = [await start(programs[0], 0), await start(programs[1], 1)];
  /** @type {[string, string, number[]][]} */
  const workloads = [["increments of 8 actors", "tally", [...Array(8).keys()]], ["SELECT and UPDATE, 16 callers of one actor", "wallet", Array(16).fill(0)]];
  for (const [name, type, keys] of workloads) {
    /** @type {Record<string, number>[][]} */
    const [olds, news] = [[], []];
    // The first two rounds warm up.
    for (let round = -2; round < Number(ROUNDS); round++) {
      for (const at of round % 2 ? [0, 1] : [1, 0]) {
        const result = await turn(clusters[at], type, keys);
        if (round >= 0) [olds, news][at].push(result);
      }
    }
    console.log(name);
    for (const measure of Object.keys(olds[0])) {
      const [before, after] = [olds, news].map((all) => Math.round(quantile(all.map((one) => one[measure]), 0.5)));
      const ratios = news.map((one, round) => one[measure] / olds[round][measure]);
      const [low, median, high] = [0.25, 0.5, 0.75].map((part) => quantile(ratios, part).toFixed(2));
      console.log(`  ${measure}: old ${before}, new ${after}, median ratio ${median} (quartiles ${low} and ${high})`);
    }
  }
} finally {
  for (const stop of stops) await stop();
  fs.rmSync(cwd, { recursive: true, force: true });
}
