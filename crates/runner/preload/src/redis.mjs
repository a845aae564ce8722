// Keeps ioredis from sending a refused command on its next connection.
//
// It resends unanswered commands outside of any actor, and their bytes do not tell whose they are.

import EventEmitter from "node:events";
import { handlers } from "./handler.mjs";
import { wrap } from "./wrap.mjs";
/** @import { Handler } from "./handler.mjs" */
/** @import { Wrapper } from "./wrap.mjs" */

/** @type {WeakMap<object, [Handler | undefined, unknown]>} The sender of each command, and its last refusal before it. */
const commands = new WeakMap();

/** @type {Wrapper} Sends a command in the context of its first attempt, unless a write of that context was refused since. */
const sendCommand = ({ options }, call, [command]) => {
  // An automatic pipeline has the commands of all actors, in the context of one. A `Cluster` may use those too, and its clients have no strategy.
  if (options?.enableAutoPipelining || !options?.retryStrategy) return call();
  const current = handlers.getStore();
  const [handler, before] = commands.get(command) ?? [current, current?.refusal];
  commands.set(command, [handler, before]);
  if (!handler || handler.refusal === before) return handlers.run(handler ?? current, call);
  // A rejection that nobody handles would end the process.
  command.promise.catch(() => {});
  command.reject(handler.refusal?.error);
  return command.promise;
};

/** Finds clients by their methods, because a bundle has no module of that name. */
export function wrapRedis() {
  const seen = new WeakSet();
  wrap({ prototype: EventEmitter }, "init", (emitter, call) => {
    // ioredis overwrites `constructor`.
    const prototype = Object.getPrototypeOf(emitter);
    if ("silentEmit" in emitter && emitter.flushQueue && !seen.has(prototype)) {
      seen.add(prototype);
      wrap({ prototype }, "sendCommand", sendCommand);
    }
    return call();
  });
}
