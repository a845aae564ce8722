// What the preload needs from RivetKit, and what it does with a version that lacks it.

import { subscribe } from "node:diagnostics_channel";
import { writeSync } from "node:fs";
import process from "node:process";
import { warn, words } from "./wrap.mjs";
/** @import { Native } from "./wrap.mjs" */

/** The versions of RivetKit with which the preload is tested. */
const TESTED = ["3.0.0", "2.3.19", "2.3.11"];

export const KV_READS = "batchGet get listPrefix listRange";
export const KV_WRITES = "batchDelete batchPut delete deleteRange put";
export const SCHEDULE_READS = "cronGet cronList get list";
export const SCHEDULE_WRITES = "after at cancel cronDelete cronEvery cronSet";

/** The classes and methods of the native module that the preload calls or wraps. */
const NEEDS = {
  ActorContext: `actorId beginStateTransaction broadcast clearRuntimeState conns destroy inspectorSnapshot
    requestSave requestSaveAndWait restartRunHandler runtimeState saveState saveStateAndWorkflowBatch schedule sleep
    sql state waitUntil`,
  ConnHandle: "disconnect isHibernatable send setState",
  CoreRegistry: "handleServerlessRequest register serve serveListener shutdown",
  HttpResponseBodyStream: "end error write",
  JsActorStateTransaction: "commit execute rollback",
  JsNativeDatabase: "beginTransaction exec execute executeBatch metrics query run",
  JsSqliteTransaction: "commit exec execute rollback",
  Kv: `${KV_READS} ${KV_WRITES}`,
  NapiActorFactory: "",
  Queue: "completePersisted enqueueAndWait maxSize nextBatch reset send waitForNames",
  QueueMessage: "complete id name",
  Schedule: `${SCHEDULE_READS} ${SCHEDULE_WRITES}`,
  WebSocket: "close send setEventCallback",
};

/** The classes that a version may lack, if it also lacks the method of `ActorContext` that leads to them. */
const OPTIONAL = new Map([["Kv", "kv"], ["Queue", "queue"], ["QueueMessage", "queue"]]);

/** What this version of RivetKit has. */
export const features = {
  /** Whether it fits, and the runner has told its node so. */
  isDurable: false,
  queues: true,
  /** Without them, a response leaves whole. */
  streams: true,
  /** Before 2.3.19, `onDestroy` may also follow a crash or a refused commit, after which the actor lives on. */
  certainDestroy: true,
  /** Before 2.3.19, a stop may hit a later generation than its own. */
  exactStops: true,
  /** Since 3.0.0, an actor hangs for a minute if a schedule becomes due while RivetKit saves it. */
  hangsInSaves: true,
  /** Since 3.0.0, a shutdown stops all actors at once, at whatever pace their pool has. */
  stopsItsActors: true,
  /**
   * RivetKit asks for a save one turn of the event loop after a change, and sets a flag until then.
   * As long as that flag has not been seen, every output waits for that turn.
   */
  flagSeen: false,
};

/**
 * Ends the process. After an exception RivetKit would go on with its WebAssembly runtime.
 * @param {string} misfit
 */
export function refuseVersion(misfit) {
  writeSync(
    2,
    `clinch: this version of RivetKit cannot be made durable, because ${misfit}; use RivetKit ` +
      "3.0.0 or 2.3.19, or pass --no-preload to run it without durable state.\n",
  );
  process.exit(1);
}

/** Ends the process if the version of its program cannot be ranked. RivetKit takes only its first digits, and 32 bits of those. */
export function checkProgramVersion() {
  for (const name of ["RIVET_ENVOY_VERSION", "RIVET_NODE_VERSION"]) {
    const version = process.env[name] || "1";
    if (/^\s*\+?\d+\s*$/.test(version) && Number(version) < 2 ** 32) continue;
    writeSync(2, `clinch: ${name} is ${JSON.stringify(version)}, so a later build could rank lower. Use a whole number up to ${2 ** 32 - 1}.\n`);
    process.exit(1);
  }
}

/**
 * @param {Native} native
 * @param {string} type
 */
function mayLack(native, type) {
  const method = OPTIONAL.get(type);
  return method ? !native.ActorContext?.prototype[method] : type === "HttpResponseBodyStream";
}

/** The versions that need no warning, or no further one. */
const knownVersions = new Set(TESTED);

/** @param {string} version */
export function warnIfUntested(version = "of an unknown version") {
  if (knownVersions.has(version)) return;
  knownVersions.add(version);
  warn(`the preload is untested with RivetKit ${version}. It has found all methods that it needs, but durability is tested only with ${TESTED.join(", ")}.`);
}

/** @param {Native} native */
export function checkNeeds(native) {
  const missing = Object.entries(NEEDS).flatMap(([type, methods]) => {
    if (typeof native[type] !== "function") return mayLack(native, type) ? [] : [type];
    const absent = words(methods).filter((name) => !native[type].prototype[name]);
    return absent.map((name) => `${type}.${name}`);
  });
  const more = missing.length > 3 ? ` and ${missing.length - 3} more` : "";
  if (missing.length > 0) {
    refuseVersion(`its native module lacks ${missing.slice(0, 3).join(", ")}${more}`);
  }
}

/** RivetKit connects from JavaScript only if it has no native module, so nothing can be wrapped. */
export function warnOfPlainRunner() {
  let hasWarned = false;
  /** @param {any} message */
  const check = ({ request }) => {
    if (hasWarned || !/\/(runners|envoys)\/connect\?/.test(request?.path)) return;
    hasWarned = true;
    warn("this runner is not durable, so its node refuses it unless its pool allows that. Use RivetKit 3.0.0 or 2.3.19 with its native runtime, or pass --no-preload.");
  };
  for (const channel of ["undici:request:create", "http.client.request.start"]) subscribe(channel, check);
}
