// `clinch test` loads this into Node.js. It gives each registry of RivetKit's `setupTest` a namespace
// of its own. Test files run at the same time, and would otherwise run and change each other's actors.
//
// It is loaded from a `data:` URL, so it imports only `node:` modules.

import { randomUUID } from "node:crypto";
import Module from "node:module";
import process from "node:process";

/** @type {WeakMap<object, Promise<void>>} */
const isolated = new WeakMap();

/** Tests may replace the global one. */
const realFetch = fetch;

/** @type {Promise<string> | undefined} RivetKit 2 connects only the first registry of a process, so all need its namespace. */
let ofProcess;

/** @param {string} endpoint */
async function createNamespace(endpoint) {
  const name = `test-${randomUUID()}`;
  const response = await realFetch(`${endpoint}/namespaces`, { method: "POST", body: JSON.stringify({ name }) });
  const answer = await response.text();
  if (!response.ok) throw new Error(`clinch: this test cannot get a namespace: ${answer}`);
  return name;
}

/** @param {any} registry */
async function assignNamespace({ config, routes }) {
  const endpoint = config.endpoint ?? process.env.RIVET_ENDPOINT;
  if (!routes || config.namespace || !endpoint || endpoint !== process.env.CLINCH_ENDPOINT) return;
  // One that has started itself keeps its namespace. Its health says so only after it has connected.
  if ((await routes.prometheusMetrics()).status !== 503) return;
  const { version } = await (await routes.health()).json();
  config.namespace = await (version.startsWith("2.") ? (ofProcess ??= createNamespace(endpoint)) : createNamespace(endpoint));
}

/** @param {any} registry */
async function isolate(registry) {
  if (!isolated.has(registry)) isolated.set(registry, assignNamespace(registry));
  await isolated.get(registry);
  // For further clients of the test.
  if (registry.config.namespace) process.env.RIVET_NAMESPACE = registry.config.namespace;
}

/**
 * Puts a wrapper in the place of `rivetkit/test`. Its text also runs as a module of its own.
 * @param {string} specifier
 * @param {any} context
 * @param {(specifier: string, context: any) => any} next
 */
function resolve(specifier, context, next) {
  /** @param {{ url: string }} found */
  const replace = (found) => {
    if (!/\/rivetkit[^/]*\/dist\/tsup\/test\/mod\.js$/.test(found.url)) return found;
    const original = JSON.stringify(`${found.url}?original`);
    const wrapper = `
      import { setupTest as original } from ${original};
      export * from ${original};
      export async function setupTest(test, registry, ...rest) {
        await process[Symbol.for("clinch.isolate")](registry);
        return original(test, registry, ...rest);
      }`;
    return { url: `data:text/javascript,${encodeURIComponent(wrapper)}`, format: "module" };
  };
  const found = next(specifier, context);
  return found.then ? found.then(replace) : replace(found);
}

Reflect.set(process, Symbol.for("clinch.isolate"), isolate);
// The first exists since Node.js 22.15.
if (Module.registerHooks) Module.registerHooks({ resolve });
else Module.register(`data:text/javascript,${encodeURIComponent(`export ${resolve}`)}`);

//# sourceURL=clinch-setup-test.mjs
