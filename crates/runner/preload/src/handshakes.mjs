// Refuses the WebSockets of a generation that has ended. RivetKit opens those of an actor one after the other, and gives the ones that still
// wait to its next generation. Their clients are gone, and nothing would ever close them.
//
// Invariant: a tag belongs to the first generation that sees it. The handshake behind which others wait has shown it to theirs.

import { generationEnded } from "./errors.mjs";
import { awaitsStop } from "./late-stops.mjs";
import { gateOf } from "./ownership.mjs";
/** @import { Gate } from "./gate.mjs" */
/** @import { Callback, Native } from "./wrap.mjs" */

/** The header with the tag that a node gives all WebSockets of one generation. */
const TAG = "x-clinch-generation-tag";
const TAGS_MAX = 10_000;

/** @type {Map<string, WeakRef<Gate>>} The tag of the newest handshake is last. */
const owners = new Map();

/** @type {(tag: string, gate: Gate) => boolean} */
function claim(tag, gate) {
  const owner = owners.get(tag) ?? new WeakRef(gate);
  owners.delete(tag);
  owners.set(tag, owner);
  if (owners.size > TAGS_MAX) owners.delete(/** @type {string} */ (owners.keys().next().value));
  return owner.deref() === gate;
}

/** @param {Native} callbacks Those of one actor definition. */
export function refuseOldHandshakes(callbacks) {
  const { onBeforeConnect } = callbacks;
  /** @type {Callback} */
  callbacks.onBeforeConnect = (error, payload) => {
    const headers = payload?.request?.headers;
    // An HTTP call has a tag only if a program passes on the headers of a WebSocket.
    if (!headers || !("sec-websocket-key" in headers)) return onBeforeConnect(error, payload);
    const gate = gateOf(payload.ctx);
    const isOld = headers[TAG] && !claim(`${gate.actorId} ${headers[TAG]}`, gate);
    return isOld || awaitsStop(gate) ? Promise.reject(generationEnded()) : onBeforeConnect(error, payload);
  };
}
