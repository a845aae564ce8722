// The cases of test.mjs in which the preload meets another RivetKit, or none.

import assert from "node:assert/strict";
import path from "node:path";
import { PORT, PRELOAD, PROGRAM, client, connectRunner, importOption, kill, start, startRunner } from "./test-harness.mjs";

/** Runs before the preload, and changes the module `native`. */
const otherVersion = (change) => importOption(`
  const dlopen = process.dlopen;
  process.dlopen = (module, ...rest) => {
    dlopen(module, ...rest);
    const native = module.exports;
    if (native.ActorContext) { ${change} }
  };`);
const OTHER_VERSION = otherVersion("delete native.ActorContext.prototype.requestSaveAndWait");
const WITHOUT_STORES = otherVersion(`
  for (const type of ["Kv", "Queue", "QueueMessage"]) delete native[type];
  for (const method of ["kv", "queue"]) delete native.ActorContext.prototype[method];`);
/** Runs after the preload. */
const LATER_NUMBER = otherVersion(`
  const { serve } = native.CoreRegistry.prototype;
  native.CoreRegistry.prototype.serve = function (config) {
    return serve.call(this, { ...config, serverlessPackageVersion: "9.0.0" });
  };`);

/** Runs before the preload. RivetKit then keeps its field `persistState` under another name. */
const RENAMED_FIELD = importOption(`
  import { registerHooks } from "node:module";
  registerHooks({
    load(url, context, next) {
      const loaded = next(url, context);
      const isRivetKit = loaded.format === "module" && url.includes("/dist/tsup/");
      return isRivetKit ? { ...loaded, source: String(loaded.source).replaceAll("persistState", "storedState") } : loaded;
    },
  });`);

export const loading = {
  async "a version that does not fit is refused in one sentence"() {
    const runner = startRunner(`${OTHER_VERSION} ${PRELOAD}`);
    assert.equal((await runner.ended)[0], 1);
    const sentences = runner.lines.filter((text) => text.startsWith("clinch:"));
    assert.equal(sentences.length, 1);
    assert.match(sentences[0], /requestSaveAndWait.*3\.0\.0 or 2\.3\.19.*--no-preload/);
  },
  async "a version that keeps its state elsewhere is refused"() {
    const runner = startRunner(`${RENAMED_FIELD} ${PRELOAD}`);
    assert.equal((await runner.ended)[0], 1);
    assert.match(runner.lines.join(), /because it keeps the state.*--no-preload/);
  },
  async "a version whose KV cannot be wrapped is refused"() {
    const runner = startRunner(`${otherVersion("delete native.Kv")} ${PRELOAD}`);
    assert.equal((await runner.ended)[0], 1);
    assert.match(runner.lines.join(), /lacks Kv;/);
  },
  async "a later version without KV and queues runs, and is called untested"() {
    const runner = await connectRunner(`${WITHOUT_STORES} ${PRELOAD} ${LATER_NUMBER}`);
    try {
      await client.callee.getOrCreate(["of a later version"]).read();
      assert.ok(await isListedAsDurable());
      assert.equal(runner.lines.filter((text) => text.includes("untested with RivetKit 9.0.0")).length, 1);
    } finally {
      await kill(runner);
    }
  },
  async "a runtime without syncBuiltinESMExports, such as Deno 2.8, loads it"() {
    const without = importOption(`import Module from "node:module"; const sync = Module.syncBuiltinESMExports; Module.syncBuiltinESMExports = () => { throw 0; }; sync();`);
    assert.equal((await start(process.execPath, ["-e", "0"], { NODE_OPTIONS: `${without} ${PRELOAD}` }).ended)[0], 0);
  },
  async "a program without RivetKit and its worker run as ever"() {
    const program = `
      const { Worker } = require("node:worker_threads");
      new Worker("fetch('data:,text').then((r) => r.text()).then(console.log)", { eval: true });`;
    const child = start(process.execPath, ["-e", program], { NODE_OPTIONS: PRELOAD });
    assert.equal((await child.ended)[0], 0);
    assert.deepEqual(child.lines, ["text"]);
  },
};

/** Whether the engine lists the one runner as durable. */
export async function isListedAsDurable() {
  const args = ["runners", "ls", "--gateway", `http://127.0.0.1:${PORT}`, "--json"];
  const list = start(path.resolve(PROGRAM), args);
  await list.ended;
  return JSON.parse(list.lines.join("").match(/"durable":\s*(\w+)/)[1]);
}
