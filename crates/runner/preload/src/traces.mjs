// Carries the trace context and the cause of a call on to the spans and the calls that its handler makes.
//
// An action does not get the headers of its request. Both have the ray id, which the node adds to a traced request that has none.

/** @import { Handler } from "./handler.mjs" */
/** @import { Native } from "./wrap.mjs" */
/** @typedef {{ traceparent: string, tracestate?: string }} Trace */

const TRACEPARENT = "traceparent";
/** A gateway takes this header for `traceparent`, if a request lacks that. */
const SPARE_TRACEPARENT = "x-clinch-traceparent";
/** Where all copies of `@opentelemetry/api` find what an SDK has registered. */
const OPEN_TELEMETRY = Symbol.for("opentelemetry.js.api.1");
/** RivetKit passes this header on to all calls that a call causes. */
export const RAY_ID = "x-rivet-ray-id";
/** The header with the time at which the first work of a chain of calls has begun, in ms since 1970. */
export const CAUSE = "x-clinch-cause";
/** A request that fails before its action leaves its entry behind. */
const TRACES_MAX = 1024;

/** @type {{ key: string, trace?: Trace, cause?: number }[]} The requests whose actions have not begun, oldest first. */
const traced = [];

/** @type {(headers: Native) => Trace | undefined} */
const traceIn = (headers) => (headers?.traceparent ? { traceparent: headers.traceparent, tracestate: headers.tracestate } : undefined);

/** @type {(headers: Native) => number | undefined} */
export const causeIn = (headers) => Number(headers?.[CAUSE]) || undefined;

/** @param {Native} payload That of `onBeforeConnect`. */
export function noteTrace({ ctx, request: { headers } }) {
  const [trace, cause] = [traceIn(headers), causeIn(headers)];
  if ((trace ?? cause) && traced.push({ key: ctx.actorId() + headers[RAY_ID], trace, cause }) > TRACES_MAX) traced.shift();
}

/**
 * @param {Handler} handler
 * @param {Native} payload
 */
export function takeTrace(handler, { ctx, request, args, output }) {
  const ray = args && !output && traced.length > 0 && ctx.invocationTraceContext?.()?.rayId;
  const at = ray ? traced.findIndex(({ key }) => key === handler.gate.actorId + ray) : -1;
  const { trace, cause } = at < 0 ? { trace: traceIn(request?.headers), cause: causeIn(request?.headers) } : traced.splice(at, 1)[0];
  handler.trace = trace;
  handler.cause = cause;
}

/** @type {{ keys: (trace: Trace) => string[], get: (trace: Native, name: string) => unknown }} */
const GETTER = { keys: Object.keys, get: (trace, name) => trace[name] };

/**
 * Makes the call the parent of the spans that the program's own OpenTelemetry begins in this callback.
 * @template {Function} F
 * @param {Handler} handler
 * @param {F} callback
 * @returns {F}
 */
export function inTrace({ trace }, callback) {
  const api = trace && Reflect.get(globalThis, OPEN_TELEMETRY);
  return api?.context && api.propagation ? api.context.bind(api.propagation.extract(api.context.active(), trace, GETTER), callback) : callback;
}

/**
 * A program with its own OpenTelemetry may set the header itself: through RivetKit, or later through its instrumentation of `fetch`.
 * @param {Headers} headers
 * @param {Handler} handler
 */
export function passTrace(headers, { trace }) {
  if (!trace || headers.has(TRACEPARENT)) return;
  headers.set(Reflect.get(globalThis, OPEN_TELEMETRY) ? SPARE_TRACEPARENT : TRACEPARENT, trace.traceparent);
  if (trace.tracestate) headers.set("tracestate", trace.tracestate);
}
