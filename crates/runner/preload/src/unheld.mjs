// Keeps a call from running again after output that cannot be held: child processes, and the clients of Bun and Deno.
//
// The first such output of an action or hook blocks the thread until its mark is committed. Its later calls begin with a mark.

import { createRequire, syncBuiltinESMExports } from "node:module";
import process from "node:process";
import { handlers } from "./handler.mjs";
import { calledGates } from "./senders.mjs";
import { words } from "./wrap.mjs";
/** @import { Handler } from "./handler.mjs" */
/** @import { Native } from "./wrap.mjs" */

/** @type {WeakSet<object>} The callbacks that have had such output. */
const unheldCallbacks = new WeakSet();
/** Whether the process has made an object through which any action may send unnoticed. */
let hasUnheldChannel = false;

/** @type {(callback: object, isAction: boolean) => boolean} */
export const needsMarkFirst = (callback, isAction) => (hasUnheldChannel && isAction) || unheldCallbacks.has(callback);

/** @param {Handler} handler */
function markCall({ gate, call, callback, isRunning }) {
  if (!isRunning || !call || !callback) return;
  unheldCallbacks.add(callback);
  gate.marks.blockUntil(call);
}

function noteUnheldOutput() {
  const handler = handlers.getStore();
  if (handler?.isRunning) markCall(handler);
  // It may be the job of a call in a shared queue.
  else if (handler?.guest) markCall(handler.guest);
}

function noteUnheldChannel() {
  if (!hasUnheldChannel) for (const { marks } of calledGates) marks.blockUntil(marks.lastRunning);
  hasUnheldChannel = true;
}

/**
 * @param {Native} object
 * @param {string} names Of its methods. Without any, all are meant.
 * @param {() => void} note
 */
function beforeMethods(object, names, note) {
  if (!object) return;
  for (const name of names ? words(names) : Object.getOwnPropertyNames(object)) {
    const { value, writable } = Object.getOwnPropertyDescriptor(object, name) ?? {};
    if (!writable || typeof value !== "function" || name === "constructor") continue;
    object[name] = new Proxy(value, { apply: (method, self, args) => (note(), Reflect.apply(method, self, args)) });
  }
}

/**
 * Bun does not export the class of its queries. This query never runs.
 * @param {Native} Bun
 */
function queryPrototype(Bun) {
  try {
    return Object.getPrototypeOf(new Bun.SQL("sqlite://:memory:")`SELECT 1`);
  } catch {
    return undefined;
  }
}

export function wrapUnheld() {
  const children = createRequire(process.execPath)("node:child_process");
  beforeMethods(children.ChildProcess.prototype, "spawn", noteUnheldOutput);
  beforeMethods(children, "exec execFile execFileSync execSync spawn spawnSync", noteUnheldOutput);
  syncBuiltinESMExports();
  /** @type {Native} */
  const { Bun, Deno } = globalThis;
  if (Bun) {
    beforeMethods(Bun, "spawn spawnSync", noteUnheldOutput);
    beforeMethods(Bun, "connect", noteUnheldChannel);
    for (const object of [Bun.RedisClient?.prototype, Bun.S3Client, Bun.S3Client?.prototype]) beforeMethods(object, "", noteUnheldOutput);
    for (const lazy of [Bun.$.ShellPromise?.prototype, queryPrototype(Bun)]) beforeMethods(lazy, "catch execute finally run then", noteUnheldOutput);
  }
  beforeMethods(Deno?.Command?.prototype, "", noteUnheldOutput);
  beforeMethods(Deno, "connect connectTls", noteUnheldChannel);
}
