// `npm test` runs this file beside a real node that has no data yet.
import assert from "node:assert/strict";
import { after, before, test } from "node:test";
import { createClient } from "rivetkit/client";
import { registry } from "../src/actors.ts";

assert.ok(process.env.RIVET_ENDPOINT, "there is no node: run the tests with `npm test`");
const client = createClient<typeof registry>();
before(() => registry.startAndWait());
after(async () => {
  await client.dispose();
  await registry.shutdown();
});

test("each key has its own count", async () => {
  assert.equal(await client.counter.getOrCreate(["a"]).increment(2), 2);
  assert.equal(await client.counter.getOrCreate(["a"]).increment(3), 5);
  assert.equal(await client.counter.getOrCreate(["b"]).increment(1), 1);
});
