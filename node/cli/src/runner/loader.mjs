// Loads the module that the variables CLINCH_PRELOAD_0, _1 and so on have in base64. One variable would be too small for it.

import { Buffer } from "node:buffer";
import Module from "node:module";
import process from "node:process";

const NAME = "clinch:preload";

let encoded = "";
for (let i = 0; process.env[`CLINCH_PRELOAD_${i}`]; i++) encoded += process.env[`CLINCH_PRELOAD_${i}`];

// Some tools, such as vitest, would print a `data:` URL in each line of a stack trace. Node.js has these hooks since 22.15.
const hooks =
  !process.versions.bun &&
  !process.versions.deno &&
  Module.registerHooks?.({
    resolve: (url, context, next) => (url === NAME ? { url, shortCircuit: true } : next(url, context)),
    load: (url, context, next) =>
      url === NAME ? { format: "module", source: Buffer.from(encoded, "base64"), shortCircuit: true } : next(url, context),
  });
await import(hooks ? NAME : `data:text/javascript;base64,${encoded}`);
if (hooks) hooks.deregister();
