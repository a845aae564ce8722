// Errors in the form of RivetKit's native module: logs and reports those of handlers, and makes those of the preload.

import process from "node:process";
import { inspect } from "node:util";
import { keyOf, reportFailure, wellFormed } from "./reports.mjs";
/** @import { Handler } from "./handler.mjs" */
/** @import { Native } from "./wrap.mjs" */

/** Begins the message of an error for the native module. JSON follows. */
const ERROR_PREFIX = "__RIVET_ERROR_JSON__:";
/** What RivetKit tells a caller of an internal error. */
const INTERNAL = "An internal error occurred";
/** The hooks whose errors RivetKit sends whole to the client of a connection, also internal ones. */
const CONNECTING = ["createConnState", "onBeforeConnect", "onConnect"];
/** The most characters of one error's stack in the log, and the most errors of a chain of causes. */
const STACK_MAX = 8192;
const CAUSES_MAX = 16;
/** The most characters of the causes in a report, and of their stacks. */
const REPORTED_MAX = 4000;
/** The codes of the preload's own errors, in any process. They have the group of a `UserError`, but are no decision of the program. `run_error.rs` lists them, too. */
const OWN_CODES = /** @type {const} */ (["actor_overloaded", "node_too_old", "not_a_retry", "queue_not_declared", "state_too_large", "transaction_left_open"]);
/** The errors after which RivetKit's client sends its call again, up to 60 times. It takes them to mean that the call has not run. */
export const REPEATED = new RegExp(
  "^(actor\\.(destroyed_.*|destroying|dropped_reply|not_configured|not_found|restarting|starting|stopping)|guard\\.(actor_ready_timeout|actor_runner_failed|" +
    "actor_stopped_while_waiting|actor_wake_retries_exceeded|gateway_response_start_timeout|service_unavailable|tunnel_.*))$",
);
/** How RivetKit's `migrations()` refuses an actor after a roll-back, and the remedy that it does not name. */
const NEWER_SCHEMA = /is newer than supported version \d+/;
const KEEP_MIGRATION = "Deploy code that has this migration, also if you roll back the rest";

/**
 * Logs and reports an exception that no caller is told of.
 * @param {Handler} handler
 * @param {Native} payload
 * @param {Native} thrown RivetKit's wrapper. Its cause is the exception, if that is an `Error`.
 */
export function noteException(handler, { ctx, args, output }, thrown) {
  try {
    const described = JSON.parse(thrown.message.slice(ERROR_PREFIX.length));
    const [{ kind, what }, code] = [handler, `${described.group}.${described.code}`];
    /** @param {object} fields */
    const change = (fields) => (thrown.message = ERROR_PREFIX + JSON.stringify({ ...described, ...fields }));
    // RivetKit would take the error of a call for that of the schedule itself, and delete a recurring one.
    if (kind === "schedule" && code === "actor.action_not_found") change({ code: "called_action_not_found" });
    // The call has run, and passes on the error of a call of its own, or of its storage during a stop. RivetKit hides the text of such a code.
    if (kind === "call" && (args || what === "onRequest") && REPEATED.test(code)) change(Object.assign(described, { code: `called_${described.code}`, public: false }));
    const { errors, stacks, cause } = explain(thrown.cause ?? described.message);
    if (args && !output && !described.public) logException(`action ${what}`, ctx, `has thrown: ${stacks}`);
    const isAnswer = kind === "call" && (described.public || described.group === "user");
    // An error of the native module names tables and columns, and Drizzle's wrapper of it has the whole statement.
    if (!isAnswer && CONNECTING.includes(what) && errors.some(hiddenCauseOf)) change({ message: INTERNAL, metadata: undefined });
    const isStop = code === "actor.aborted" || (handler.isLasting && ctx.aborted()) || handler.hasLostLastSave;
    const isRefusedRun = handler.isLasting && handler.gate.isWorkflow && describe(thrown).isRefusal;
    // The node gets the message of a failed start from RivetKit, and hides it from callers if it has this code.
    if (kind === "start") {
      if (described.code === "internal_error") change({ message: wellFormed(`\`${what}\`: ${cause.replace(NEWER_SCHEMA, `$&. ${KEEP_MIGRATION}`)}`) });
    } else if (!handler.hasTimedOut && !isAnswer && !isStop && !isRefusedRun) {
      reportFailure(ctx, handler, { code, cause, stack: cut(stacks, REPORTED_MAX) }, errors.some((error) => error.group) ? handler.failedCall : []);
    }
  } catch {
    // It has a form that is not known here. The caller must still get it unchanged.
  }
}

/**
 * What decides the fate of work whose handler has thrown.
 * @param {Native} thrown As for `noteException`.
 */
export function describe(thrown) {
  let [group, code, message] = ["rivetkit", "internal_error", String(thrown?.message)];
  try {
    ({ group, code, message } = JSON.parse(message.slice(ERROR_PREFIX.length)));
    const causes = [];
    for (let error = thrown.cause; error && causes.length < CAUSES_MAX; error = error.cause) causes.push(`${error}`);
    message = causes.join("; caused by: ") || message;
  } catch {
    // It has a form that is not known here.
  }
  const isAbort = (group === "actor" && code === "aborted") || thrown?.cause?.name === "AbortError";
  return { code: `${group}.${code}`, cause: cut(String(message), REPORTED_MAX), isAbort, isRefusal: group === "user" && !OWN_CODES.some((own) => own === code) };
}

/**
 * Logs and reports a rejection that nothing has handled.
 * @param {Handler} handler The one in whose async context it came. It may have ended, and so may its actor.
 * @param {any} reason
 */
export function noteRejection({ gate, what }, reason) {
  // A stop ends the waits of the actor in this way.
  if (reason?.group === "actor" && reason.code === "aborted") return;
  const { stacks, cause } = explain(reason instanceof Error ? reason : inspect(reason, { depth: 0 }));
  what ||= "listener";
  logException(what, gate.identity, `has left a rejection unhandled: ${stacks}`);
  reportFailure(gate.identity, { kind: "background", what }, { code: "actor.unhandled_rejection", cause, stack: cut(stacks, REPORTED_MAX) });
}

/** @param {any} first An error and its causes. Their other fields often have the headers of a request, so they are left out. */
function explain(first) {
  /** @type {any[]} */
  const errors = [];
  for (let error = first; error && errors.length < CAUSES_MAX && !errors.includes(error); error = error.cause) errors.push(error);
  const stacks = errors.map((error) => cut(withHiddenCause(String(error.stack ?? error), error), STACK_MAX)).join("\ncaused by: ");
  const share = REPORTED_MAX / errors.length;
  const cause = errors.map((error) => cut(withHiddenCause(`${error}`, error), share) + (/\n +at (.*)/.exec(error.stack)?.[1].replace(/.*/, " (at $&)") ?? "")).join("; caused by: ");
  return { errors, stacks, cause };
}

/**
 * An error of the native module, as for bad SQL or a refused commit, has its cause in a field, between the actor's id and a backtrace.
 * @param {any} error
 */
function hiddenCauseOf(error) {
  const hidden = error.code === "internal_error" && error.metadata?.error;
  if (typeof hidden !== "string") return undefined;
  const causes = hidden.split("\n\nStack backtrace:")[0].split("\n\nCaused by:\n").at(-1) ?? "";
  return causes.trim().replace(/\n\s*(\d+: )?/g, ": ").replace(/^0: /, "");
}

/** @param {any} thrown By the native module itself. Its message has the fields. */
export function causeOfNative(thrown) {
  return thrown?.message?.startsWith(ERROR_PREFIX) ? hiddenCauseOf(JSON.parse(thrown.message.slice(ERROR_PREFIX.length))) : undefined;
}

/** @type {(text: string, error: any) => string} */
const withHiddenCause = (text, error) => text.replace(INTERNAL, () => hiddenCauseOf(error) ?? INTERNAL);

/** @type {(text: string, max: number) => string} */
const cut = (text, max) => (text.length > max ? `${text.slice(0, max / 2)} … ${text.slice(-max / 2)}` : text);

/**
 * @param {string} who
 * @param {Native} ctx
 * @param {string} event
 */
function logException(who, ctx, event) {
  if (/^(silent|fatal)$/i.test(process.env.RIVET_LOG_LEVEL ?? "")) return;
  const actor = `${ctx.name()} ${JSON.stringify(keyOf(ctx))} (${ctx.actorId()})`;
  const text = `clinch: ${who} of actor ${actor} ${event}`;
  // A caller's text must neither begin a line of the log nor control a terminal.
  /** @param {string} one */
  const escape = (one) => (one === "\n" ? "\n  " : `\\u{${one.charCodeAt(0).toString(16)}}`);
  console.error(text.replace(/[\p{Cc}\p{Bidi_Control}\u2028\u2029]/gu, escape));
}

/** @type {(hook: string, ms: number) => Error} As RivetKit's native module makes it. */
export function hookTimeout(hook, ms) {
  const [message, metadata] = [`callback \`${hook}\` timed out after ${ms} ms`, { callback_name: hook, duration_ms: ms }];
  return new Error(ERROR_PREFIX + JSON.stringify({ group: "actor", code: "callback_timed_out", message, metadata, public: true }));
}

/**
 * An error in the form in which RivetKit's native module passes its text on to a client. It hides the text of other groups.
 * @param {typeof OWN_CODES[number]} code
 * @param {string} message
 */
export function errorForCaller(code, message) {
  return new Error(ERROR_PREFIX + JSON.stringify({ group: "user", code, message, public: true }));
}

/** For a WebSocket. RivetKit's client would connect again. */
export function generationEnded() {
  return new Error(ERROR_PREFIX + JSON.stringify({ group: "actor", code: "restarting", message: "the connection is of a generation that has ended" }));
}

/** @param {boolean} isHttp Such a call is sent again by its node (`socket/tunnels.rs`), or else by RivetKit's client. */
export function notBegun(isHttp) {
  const [group, code] = isHttp ? ["guard", "actor_stopped_while_waiting"] : ["actor", "restarting"];
  return new Error(ERROR_PREFIX + JSON.stringify({ group, code, message: "the call has not begun, because its runner shuts down" }));
}

/** As RivetKit's native module ends a wait for a message in a stop. */
export const abortedWait = () => new Error(ERROR_PREFIX + JSON.stringify({ group: "actor", code: "aborted", message: "Actor aborted" }));
