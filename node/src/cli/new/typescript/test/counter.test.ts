import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import { once } from "node:events";
import { mkdtemp, rm } from "node:fs/promises";
import { type AddressInfo, createServer } from "node:net";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { createInterface } from "node:readline";
import { type TestContext, test } from "node:test";
import { createClient } from "rivetkit/client";
import type { registry } from "../src/actors.ts";

test("each key has its own count", { timeout: 120_000 }, async (t) => {
  const client = createClient<typeof registry>({ endpoint: await startNode(t), namespace: "default" });
  assert.equal(await client.counter.getOrCreate(["a"]).increment(2), 2);
  assert.equal(await client.counter.getOrCreate(["a"]).increment(3), 5);
  assert.equal(await client.counter.getOrCreate(["b"]).increment(1), 1);
  await client.dispose();
});

/** Runs a real node and a runner until the test ends. Returns the address of the gateway. */
async function startNode(t: TestContext): Promise<string> {
  const dir = await mkdtemp(join(tmpdir(), "clinch-"));
  const port = String(await freePort());
  const dev = ["dev", "--json", "--dir", dir, "--port", port, "--listen-port", port];
  const node = spawn("__PROGRAM__", [...dev, "--", process.execPath, "src/server.ts"], { stdio: ["ignore", "pipe", "inherit"] });
  const ended = new Promise((resolve) => node.on("close", resolve));
  t.after(async () => {
    node.kill();
    await ended;
    await rm(dir, { recursive: true });
  });
  await once(node, "spawn");
  for await (const line of createInterface(node.stdout)) {
    if (line.includes('"ready":true')) {
      node.stdout.resume();
      return `http://127.0.0.1:${port}`;
    }
  }
  throw new Error("the node has ended before it was ready");
}

async function freePort(): Promise<number> {
  const server = createServer().listen(0, "127.0.0.1");
  await once(server, "listening");
  const { port } = server.address() as AddressInfo;
  await once(server.close(), "close");
  return port;
}
