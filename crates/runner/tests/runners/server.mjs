// The program of a runner. It takes its endpoint from the variables that `clinch` sets.
//   clinch runner --endpoint URL -- node server.mjs --rivetkit 3.0.0 --actors reference [--serverless PORT]
import { parseArgs } from "node:util";

const { values: opt } = parseArgs({
	options: { rivetkit: { type: "string" }, actors: { type: "string" }, serverless: { type: "string" } },
});
// Without one, RivetKit would look for an engine at its default port, or start its own.
if (!process.env.RIVET_ENDPOINT) throw new Error("RIVET_ENDPOINT is missing: start this program with `clinch runner`");

const name = `rivetkit-${opt.rivetkit}`;
const rivetkit = await import(name);
const { buildActors } = await import(`./actors/${opt.actors}.mjs`);

/** Gives each actor an action that no Rust actor has. */
function actor(definition) {
	const servedBy = () => ({ rivetkit: opt.rivetkit, pid: process.pid });
	return rivetkit.actor({ ...definition, actions: { ...definition.actions, servedBy } });
}

const use = await buildActors({ ...rivetkit, actor, load: (part) => import(`${name}/${part}`) });
const registry = rivetkit.setup({ use });
if (opt.serverless) {
	const { serve } = await import("@hono/node-server");
	serve({ fetch: (request) => registry.handler(request), hostname: "127.0.0.1", port: Number(opt.serverless), overrideGlobalObjects: false });
} else if (opt.rivetkit === "2.2.1") {
	registry.startRunner();
} else {
	registry.start();
}
