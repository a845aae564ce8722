// The program of a runner. It takes its endpoint from the variables that `clinch` sets.
//   clinch runner --endpoint URL -- node server.mjs --rivetkit 3.0.0 --actors reference [--serverless PORT] [--wasm]
import { readFileSync } from "node:fs";
import { parseArgs } from "node:util";
import { withServedBy } from "./lib/served-by.mjs";

const { values: opt } = parseArgs({
	options: { rivetkit: { type: "string" }, actors: { type: "string" }, serverless: { type: "string" }, wasm: { type: "boolean" } },
});
// Without one, RivetKit would look for an engine at its default port, or start its own.
if (!process.env.RIVET_ENDPOINT) throw new Error("RIVET_ENDPOINT is missing: start this program with `clinch runner`");

const name = `rivetkit-${opt.rivetkit}`;
const rivetkit = await import(name);
const { buildActors, settings } = await import(`./actors/${opt.actors}.mjs`);

async function webAssembly() {
	const bindings = `rivetkit-wasm-${opt.rivetkit}`;
	const initInput = readFileSync(new URL(import.meta.resolve(`${bindings}/rivetkit_wasm_bg.wasm`)));
	return { runtime: "wasm", wasm: { bindings: await import(bindings), initInput } };
}

const actor = withServedBy(rivetkit.actor, { rivetkit: opt.rivetkit, pid: process.pid });
const use = await buildActors({ ...rivetkit, actor, version: opt.rivetkit, load: (part) => import(`${name}/${part}`) });
const registry = rivetkit.setup({ use, ...settings, ...(opt.wasm && (await webAssembly())) });
if (opt.serverless) {
	const { serve } = await import("@hono/node-server");
	serve({ fetch: (request) => registry.handler(request), hostname: "127.0.0.1", port: Number(opt.serverless), overrideGlobalObjects: false });
} else if (["2.1.5", "2.2.1"].includes(opt.rivetkit)) {
	registry.startRunner();
} else {
	registry.start();
}
