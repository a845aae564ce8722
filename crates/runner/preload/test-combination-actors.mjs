// The actors of test-combinations.mjs. The key of each names a context, a change and an output.

import { once } from "node:events";
import http from "node:http";
import { connect as connectHttp2 } from "node:http2";
import net from "node:net";
import readline from "node:readline";
import { actor, queue, setup, UserError } from "rivetkit";
import { db } from "rivetkit/db";
import { workflow } from "rivetkit/workflow";
import * as undici from "undici";

/** @typedef {any} Context RivetKit's `c`. */
/** @typedef {(c: Context, ...rest: any[]) => any} Step */

/** @type {Map<string, any>} What an actor keeps outside of RivetKit's sight. */
const notes = new Map();
/** @type {Step} */
const notesOf = (c) => notes.get(c.key[0]) ?? notes.set(c.key[0], { kept: { count: 0 } }).get(c.key[0]);
readline.createInterface({ input: process.stdin }).on("line", (key) => notes.get(key).go());

/** @type {Record<string, Step>} Only a statement is awaited. Each returns a value for the output. */
const changes = {
  nothing: () => 0,
  state: (c) => ++c.state.count,
  kept: (c) => ++notesOf(c).kept.count,
  kv: (c) => (c.kv.put("key", "value"), 1),
  sql: async (c, sql = c.db) => (await sql.execute("INSERT INTO items VALUES (7) RETURNING n"))[0].n,
  unawaitedSql: (c) => (c.db.execute("INSERT INTO items VALUES (7)"), 1),
  unawaitedTransaction: (c) => (c.db.transaction(async (/** @type {Context} */ tx) => (await changes.sql(c, tx), changes.sql(c, tx))), 1),
  schedule: (c) => (c.schedule.after(3_600_000, "open"), 1),
  queue: (c) => (c.queue.send("unread", 1), 1),
};

/** @type {Step} */
const urlOf = (c, value) => `${process.env.RIVET_ENDPOINT}/outside/${c.key[0]}?${value}`;
/** @type {Step} */
const witnessOf = (c) => c.client().witness.getOrCreate([c.key[0].split(".")[3]]);

const RELAY_PORT = Number(new URL(process.env.RIVET_ENDPOINT ?? "").port);

/** @type {Record<string, Step>} These outputs use a connection from before the change. */
const connections = {
  net: async (c) => once((notesOf(c).out = net.connect(RELAY_PORT, "127.0.0.1")), "connect"),
  async http2(c) {
    notesOf(c).out = connectHttp2(`http://127.0.0.1:${RELAY_PORT + 1}`);
    await once(notesOf(c).out, "localSettings");
  },
  webSocket: async (c) => once((notesOf(c).out = new WebSocket(urlOf(c, "").replace("http", "ws"))), "open"),
  async upload(c) {
    const body = new ReadableStream({ start: (out) => (notesOf(c).out = out).enqueue(Buffer.from("open")) });
    notesOf(c).response = fetch(new Request(`${process.env.RIVET_ENDPOINT}/upload/${c.key[0]}`, { method: "POST", body, duplex: "half" }));
  },
  async response(c) {
    const server = http.createServer().listen(0, "127.0.0.1");
    await once(server, "listening");
    console.log(`serves ${c.key[0]} ${/** @type {net.AddressInfo} */ (server.address()).port}`);
    [, notesOf(c).out] = await once(server, "request");
    notesOf(c).out.on("close", () => server.close());
  },
};

/** @type {Record<string, Step>} */
const outputs = {
  reply: (_, value) => value,
  error: (_, value) => new UserError(value),
  event: (c, value) => c.broadcast("event", value),
  send: (c, value) => notesOf(c).conn.send("event", value),
  chunk: (c, value) => notesOf(c).body.enqueue(Buffer.from(value)),
  socket: (c, value) => notesOf(c).socket.send(value),
  fetch: async (c, value) => void (await fetch(urlOf(c, value))),
  post: async (c, value) => void (await fetch(urlOf(c, ""), { method: "POST", body: value })),
  http: (c, value) =>
    new Promise((resolve, reject) => {
      const request = http.request(urlOf(c, ""), { method: "POST" }, (response) => response.resume().on("end", resolve));
      if (request.on("error", reject).write(value)) request.end();
      else request.once("drain", () => request.end());
    }),
  async expect(c, value) {
    const request = http.request(urlOf(c, value), { agent: false, method: "PUT", headers: { expect: "100-continue" } });
    (await once(request.end(), "response"))[0].resume();
  },
  async upload(c, value) {
    notesOf(c).out.enqueue(Buffer.from(value));
    notesOf(c).out.close();
    await notesOf(c).response;
  },
  response: (c, value) => new Promise((resolve) => notesOf(c).out.end(value, () => resolve(undefined))),
  undici: async (c, value) => void (await (await undici.request(urlOf(c, value))).body.text()),
  async net(c, value) {
    notesOf(c).out.write(`GET /outside/${c.key[0]}?${value} HTTP/1.0\r\n\r\n`);
    await once(notesOf(c).out.resume(), "close");
  },
  async http2(c, value) {
    await once(notesOf(c).out.request({ ":path": `/outside/${c.key[0]}?${value}` }).resume(), "end");
    notesOf(c).out.close();
  },
  async webSocket(c, value) {
    notesOf(c).out.send(value);
    notesOf(c).out.close();
    await once(notesOf(c).out, "close");
  },
  print: (c, value) => console.log(`seen ${c.key[0]} ${value}`),
  readBack: (c) => witnessOf(c).readBack(c.key[0]),
  call: (c, value) => witnessOf(c).see(`${c.key[0]} ${value}`),
  message: async (c, value) => void (await witnessOf(c).send("seen", `${c.key[0]} ${value}`)),
};

/** @type {(c: Context) => Promise<void>} Waits until the test holds the actor's commits. */
async function untilHeld(c) {
  const output = c.key[0].split(".")[2];
  await connections[output]?.(c);
  // A commit that was too slow for a handshake would delay no further write.
  if (c.key[0].startsWith("action.") && connections[output]) await c.saveState({ immediate: true });
  console.log(`ready ${c.key[0]} ${c.actorId}`);
  await new Promise((go) => (notesOf(c).go = go));
}

/** @type {(c: Context, sql?: unknown) => Promise<() => unknown>} Makes the change, and returns what sends the output. */
async function changeNow(c, sql) {
  const [, change, output] = c.key[0].split(".");
  console.log(`changes ${c.key[0]} now`);
  setTimeout(() => notesOf(c).commit?.(), 6000);
  const value = await changes[change](c, sql);
  return () => outputs[output](c, `${value}`);
}

/** @type {typeof changeNow} */
const makeChange = (c, sql) => untilHeld(c).then(() => changeNow(c, sql));

/** @type {(c: Context, sql?: unknown) => Promise<any>} */
const act = async (c, sql) => (await makeChange(c, sql))();

/** @param {unknown} result */
function answer(result) {
  if (result instanceof UserError) throw result;
  return result;
}

/** @type {Step} Acts once, if this is the actor's context. */
function hook(c, context) {
  if (!c.key[0].startsWith(`${context}.`) || notesOf(c).hasActed) return undefined;
  notesOf(c).hasActed = true;
  return act(c).then(answer);
}

/** Returns a function that runs one job in the async context of this call, as a rate limiter does. */
function slot() {
  /** @type {(job: () => unknown) => void} */
  let give;
  const result = new Promise((resolve) => (give = resolve)).then((job) => job());
  return (/** @type {() => unknown} */ job) => (give(job), result);
}
const slotsOfNoActor = Array.from({ length: 300 }, slot);

/** @type {Record<string, Step>} The contexts that an action leads to. */
const contexts = {
  action: act,
  transaction: (c) => c.db.transaction((/** @type {unknown} */ tx) => act(c, tx)),
  stateTransaction: (c) => c.db.transaction((/** @type {unknown} */ tx) => act(c, tx), { experimental: { includeState: true } }),
  manualTransaction: (c) => manually(c, () => act(c)),
  beforeTransaction: async (c) => c.db.transaction(await makeChange(c)),
  beforeManualTransaction: async (c) => manually(c, await makeChange(c)),
  async betweenTransactions(c) {
    const outside = slot();
    let second;
    const first = c.db.transaction(() => ((second = outside(() => c.db.transaction(() => sent))), untilHeld(c)));
    /** @type {Promise<unknown>} */
    const sent = first.then(async () => (await changeNow(c))());
    await sent;
    return second;
  },
  async whileTransactionWaits(c) {
    await c.db.transaction(() => untilHeld(c));
    const result = c.db.transaction(() => sent);
    const sent = changeNow(c).then((send) => send());
    return result;
  },
  // The transaction awaits work that its call has started outside of it.
  besideOwnTransaction(c) {
    const outside = slot();
    return c.db.transaction(() => outside(() => act(c)));
  },
  queueOfRunningCall: async (c) => notesOf(c).slot(await makeChange(c)).finally(notesOf(c).leave),
  queueOfTimer: (c) => void setTimeout(() => slotsOfNoActor.pop()?.(() => act(c)), 300),
  sharedQueue: (c) => notesOf(c).slot(() => act(c)),
  beforeSharedQueue: async (c) => notesOf(c).slot(await makeChange(c)),
  queueOfNoActor: (c) => slotsOfNoActor.pop()?.(() => act(c)),
  // The first request finds that the actor has no call and owes nothing.
  queueOfIdleActor: (c) => void setTimeout(() => slotsOfNoActor.pop()?.(() => fetch(`${process.env.RIVET_ENDPOINT}/outside/none`).then(() => act(c))), 300),
  besideTransaction: (c) => act(c).finally(() => notesOf(c).commit()),
  queueBesideTransaction: (c) => notesOf(c).slot(() => act(c)).finally(() => notesOf(c).commit()),
  // That transaction has made a request.
  async afterJobInOtherTransaction(c) {
    await new Promise((opened) => ((notesOf(c).opened = opened), c.schedule.after(0, "shareTransaction")));
    const send = await notesOf(c).slot(() => makeChange(c));
    setTimeout(notesOf(c).commit, 100);
    return send();
  },
  async queryOnly(c) {
    await c.db.execute("PRAGMA query_only = 1");
    return [await act(c), await c.db.execute("PRAGMA query_only"), await c.db.execute("PRAGMA query_only = 0")];
  },
  timer: (c) => void setTimeout(() => act(c)),
  scheduled: (c) => void c.schedule.after(0, "act"),
  run: (c) => void c.queue.send("jobs", 1),
  step: (c) => void c.queue.send("jobs", 1),
  onStateChange: (c) => void (c.state.isArmed = true),
  onSleep: (c) => c.sleep(),
  onLaterWake: (c) => c.sleep(),
  onDestroy: (c) => c.destroy(),
};

/** @type {(c: Context, body: () => unknown) => Promise<unknown>} */
async function manually(c, body) {
  await c.db.execute("BEGIN");
  const result = await body();
  await c.db.execute("COMMIT");
  return result;
}

/** @type {Record<string, Step>} */
const hooks = {
  onMigrate: (c) => hook(c, "onMigrate"),
  createState: async (c) => (await hook(c, "createState"), { count: 0, kept: notesOf(c).kept }),
  onCreate: (c) => hook(c, "onCreate"),
  createVars: async (c) => (await hook(c, "createVars"), {}),
  onWake(c) {
    if (notesOf(c).hasSlept) c.state.kept = notesOf(c).kept;
    return hook(c, notesOf(c).hasSlept ? "onLaterWake" : "onWake");
  },
  onSleep(c) {
    notesOf(c).hasSlept = true;
    console.log(`sleeps ${c.key[0]} now`);
    return hook(c, "onSleep");
  },
  onDestroy: (c) => hook(c, "onDestroy"),
  onStateChange: (c, state) => void (state.isArmed && hook(c, "onStateChange")),
  onBeforeConnect: (c, params) => params?.acts && hook(c, "onBeforeConnect"),
  createConnState: async (c, params) => (params?.acts && (await hook(c, "createConnState")), {}),
  onConnect: (c, conn) => conn.params?.acts && hook(c, "onConnect"),
  onDisconnect: (c, conn) => conn.params?.acts && hook(c, "onDisconnect"),
  onBeforeActionResponse: (c, name, _, output) => (name === "begin" && hook(c, "onBeforeActionResponse")) || output,
  async onRequest(c, request) {
    if (request.url.endsWith("act")) return new Response(await act(c));
    return new Response(new ReadableStream({ start: (body) => (notesOf(c).body = body).enqueue(Buffer.from("open")) }));
  },
  onWebSocket(c, socket) {
    socket.addEventListener("message", () => hook(c, "listener"));
    socket.send("open");
    if (c.request.url.includes("/acts")) return hook(c, "onWebSocket");
    notesOf(c).socket = socket;
  },
};

/** @type {Record<string, Step>} */
const actions = {
  open() {},
  read: (c) => c.state.count + c.state.kept.count,
  // Until the output has left, or for 6 s after the change.
  openTransaction: (c) => new Promise((opened) => void c.db.transaction(() => new Promise((commit) => opened(void (notesOf(c).commit = commit))))),
  shareTransaction: (c) => manually(c, async () => {
    const request = http.request(`${process.env.RIVET_ENDPOINT}/outside/none`, { method: "POST" }, (response) => response.resume());
    request.write("open");
    await new Promise((commit) => Object.assign(notesOf(c), { slot: slot(), commit }).opened());
    request.end();
  }),
  listen: (c) => void (notesOf(c).conn = c.conn),
  begin: async (c) => answer(await contexts[c.key[0].split(".")[0]]?.(c)),
  act: (c) => act(c),
};

const timeouts = ["createVars", "createConnState", "onBeforeConnect", "onConnect"].map((name) => [`${name}Timeout`, 60_000]);
/** @type {any} */
const common = {
  ...hooks,
  actions,
  db: db({ onMigrate: async (sql) => void (await sql.execute("CREATE TABLE IF NOT EXISTS items (n)")), warnOnManualTransactions: false }),
  queues: { jobs: queue(), unread: queue() },
  options: { stateSaveInterval: 60_000, sleepTimeout: 3_600_000, sleepGracePeriod: 60_000, ...Object.fromEntries(timeouts) },
};

setup({
  use: {
    subject: actor(common),
    run: actor({ ...common, run: (/** @type {Context} */ c) => c.queue.next({ names: ["jobs"] }).then(() => act(c)) }),
    step: actor({
      ...common,
      run: workflow(async (/** @type {Context} */ flow) => {
        await flow.queue.next("job", { names: ["jobs"] });
        await flow.step("act", (/** @type {Context} */ c) => act(c));
      }),
    }),
    witness: actor({
      queues: { seen: queue() },
      options: { noSleep: true },
      async run(c) {
        for await (const { body } of c.queue.iter()) console.log(`seen ${body}`);
      },
      actions: {
        see: (_, text) => console.log(`seen ${text}`),
        readBack: async (/** @type {Context} */ c, key) => console.log(`seen ${key} ${await c.client().subject.getOrCreate([key]).read()}`),
        stay: (_, key) => new Promise((leave) => {
          Object.assign(notesOf({ key: [key] }), { slot: slot(), leave });
          console.log(`stays ${key} now`);
        }),
        occupy: (_, key) => void (notesOf({ key: [key] }).slot = slot()),
      },
    }),
  },
}).start();
