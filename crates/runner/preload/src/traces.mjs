// Carries the `traceparent` of a call on to the calls that its handler makes.
//
// An action does not get the headers of its request. Both have the ray id, which the node adds to a traced request that has none.

/** @import { Handler } from "./handler.mjs" */
/** @import { Native } from "./wrap.mjs" */

const TRACEPARENT = "traceparent";
/** A gateway takes this header for `traceparent`, if a request lacks that. */
const SPARE_TRACEPARENT = "x-clinch-traceparent";
const OPEN_TELEMETRY = Symbol.for("opentelemetry.js.api.1");
/** RivetKit passes this header on to all calls that a call causes. */
export const RAY_ID = "x-rivet-ray-id";
/** A request that fails before its action leaves its entry behind. */
const TRACES_MAX = 1024;

/** @type {{ key: string, trace: string }[]} The requests whose actions have not begun, oldest first. */
const traced = [];

/** @param {Native} payload That of `onBeforeConnect`. */
export function noteTrace({ ctx, request: { headers } }) {
  const trace = headers?.[TRACEPARENT];
  if (trace && traced.push({ key: ctx.actorId() + headers[RAY_ID], trace }) > TRACES_MAX) traced.shift();
}

/**
 * @param {Handler} handler
 * @param {Native} payload
 * @returns {string | undefined}
 */
export function takeTrace({ gate }, { ctx, request, args, output }) {
  const ray = args && !output && traced.length > 0 && ctx.invocationTraceContext?.()?.rayId;
  const at = ray ? traced.findIndex(({ key }) => key === gate.actorId + ray) : -1;
  return at < 0 ? request?.headers?.[TRACEPARENT] : traced.splice(at, 1)[0].trace;
}

/**
 * A program with its own OpenTelemetry may set the header itself: through RivetKit, or later through its instrumentation of `fetch`.
 * @param {Headers} headers
 * @param {Handler} handler
 */
export function passTrace(headers, { trace }) {
  if (trace && !headers.has(TRACEPARENT)) headers.set(Reflect.get(globalThis, OPEN_TELEMETRY) ? SPARE_TRACEPARENT : TRACEPARENT, trace);
}
