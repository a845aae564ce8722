// Tells the node what only the runner knows: why code has failed, which handlers run for long, and what they wait for.
//
// Invariant: no handler waits for a report, and a report that is lost or refused has no other effect. Of a URL it has only the actor or the host.

import { Buffer } from "node:buffer";
import { askNode } from "./serving.mjs";
/** @import { Gate } from "./gate.mjs" */
/** @import { Handler } from "./handler.mjs" */
/** @import { Native } from "./wrap.mjs" */

/** The time between two reports, which is also the age from which a handler is in them. */
const REPORT_MS = 1000;
/** How many failures, handlers, and requests of one handler a report describes. Further failures are only counted. */
const [FAILURES_MAX, RUNNING_MAX, WAITS_MAX] = [32, 100, 3];
/** A start that has failed never ends here. The node gives it up after this time. */
const START_MAX_MS = 60_000;
/** What `onRequest` may take: the default timeout of an action. */
const REQUEST_MS = 60_000;

/** @type {Native[]} */
let unreported = [];
/** @type {NodeJS.Timeout | undefined} */
let reporter;

/** @type {(text: string) => string} A node refuses JSON with half of a character. */
export const wellFormed = (text) => Buffer.from(text).toString();

/** @type {(ctx: { key(): Native[] }) => string[]} */
export const keyOf = (ctx) => ctx.key().map((part) => part.stringValue ?? part.numberValue);

/** @param {Native} ctx Returns what stands for it in a report, also after the end of its actor. */
export function identityOf(ctx) {
  const [actorId, name, key] = [ctx.actorId(), ctx.name(), ctx.key()];
  return { actorId: () => actorId, name: () => name, key: () => key };
}

/** @type {(wait: { url: string }) => string} */
function calleeOf({ url }) {
  const { host, pathname, searchParams } = new URL(URL.canParse(url) ? url : "x:");
  const [, name, what = "onRequest"] = /\/gateway\/([^/@]+)[^/]*\/(?:(?:action|queue)\/([^/]+)|request)/.exec(pathname) ?? [];
  const [namespace, key] = ["namespace", "key"].map((part) => searchParams.get(`rvt-${part}`)?.replace(/\\(.)|,/g, (_, escaped) => escaped ?? "/") ?? "");
  return name ? `\`${what}\` of ${namespace ? `${namespace}/${name}/${key}` : name}` : `a request to ${host}`;
}

/** @type {(ctx: Native, what: string, waits?: Iterable<{ url: string }>) => object} */
const about = (ctx, what, waits = []) => ({ actor: ctx.actorId(), name: ctx.name(), key: keyOf(ctx).map(String), what, callees: [...waits].slice(0, WAITS_MAX).map(calleeOf) });

/**
 * @param {Native} ctx
 * @param {{ kind: string, what: string }} source
 * @param {{ code: string, cause?: string, stack?: string, record?: string, count?: number }} failure
 * @param {Iterable<{ url: string }>} [waits] The requests that have led to it.
 */
export function reportFailure(ctx, { kind, what }, failure, waits) {
  try {
    const same = unreported.length >= FAILURES_MAX && unreported.findLast((one) => one.kind === kind && one.name === ctx.name());
    if (same) same.count += failure.count ?? 1;
    else unreported.push({ ...about(ctx, what, waits), kind, count: 1, ...failure });
  } catch {
    // The handler must end as it would without the report.
  }
}

/**
 * RivetKit answers the caller at the timeout, and lets the handler run on.
 * @param {Native} ctx
 * @param {Handler} handler
 */
export function noteTimeout(ctx, handler) {
  const { began, timeoutMs, waits, failedCall } = handler;
  if (handler.hasTimedOut || Date.now() - began < timeoutMs) return;
  handler.hasTimedOut = true;
  reportFailure(ctx, handler, { code: "actor.action_timed_out", cause: `it has not ended within ${timeoutMs} ms` }, waits?.size ? waits : failedCall);
}

/** @type {(handler: Handler) => number} A call that awaits something blocks no other, so it is not stuck before this time. */
const timeoutOf = ({ what, timeoutMs }) => (what === "onRequest" ? REQUEST_MS : Number.isFinite(timeoutMs) ? Math.min(Math.ceil(timeoutMs), 2 ** 32 - 1) : 0);

/** @param {Map<string, Gate[]>} gates */
export function startReports(gates) {
  let [hadRunning, isSending] = [false, false];
  const runner = Math.random().toString(36);
  const report = async () => {
    const all = [];
    for (const [{ ctx, handlers }] of gates.values()) {
      for (const handler of ctx ? handlers : []) {
        noteTimeout(ctx, handler);
        // `run` lasts as long as the actor, so only its requests count.
        const [{ began = Infinity } = {}] = handler.what === "run" ? (handler.waits ?? []) : [handler];
        const ms = Date.now() - began;
        if (ms >= REPORT_MS && (handler.kind !== "start" || ms < START_MAX_MS)) all.push({ ctx, handler, began, ms });
      }
    }
    if (isSending || !(hadRunning || all.length || unreported.length)) return;
    const running = all.sort((a, b) => b.ms - a.ms).slice(0, RUNNING_MAX).map(({ ctx, handler, ...times }) => ({ ...about(ctx, handler.what, handler.waits), ...times, timeout: timeoutOf(handler) }));
    const body = JSON.stringify({ runner, failures: unreported, running }, (_, value) => (typeof value === "string" ? wellFormed(value) : value));
    [unreported, hadRunning, isSending] = [[], all.length > 0, true];
    await askNode("/runners/reports", body);
    isSending = false;
  };
  reporter ??= setInterval(() => report().catch(() => {}), REPORT_MS).unref();
}
