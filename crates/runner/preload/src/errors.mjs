// Errors in the form of RivetKit's native module: logs those of actions, and makes those of the preload.

import process from "node:process";
/** @import { Callback, Native } from "./wrap.mjs" */

/** Begins the message of an error for the native module. JSON follows. */
const ERROR_PREFIX = "__RIVET_ERROR_JSON__:";
/** The most characters of one error's stack in the log, and the most errors of a chain of causes. */
const STACK_MAX = 8192;
const CAUSES_MAX = 4;

/**
 * Logs the exceptions of an action that RivetKit hides from its caller.
 * @param {string} name
 * @param {Callback} action
 * @returns {Callback}
 */
export function withLog(name, action) {
  if (/^(silent|fatal)$/i.test(process.env.RIVET_LOG_LEVEL ?? "")) return action;
  return (error, payload) =>
    action(error, payload).catch((thrown) => {
      try {
        logException(name, payload.ctx, thrown);
      } catch {
        // It has a form that is not known here. The caller must still get it unchanged.
      }
      throw thrown;
    });
}

/**
 * @param {string} action
 * @param {Native} ctx
 * @param {Error} thrown RivetKit's wrapper. Its cause is the exception, if that is an `Error`.
 */
function logException(action, ctx, thrown) {
  const described = JSON.parse(thrown.message.slice(ERROR_PREFIX.length));
  if (described.public) return;
  const stacks = [];
  // Not the other fields of an error, which often have the headers of a request.
  for (let cause = thrown.cause ?? described.message; cause && stacks.length < CAUSES_MAX; cause = cause.cause) {
    const stack = String(cause.stack ?? cause);
    stacks.push(stack.length > STACK_MAX ? `${stack.slice(0, STACK_MAX / 2)} … ${stack.slice(-STACK_MAX / 2)}` : stack);
  }
  const key = ctx.key().map((/** @type {Native} */ part) => part.stringValue ?? part.numberValue);
  const actor = `${ctx.name()} ${JSON.stringify(key)} (${ctx.actorId()})`;
  const text = `clinch: action ${action} of actor ${actor} has thrown: ${stacks.join("\ncaused by: ")}`;
  // A caller's text must neither begin a line of the log nor control a terminal.
  /** @param {string} one */
  const escape = (one) => (one === "\n" ? "\n  " : `\\u{${one.charCodeAt(0).toString(16)}}`);
  console.error(text.replace(/[\p{Cc}\p{Bidi_Control}\u2028\u2029]/gu, escape));
}

/**
 * An error in the form in which RivetKit's native module passes its text on to a client.
 * @param {string} code
 * @param {string} message
 */
export function errorForCaller(code, message) {
  return new Error(ERROR_PREFIX + JSON.stringify({ group: "user", code, message, public: true }));
}
