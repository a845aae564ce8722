// Compares the CPU time that runners with different preloads need for a call.
//
//   node cost.mjs GATEWAY PRELOAD...
//
// Copy it to a folder with `rivetkit`. Each preload gets a runner, and they take turns in each round.

import { spawn } from "node:child_process";
import path from "node:path";
import { actor, setup } from "rivetkit";
import { db } from "rivetkit/db";

const [ROUNDS, CALLS, CALLERS] = [9, 200, 4];
/** The action of each workload, and the number of objects in its state. */
const WORKLOADS = [["read", 0], ["increment", 0], ["insert", 0], ["read", 1000], ["increment", 1000], ["read", 10_000]];

function serve() {
  const subject = actor({
    createState: (c) => ({ count: 0, items: Array.from({ length: parseInt(c.key[0]) }, (_, id) => ({ id, text: `item ${id}`, done: false })) }),
    db: db({ onMigrate: async (sql) => void (await sql.execute("CREATE TABLE IF NOT EXISTS items (n)")) }),
    options: { noSleep: true },
    actions: {
      read: (c) => c.state.count,
      increment: (c) => ++c.state.count,
      insert: (c) => c.db.execute("INSERT INTO items VALUES (?)", 1),
      cpu: () => process.cpuUsage().user + process.cpuUsage().system,
    },
  });
  setup({ use: { subject } }).start();
}

/**
 * @param {string} gateway
 * @param {string[]} preloads
 */
async function compare(gateway, preloads) {
  /** @type {(pool: number, key: string, action: string) => Promise<number>} */
  const call = async (pool, key, action) => {
    const query = `rvt-namespace=default&rvt-method=getOrCreate&rvt-runner=pool-${pool}&rvt-key=${key}-${pool}`;
    const answer = await fetch(`${gateway}/gateway/subject/action/${action}?${query}`, { method: "POST", body: '{"args":[]}' });
    if (!answer.ok) throw new Error(await answer.text());
    return JSON.parse(await answer.text()).output;
  };
  for (const [pool, preload] of preloads.entries()) {
    const env = { ...process.env, RIVET_ENDPOINT: gateway, RIVET_POOL: `pool-${pool}`, RIVET_RUN_SERVICES: "0" };
    const runner = spawn(process.execPath, ["--import", path.resolve(preload), import.meta.filename], { env, stdio: "ignore" });
    process.on("exit", () => runner.kill("SIGKILL"));
    while (runner.exitCode === null && !(await call(pool, "0", "cpu").catch(() => 0))) await new Promise((next) => setTimeout(next, 200));
  }
  for (const [action, objects] of WORKLOADS) {
    const times = preloads.map(() => /** @type {number[]} */ ([]));
    for (let round = 0; round <= ROUNDS; round++) {
      for (const pool of preloads.keys()) {
        const before = await call(pool, "0", "cpu");
        const callers = Array.from({ length: CALLERS }, async (_, caller) => {
          for (let i = 0; i < CALLS / CALLERS; i++) await call(pool, `${objects}-${caller}`, `${action}`);
        });
        await Promise.all(callers);
        // The first round warms up.
        if (round > 0) times[pool].push(Math.round(((await call(pool, "0", "cpu")) - before) / CALLS));
      }
    }
    const shown = times.map((all) => all.sort((a, b) => a - b)).map((all) => `${all[ROUNDS >> 1]} µs (${all[0]} to ${all.at(-1)})`);
    console.log(`${action}, ${objects} objects: ${shown.join(", ")}`);
  }
  process.exit(0);
}

if (process.argv.length > 2) await compare(process.argv[2], process.argv.slice(3));
else serve();
