// The counter of the bench as a virtual object of Restate: node counter.mjs PORT
import { createServer } from "node:http2";
import { createEndpointHandler, object } from "@restatedev/restate-sdk";

/**
 * @param {import("@restatedev/restate-sdk").ObjectContext} context
 * @param {{ args: [number] }} call
 */
async function increment(context, { args: [by] }) {
	const output = Number(await context.get("count")) + by;
	context.set("count", output);
	return { output };
}

const counter = object({ name: "counter", handlers: { increment } });
createServer(createEndpointHandler({ services: [counter] })).listen(Number(process.argv[2]), "127.0.0.1");
