// Traces for the collector, and lines for the test.
import { appendFileSync } from "node:fs";
import { trace } from "@opentelemetry/api";
import { OTLPTraceExporter } from "@opentelemetry/exporter-trace-otlp-http";
import { UndiciInstrumentation } from "@opentelemetry/instrumentation-undici";
import { BatchSpanProcessor, NodeTracerProvider } from "@opentelemetry/sdk-trace-node";

const exporter = new OTLPTraceExporter({ url: `${process.env.MOCK_URL}/v1/traces` });
new NodeTracerProvider({ spanProcessors: [new BatchSpanProcessor(exporter, { scheduledDelayMillis: 500 })] }).register();
new UndiciInstrumentation().enable();
const tracer = trace.getTracer("shop");

export const inSpan = (name, work) => tracer.startActiveSpan(name, (span) => work().finally(() => span.end()));

/** A file, because the preload does not see it. */
export const witness = (subject, what) => appendFileSync(process.env.WITNESS, `${subject} ${what}\n`);

/** An action whose first argument identifies the call. */
export const traced = (name, action) => (c, id, ...rest) => {
	witness(id, `runs ${name} at ${process.pid} since ${Date.now()}`);
	return inSpan(name, () => action(c, id, ...rest));
};
