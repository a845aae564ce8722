// Compares the rate of durable increments under the preloads of several programs, in turns, on the same three nodes.
//
//   node compare.mjs NODE_MODULES PROGRAM OTHER_PROGRAM...
//
// The nodes are those of PROGRAM. Variables: ROUNDS (default 5), TURN_SECONDS (4), PORT (17400).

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
assert.ok(programs.length > 1, "Give a folder node_modules with RivetKit, and at least two programs.");
const { ROUNDS = 5, TURN_SECONDS = 4, PORT = 17400 } = process.env;
const [cwd, gateway] = [fs.mkdtempSync(path.join(os.tmpdir(), "clinch-compare-")), `http://127.0.0.1:${PORT}`];
fs.symlinkSync(modules, path.join(cwd, "node_modules"));
fs.writeFileSync(
  path.join(cwd, "server.mjs"),
  `import { actor, setup } from "rivetkit";
  setup({ use: { tally: actor({ state: { n: 0 }, options: { noSleep: true }, actions: { add: (c) => ++c.state.n } }) } }).start();`,
);

/** @type {(pool: number, callers: number) => Promise<number>} Increments a second, with one actor for each caller. */
async function rate(pool, callers) {
  const began = performance.now();
  let count = 0;
  await Promise.all(Array.from({ length: callers }, async (_, key) => {
    const url = `${gateway}/gateway/tally/action/add?rvt-namespace=default&rvt-method=getOrCreate&rvt-runner=${pool}&rvt-key=${pool},${key}`;
    for (; performance.now() < began + 1000 * Number(TURN_SECONDS); count++) {
      const [response] = await once(http.request(url, { method: "POST" }).end('{"args":[]}'), "response");
      assert.equal(response.statusCode, 200, await text(response));
    }
  }));
  return Math.round((1000 * count) / (performance.now() - began));
}

const nodes = spawn(programs[0], ["up", "--nodes", "3", "--base-port", `${PORT}`, "--dir", "data"], { cwd, stdio: "ignore" });
const ended = once(nodes, "exit");
const runners = programs.map((program, pool) =>
  spawn(program, ["runner", "--endpoint", gateway, "--pool", `${pool}`, "--", process.execPath, "server.mjs"], { cwd, stdio: "ignore" }),
);
try {
  const listed = () => fetch(`${gateway}/runners`).then((response) => response.text(), () => "");
  for (let seconds = 0; (await listed()).match(/"durable":true/g)?.length !== programs.length; await delay(1000)) {
    assert.ok(++seconds < 90, "The durable runners have not connected.");
  }
  const pools = [...programs.keys()];
  for (const pool of pools) await rate(pool, 32);
  for (const callers of [8, 32]) {
    const rates = programs.map(() => /** @type {number[]} */ ([]));
    for (let round = 0; round < Number(ROUNDS); round++) {
      for (const pool of pools.reverse()) rates[pool].push(await rate(pool, callers));
    }
    for (const [pool, all] of rates.entries()) {
      console.log(`${callers} callers, ${programs[pool]}: median ${all.toSorted((a, b) => a - b)[all.length >> 1]}/s of ${all.join(", ")}`);
    }
  }
} finally {
  for (const runner of runners) runner.kill("SIGKILL");
  nodes.kill();
  await ended;
  fs.rmSync(cwd, { recursive: true, force: true });
}
