// `--no-preload` loads this in place of the preload. It only tells the node that this runner is plain on purpose.

import Module from "node:module";
import process from "node:process";

// Before RivetKit 2.3, and on WebAssembly, JavaScript opens the socket.
const Socket = Reflect.get(globalThis, "WebSocket");
if (Socket) {
  /** @param {unknown} url */
  const marked = (url) => (/\/(runners|envoys)\/connect\?/.test(`${url}`) ? `${url}&plain=true` : url);
  /** @type {ProxyHandler<any>} */
  const handler = { construct: (type, [url, ...rest], target) => Reflect.construct(type, [marked(url), ...rest], target) };
  Reflect.set(globalThis, "WebSocket", new Proxy(Socket, handler));
}

/** @param {any} argument The native module opens its own socket, and announces the version of its configuration. */
function withMark(argument) {
  const version = argument?.serverlessPackageVersion;
  return version ? { ...argument, serverlessPackageVersion: `${version}+plain` } : argument;
}

// Deno's `require` does not call `process.dlopen`.
const [loaders, name] = "Deno" in globalThis ? [Reflect.get(Module, "_extensions"), ".node"] : [process, "dlopen"];
loaders[name] = new Proxy(loaders[name], {
  apply(load, self, args) {
    Reflect.apply(load, self, args);
    const methods = args[0].exports?.CoreRegistry?.prototype;
    for (const method of ["handleServerlessRequest", "serve", "serveListener"].filter((one) => methods?.[one])) {
      methods[method] = new Proxy(methods[method], { apply: (call, registry, given) => Reflect.apply(call, registry, given.map(withMark)) });
    }
  },
});
