// As server.mjs, but it bundles the actors as a Cloudflare Worker, and then becomes workerd. A Worker is always serverless.
// With --entry, it bundles that file instead of the actors.
import { copyFileSync, mkdtempSync, writeFileSync } from "node:fs";
import { join, resolve } from "node:path";
import { parseArgs } from "node:util";
import { build, stop } from "esbuild";
import workerd from "workerd";

const { values: opt } = parseArgs({
	options: { rivetkit: { type: "string" }, actors: { type: "string" }, entry: { type: "string" }, serverless: { type: "string" } },
});
const [dir, name, bindings] = [resolve(mkdtempSync("worker-")), `rivetkit-${opt.rivetkit}`, `rivetkit-wasm-${opt.rivetkit}`];

const contents = `
import * as rivetkit from "${name}";
import * as db from "${name}/db";
import * as workflow from "${name}/workflow";
import * as bindings from "${bindings}";
import initInput from "./core.wasm";
import { buildActors } from "./actors/${opt.actors}.mjs";
import { withServedBy } from "./lib/served-by.mjs";

const actor = withServedBy(rivetkit.actor, { rivetkit: "${opt.rivetkit}", pid: ${process.pid} });
const use = await buildActors({ ...rivetkit, actor, load: (part) => ({ db, workflow })[part] });
const registry = rivetkit.setup({ use, runtime: "wasm", wasm: { bindings, initInput } });
export default {
	async fetch(request, env, context) {
		const response = await registry.handler(request);
		// Lets the actor stop if its node crashes. Otherwise its workflow would not start again in this Worker.
		context.waitUntil(response.clone().body?.pipeTo(new WritableStream()));
		return response;
	},
};`;
const alias = { rivetkit: name, "@rivetkit/rivetkit-wasm": bindings, "@rivetkit/rivetkit-wasm/rivetkit_wasm_bg.wasm": "./core.wasm" };
await build({
	...(opt.entry ? { entryPoints: [opt.entry], alias } : { stdin: { contents, resolveDir: import.meta.dirname } }),
	bundle: true,
	format: "esm",
	conditions: ["workerd", "worker"],
	external: ["node:*", "./core.wasm", ...process.getBuiltinModule("module").builtinModules],
	// The dependencies of workflows load modules of Node.js with `require`.
	banner: { js: 'const require = process.getBuiltinModule;' },
	outfile: join(dir, "worker.mjs"),
});
await stop();
copyFileSync(new URL(import.meta.resolve(`${bindings}/rivetkit_wasm_bg.wasm`)), join(dir, "core.wasm"));

const variables = Object.keys(process.env).filter((variable) => /^RIVET_(ENDPOINT|NAMESPACE|TOKEN|LOG_LEVEL)$/.test(variable));
writeFileSync(join(dir, "config.capnp"), `
using Workerd = import "/workerd/workerd.capnp";
const config :Workerd.Config = (
	services = [
		(name = "actors", worker = (
			modules = [(name = "worker.mjs", esModule = embed "worker.mjs"), (name = "core.wasm", wasm = embed "core.wasm")],
			compatibilityDate = "2026-06-01",
			compatibilityFlags = ["nodejs_compat"],
			bindings = [${variables.map((variable) => `(name = "${variable}", fromEnvironment = "${variable}")`)}],
		)),
		(name = "internet", network = (allow = ["127.0.0.1/32"])),
	],
	sockets = [(name = "http", address = "127.0.0.1:${opt.serverless}", http = (), service = "actors")],
);`);
process.execve(workerd.default, ["workerd", "serve", "--verbose", join(dir, "config.capnp")], process.env);
