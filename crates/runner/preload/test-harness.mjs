// The node, the runners and the counting of results for the tests of the preload.
//
//   PROGRAM=/path/to/clinch RIVETKIT=/folder/with/node_modules PORT=21000 node test.mjs [WORDS]
//
// It uses the TCP ports PORT to PORT + 2, and the UDP port PORT + 1000. With WORDS, only the tests
// whose name matches that pattern run. Other variables:
//
//   REPOSITORY its root, if this folder is a copy
//   RUNTIME    the program `bun` or `deno`, for the runners; default: this Node.js
//   VERSION    of RivetKit; default: 3.0.0
//   VERBOSE=1  shows what the processes print

import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import { EventEmitter, once } from "node:events";
import fs from "node:fs";
import { createRequire } from "node:module";
import os from "node:os";
import path from "node:path";
import readline from "node:readline";
import { setTimeout as delay } from "node:timers/promises";
import { Relay } from "./test-relay.mjs";

export const { PROGRAM = "", RIVETKIT = "", RUNTIME, VERBOSE, VERSION = "3.0.0" } = process.env;
if (!PROGRAM || !RIVETKIT) throw new Error("Set PROGRAM and RIVETKIT; see the top of test-harness.mjs.");
export const PORT = Number(process.env.PORT ?? 21000);
const REPOSITORY = process.env.REPOSITORY ?? path.join(import.meta.dirname, "../../..");
const TEST_MS = 40_000;
/** How long a process gets to start or to end. The whole run has no limit of its own. */
const PROCESS_MS = 30_000;

process.env.RIVET_LOG_LEVEL ??= "silent";
// RivetKit would make one for each failed statement, which is slow.
delete process.env.RUST_BACKTRACE;
const require = createRequire(path.resolve(RIVETKIT, "index.js"));
export const client = require("rivetkit/client").createClient({ endpoint: `http://127.0.0.1:${PORT}` });
export const relay = new Relay(require("ws"), PORT).setMaxListeners(0);
export const folder = fs.mkdtempSync(path.join(os.tmpdir(), "clinch-preload-"));
// A copy, so that a test can load the original beside it.
fs.copyFileSync(new URL("durable.mjs", import.meta.url), path.join(folder, "durable.mjs"));
export const PRELOAD = `--import=${path.join(folder, "durable.mjs")}`;

// ---- Processes ----

/** @typedef {import("node:child_process").ChildProcessWithoutNullStreams & { lines: string[], ended: Promise<any[]> }} Child */

let actorsFile = "";
/** @type {Child | undefined} */
let node;
const children = new Set();
/** Emits each line that a runner prints. */
const printed = new EventEmitter().setMaxListeners(0);

/** @type {(source: string | Buffer) => string} */
export function importOption(source) {
  return `--import=data:text/javascript;base64,${Buffer.from(source).toString("base64")}`;
}

/** @type {(command: string, args: string[], env?: object) => Child} */
export function start(command, args, env = {}) {
  const child = /** @type {Child} */ (spawn(command, args, { cwd: folder, env: { ...process.env, ...env } }));
  children.add(child);
  child.lines = [];
  child.ended = once(child, "close").finally(() => children.delete(child));
  for (const input of [child.stdout, child.stderr]) {
    readline.createInterface({ input }).on("line", (line) => {
      if (VERBOSE) console.log(`  | ${line.slice(0, 400)}`);
      child.lines.push(line);
      printed.emit("line", line);
    });
  }
  return child;
}

/** @type {(options: string, env?: object) => Child} */
export function startRunner(options, env = {}) {
  const preloads = options.replaceAll("--import=", "--preload=").split(" ").filter(Boolean);
  const flags = RUNTIME?.endsWith("deno") ? ["run", "--allow-all", ...preloads] : RUNTIME ? preloads : [];
  return start(RUNTIME ?? process.execPath, [...flags, actorsFile], {
    NODE_OPTIONS: RUNTIME ? "" : options,
    RIVET_ENDPOINT: `http://127.0.0.1:${PORT + 1}`,
    RIVET_RUN_SERVICES: "0",
    ...env,
  });
}

/** @type {(options: string, env?: object) => Promise<Child>} */
export async function connectRunner(options, env) {
  const runner = startRunner(options, env);
  const ended = runner.ended.then(() =>
    assert.fail(`The runner ended: ${runner.lines.join("\n")}`),
  );
  const connected = Promise.race([once(relay, "runner admitted"), ended]);
  await limited(connected, PROCESS_MS, () => `the runner did not connect: ${runner.lines}`).catch(async (error) => {
    // If it connected later, it would take the actors of the next tests.
    await kill(runner);
    throw error;
  });
  return runner;
}

/** @type {(child: Child) => Promise<void>} */
export async function kill(child) {
  child.kill("SIGKILL");
  await limited(child.ended, PROCESS_MS, () => "the killed runner did not end");
}

async function setUp() {
  fs.mkdirSync(path.join(folder, "node_modules"));
  fs.symlinkSync(path.resolve(RIVETKIT, `node_modules/rivetkit-${VERSION}`), path.join(folder, "node_modules/rivetkit"));
  for (const name of ["undici", "@opentelemetry", "@sentry"]) fs.symlinkSync(path.resolve(RIVETKIT, "node_modules", name), path.join(folder, "node_modules", name));
  fs.writeFileSync(path.join(folder, "package.json"), "{}");
  for (const file of [actorsFile, "test-fault-actors.mjs", "test-load-actors.mjs", "test-speed-actors.mjs", "test-work-actors.mjs", "test-workflow-actors.mjs", "test-programs.mjs", "test-rule-actors.mjs"]) {
    fs.copyFileSync(new URL(file, import.meta.url), path.join(folder, file));
  }
  const page = fs.readFileSync(path.join(REPOSITORY, "docs/reference/preload.md"), "utf8");
  fs.writeFileSync(path.join(folder, "error-reports.mjs"), page.split("### Error reports")[1].split(/```\w*/)[1]);
  await restartCluster();
  await relay.listen(PORT + 1);
}

/** Starts a node without any data, in place of the last one. */
export async function restartCluster() {
  if (node) await kill(node);
  fs.rmSync(path.join(folder, "data"), { recursive: true, force: true });
  const ports = ["--port", `${PORT}`, "--listen-port", `${PORT + 1000}`];
  node = start(path.resolve(PROGRAM), ["dev", "--dir", "data", ...ports, "--json"]);
  const { lines } = node;
  const ended = node.ended.then(() => assert.fail(`Clinch ended: ${lines.join("\n")}`));
  await limited(Promise.race([once(node.stdout, "data"), ended]), PROCESS_MS, () => `Clinch did not start: ${lines}`);
  // The controls are plain runners.
  const allowed = await fetch(`http://127.0.0.1:${PORT}/pools/default`, { method: "PUT", body: '{"allow_plain":true}' });
  assert.ok(allowed.ok, await allowed.text());
}

/** @type {(check: (text: string) => boolean) => Promise<string>} Resolves with the first line from now on that passes a check. */
export function line(check) {
  return new Promise((resolve) => {
    printed.on("line", function listener(text) {
      if (!check(text)) return;
      printed.off("line", listener);
      resolve(text);
    });
  });
}

// ---- Running tests ----

const results = { passed: 0, failed: 0 };
/** RivetKit 2.3.11 reads a response to its end before it sends it, so an endless one fills its memory. It has no ray ids. */
const isPossible = (/** @type {string} */ name) => VERSION !== "2.3.11" || !/stream|stalled reader|a callback/.test(name);
/** @type {(name: string) => boolean} */
export const isChosen = (name) => isPossible(name) && new RegExp(process.argv[2] ?? "").test(name);

/** @type {<T>(promise: Promise<T>, ms?: number, problem?: () => string) => Promise<T>} */
export function limited(promise, ms = TEST_MS, problem = () => "no result") {
  const late = delay(ms).then(() => assert.fail(`after ${ms} ms, ${problem()}`));
  return Promise.race([promise, late]);
}

/** @type {(name: string, body: (name: string) => Promise<unknown>, ms?: number) => Promise<void>} */
export async function test(name, body, ms) {
  if (!isChosen(name)) return;
  try {
    await limited(body(name), ms);
    results.passed++;
    console.log(`ok    ${name}`);
  } catch (/** @type {any} */ error) {
    results.failed++;
    console.log(`FAIL  ${name}: ${error.message}`);
  }
}

/** @type {(problem?: any) => void} */
function finish(problem) {
  if (problem) {
    results.failed++;
    console.log(`FAIL  ${problem.stack ?? problem}`);
  }
  for (const child of children) child.kill("SIGKILL");
  fs.rmSync(folder, { recursive: true, force: true, maxRetries: 5 });
  console.log(`${results.passed} passed, ${results.failed} failed`);
  process.exit(results.failed > 0 ? 1 : 0);
}

/**
 * @param {string} file The program of the runners.
 * @param {() => Promise<void>} main
 */
export function runTests(file, main) {
  actorsFile = file;
  for (const signal of ["SIGINT", "SIGTERM"]) process.on(signal, () => finish(`got ${signal}`));
  process.on("uncaughtException", finish);
  setUp().then(main).then(() => finish(), finish);
}
