// Ends a runner whose event loop is blocked. RivetKit's native thread would go on answering the node's pings.

import { createRequire } from "node:module";
import process from "node:process";
import { Worker } from "node:worker_threads";
import { warn } from "./wrap.mjs";

/** What an action gets beyond its timeout, which is 60 s by default. */
const MARGIN_S = 5;
let defaultLimitS = 60 + MARGIN_S;
/** @type {Int32Array | undefined} The seconds since the event loop has last made progress. */
let blockedSeconds;

/** An action may block for as long as its timeout. */
export function noteActionTimeout(timeoutMs = 0) {
  defaultLimitS = Math.max(defaultLimitS, Math.ceil(timeoutMs / 1000) + MARGIN_S);
}

/** Several blocking actions can follow each other without a timer between them. */
export function noteProgress() {
  if (blockedSeconds && blockedSeconds[0] > 0) Atomics.store(blockedSeconds, 0, 0);
}

/**
 * Runs in its own thread, so it uses nothing around it. It counts its ticks, because the whole process may be paused.
 * @param {NodeJS.Require} load
 */
function watchEventLoop(load) {
  const { missed, limit, pid } = load("node:worker_threads").workerData;
  setInterval(() => {
    if (Atomics.add(new Int32Array(missed), 0, 1) !== limit) return;
    const cause = `clinch: this runner ends, because its event loop has been blocked for ${limit} s.`;
    try {
      load("node:fs").writeSync(2, `${cause} Move long computations to a worker thread, or raise CLINCH_BLOCKED_SECONDS.\n`);
    } finally {
      load("node:process").kill(pid, "SIGKILL");
      // The first process of a container cannot kill itself.
      const session = new (load("node:inspector").Session)();
      session.connectToMainThread();
      session.post("Runtime.evaluate", { expression: "process.reallyExit(1)" });
    }
  }, 1000);
}

/** A breakpoint blocks the event loop, too. */
function isDebugged() {
  try {
    return process.execArgv.some((flag) => flag.startsWith("--inspect")) || Boolean(createRequire(process.execPath)("node:inspector").url());
  } catch {
    return false;
  }
}

let hasWatchdog = false;

export function startWatchdog() {
  const given = process.env.CLINCH_BLOCKED_SECONDS || `${defaultLimitS}`;
  const isValid = /^\d{1,9}$/.test(given);
  const limit = isValid ? Number(given) : defaultLimitS;
  if (hasWatchdog || limit === 0 || isDebugged()) return;
  hasWatchdog = true;
  if (!isValid) warn(`CLINCH_BLOCKED_SECONDS is ${JSON.stringify(given)}, so ${limit} is used: give whole seconds, or 0 for no limit`);
  /** @param {unknown} error */
  const giveUp = (error) => warn(`this runner cannot end itself if its event loop blocks: ${error}`);
  try {
    const missed = (blockedSeconds = new Int32Array(new SharedArrayBuffer(4)));
    const code = `import("node:module").then(({ createRequire }) => (${watchEventLoop})(createRequire(${JSON.stringify(process.execPath)})))`;
    // Without the preloads of the program.
    new Worker(code, { eval: true, env: {}, execArgv: [], workerData: { missed: missed.buffer, limit, pid: process.pid } }).on("error", giveUp).unref();
    setInterval(() => Atomics.store(missed, 0, isDebugged() ? -(2 ** 31) : 0), 500).unref();
  } catch (error) {
    giveUp(error);
  }
}
