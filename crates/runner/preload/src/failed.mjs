// Hands failed work to the node, which lists it with the failed sends, and takes it back when an operator retries it.
//
// Invariant: a failed record is deleted only after the node has committed it. Only a call with the actor's secret, which the node
// gets with each record, can put work back. That call is no client's, so the hooks of connections do not see it.

import { Buffer } from "node:buffer";
import { randomUUID } from "node:crypto";
import { errorForCaller } from "./errors.mjs";
import { handlers } from "./handler.mjs";
import { FAILED, LARGE, OWN_ACTION, SCHEDULE, SECRET, SQL, TRIES } from "./own-sql.mjs";
import { commit, query, reschedule } from "./own-writes.mjs";
import { gateOf } from "./ownership.mjs";
import { wellFormed } from "./reports.mjs";
import { askNode } from "./serving.mjs";
import { words, wrap } from "./wrap.mjs";
/** @import { Gate } from "./gate.mjs" */
/** @import { Worker } from "./retries.mjs" */
/** @import { Statement } from "./own-writes.mjs" */
/** @import { Callback, Native } from "./wrap.mjs" */

/** Longer work stays in the actor, and the node gets only its key: by default RivetKit refuses a call of 64 KiB. */
const WORK_MAX = 60_000;
/** When a record is offered again: if no node could take it, and if the cluster is too old for it. */
const [SOON_MS, LATER_MS] = [10_000, 3_600_000];
/** The characters of an action or a queue that are shown. */
const NAME_MAX = 100;
/** Before the key of long work, it says that an operator has dropped the work. */
const FORGET = "clinch.forget ";
const CBOR_NULL = 0xf6;

/**
 * The statements that store failed work until the node has it.
 * @param {Worker} handler
 * @param {{ name: string, data: string, fire?: Native }} work The action or queue, and the arguments or the body in hex.
 * @param {{ code: string, cause: string, count: number, hasChanged: boolean }} failure
 * @returns {Statement[]}
 */
export function failedRecord({ gate, attempt }, work, { code, cause, count, hasChanged }) {
  const { name, data, fire } = work;
  // Of work that repeats, only the last failure is kept. Otherwise a tick could fill the disk.
  const series = fire?.name ? `cron ${fire.name}` : fire && attempt?.hasSuccessor ? `at ${name} ${data.slice(0, 1024)}` : undefined;
  const [id, text] = [randomUUID(), JSON.stringify(work)];
  const what = fire ? `${fire.name ? "a firing of a recurring" : "a"} schedule` : "a message";
  const outcome = hasChanged ? `attempt ${count} had changed something` : `${count === 1 ? "its attempt" : `${count} attempts`} changed nothing`;
  const large = Buffer.byteLength(text) > WORK_MAX ? LARGE + (series ?? "") + id : undefined;
  const record = { id, series, action: wellFormed((fire ? name : `push:${name}`).slice(0, NAME_MAX)), code, message: wellFormed(`it was ${what}, and ${outcome}: ${cause}`), work: large ?? text };
  /** @type {Statement[]} */
  const statements = [[SQL.put, SECRET, (gate.secret ??= randomUUID())], [SQL.put, FAILED + (series ?? id), JSON.stringify(record)]];
  if (series) statements.push([SQL.forgetLarge, LARGE + series, id]);
  if (large) statements.push([SQL.put, large, text]);
  return statements;
}

/** @param {Gate} gate Offers its failed records to the node. The actor stays awake for that. */
export function listFailed(gate) {
  const offer = () => offerAll(gate).catch((error) => void (gate.ctx && gate.report(error)));
  gate.listing = handlers.run(undefined, () => Promise.resolve(gate.listing).then(offer));
  gate.receiptSteps++;
  const listed = gate.listing.then(() => (gate.receiptSteps--, null));
  try {
    gate.ctx.waitUntil(listed);
  } catch {
    // The actor is about to stop, and `onSleep` waits.
  }
}

/** @param {Gate} gate */
async function offerAll(gate) {
  for (;;) {
    const [[key, text] = []] = await query(gate, [SQL.firstFailed]);
    if (!key) return;
    await gate.confirm();
    const answer = await askNode("/runners/failed-work", JSON.stringify({ ...JSON.parse(text), actor: gate.actorId, secret: gate.secret }));
    if (answer?.status !== 200) {
      gate.report(`its failed work is kept, but not listed yet: ${answer ? `${answer.status} ${answer.text.slice(0, 300)}` : "no node has answered"}`);
      return reschedule(gate, [[SQL.wakeAt, Date.now() + (answer && answer.status < 500 ? LATER_MS : SOON_MS)]]);
    }
    await commit(gate, [[SQL.forgetUnchanged, key, text]]);
  }
}

/** @type {(gate: Gate, conn: Native, params?: Native) => boolean} */
const isOfNode = ({ secret }, conn, params) => secret !== undefined && Boolean((params ?? conn?.params())?.includes(secret));

/**
 * The action of the preload. As a schedule it offers the failed records again. As a call it gets the work as the last of its texts.
 * @type {Callback}
 */
export async function ownAction(_, { ctx, conn, args, scheduledFire }) {
  const gate = gateOf(ctx);
  if (scheduledFire) listFailed(gate);
  else if (isOfNode(gate, conn)) await putBack(gate, lastText(args));
  else throw errorForCaller("not_a_retry", "Only `clinch sends retry` can call this action, with failed work of this actor.");
  return Buffer.of(CBOR_NULL);
}

/** @param {Buffer} args The CBOR of three texts. */
function lastText(args) {
  let [start, end] = [0, 1];
  for (let left = 3; left > 0; left--) {
    const info = args.readUInt8(end) & 31;
    const size = info < 24 ? 0 : 2 ** (info - 24);
    start = end + 1 + size;
    end = start + (size ? args.readUIntBE(end + 1, size) : info);
  }
  return args.toString("utf8", start, end);
}

/**
 * @param {Gate} gate
 * @param {string} text
 */
async function putBack(gate, text) {
  if (text.startsWith(FORGET + LARGE)) return void (await commit(gate, [[SQL.forget, JSON.stringify([text.slice(FORGET.length)])]]));
  const isLarge = text.startsWith(LARGE);
  const stored = isLarge ? (await query(gate, [SQL.get, text]))[0]?.[0] : text;
  // An earlier call has put it back.
  if (!stored) return;
  const { name, data, fire } = JSON.parse(stored);
  if (fire) {
    const id = fire.kind === "at" ? fire.id : randomUUID();
    const tries = { count: 0, fire };
    gate.tries.set(SCHEDULE + id, tries);
    await reschedule(gate, [[SQL.addSchedule, id, Date.now(), name, data], [SQL.put, TRIES + SCHEDULE + id, JSON.stringify(tries)]]);
  } else await gate.ctx.queue().send(name, Buffer.from(data, "hex"));
  if (isLarge) await commit(gate, [[SQL.forget, JSON.stringify([text])]]);
}

/**
 * Keeps the program's hooks from seeing the action of the preload, and the connection of a retry.
 * @param {Native} callbacks
 */
export function hideRetries(callbacks) {
  for (const name of words("onBeforeConnect createConnState onConnect onDisconnectFinal onBeforeActionResponse")) {
    const hook = callbacks[name];
    if (!hook) continue;
    /** @type {Callback} */
    callbacks[name] = (error, payload) => {
      if (payload?.name === OWN_ACTION) return Promise.resolve(payload.output);
      if (!payload?.ctx || !isOfNode(gateOf(payload.ctx), payload.conn, payload.params)) return hook(error, payload);
      return Promise.resolve(name === "createConnState" ? Buffer.of(CBOR_NULL) : undefined);
    };
  }
  return callbacks;
}

/** @param {Native} native */
export function wrapFailed({ ActorContext, Schedule }) {
  wrap(ActorContext, "conns", (ctx, call) => (gateOf(ctx).secret ? call().filter((/** @type {Native} */ conn) => !isOfNode(gateOf(ctx), conn)) : call()));
  wrap(Schedule, "list", async (_, call) => (await call()).filter((/** @type {Native} */ { action }) => action !== OWN_ACTION));
}
