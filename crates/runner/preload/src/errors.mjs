// Errors in the form of RivetKit's native module: logs and reports those of handlers, and makes those of the preload.

import process from "node:process";
import { keyOf, reportFailure, wellFormed } from "./reports.mjs";
/** @import { Handler } from "./handler.mjs" */
/** @import { Native } from "./wrap.mjs" */

/** Begins the message of an error for the native module. JSON follows. */
const ERROR_PREFIX = "__RIVET_ERROR_JSON__:";
/** The most characters of one error's stack in the log, and the most errors of a chain of causes. */
const STACK_MAX = 8192;
const CAUSES_MAX = 16;
/** The most characters of the causes in a report, and of their stacks. */
const REPORTED_MAX = 4000;
/** The codes of the preload's own errors. They have the group of a `UserError`, but are no decision of the program. */
const ownCodes = new Set();

/**
 * Logs and reports an exception that no caller is told of.
 * @param {Handler} handler
 * @param {Native} payload
 * @param {Native} thrown RivetKit's wrapper. Its cause is the exception, if that is an `Error`.
 */
export function noteException(handler, { ctx, args, output }, thrown) {
  try {
    const described = JSON.parse(thrown.message.slice(ERROR_PREFIX.length));
    const [{ kind, what }, code, errors] = [handler, `${described.group}.${described.code}`, new Set()];
    /** @param {object} fields */
    const change = (fields) => (thrown.message = ERROR_PREFIX + JSON.stringify({ ...described, ...fields }));
    // RivetKit would take the error of a call for that of the schedule itself, and delete a recurring one.
    if (kind === "schedule" && code === "actor.action_not_found") change({ code: "called_action_not_found" });
    for (let error = thrown.cause ?? described.message; error && errors.size < CAUSES_MAX && !errors.has(error); error = error.cause) errors.add(error);
    // Not the other fields of an error, which often have the headers of a request.
    const stacks = [...errors].map((error) => cut(String(error.stack ?? error), STACK_MAX)).join("\ncaused by: ");
    if (args && !output && !described.public) logException(what, ctx, stacks);
    const share = REPORTED_MAX / errors.size;
    const cause = [...errors].map((error) => cut(`${error}`, share) + (/\n +at (.*)/.exec(error.stack)?.[1].replace(/.*/, " (at $&)") ?? "")).join("; caused by: ");
    const isAnswer = kind === "call" && (described.public || described.group === "user");
    const isStop = code === "actor.aborted" || (handler.isLasting && ctx.aborted());
    // The node gets the message of a failed start from RivetKit, and hides it from callers if it has this code.
    if (kind === "start") {
      if (described.code === "internal_error") change({ message: wellFormed(`\`${what}\`: ${cause}`) });
    } else if (!handler.hasTimedOut && !isAnswer && !isStop) {
      reportFailure(ctx, handler, { code, cause, stack: cut(stacks, REPORTED_MAX) }, [...errors].some((error) => error.group) ? handler.failedCall : []);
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
  return { code: `${group}.${code}`, cause: cut(String(message), REPORTED_MAX), isAbort, isRefusal: group === "user" && !ownCodes.has(code) };
}

/** @type {(text: string, max: number) => string} */
const cut = (text, max) => (text.length > max ? `${text.slice(0, max / 2)} … ${text.slice(-max / 2)}` : text);

/**
 * @param {string} action
 * @param {Native} ctx
 * @param {string} stacks
 */
function logException(action, ctx, stacks) {
  if (/^(silent|fatal)$/i.test(process.env.RIVET_LOG_LEVEL ?? "")) return;
  const actor = `${ctx.name()} ${JSON.stringify(keyOf(ctx))} (${ctx.actorId()})`;
  const text = `clinch: action ${action} of actor ${actor} has thrown: ${stacks}`;
  // A caller's text must neither begin a line of the log nor control a terminal.
  /** @param {string} one */
  const escape = (one) => (one === "\n" ? "\n  " : `\\u{${one.charCodeAt(0).toString(16)}}`);
  console.error(text.replace(/[\p{Cc}\p{Bidi_Control}\u2028\u2029]/gu, escape));
}

/**
 * An error in the form in which RivetKit's native module passes its text on to a client. It hides the text of other groups.
 * @param {string} code
 * @param {string} message
 */
export function errorForCaller(code, message) {
  ownCodes.add(code);
  return new Error(ERROR_PREFIX + JSON.stringify({ group: "user", code, message, public: true }));
}
