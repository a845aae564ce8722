// Opens the actors and connections of test.mjs, and waits for them.

import assert from "node:assert/strict";
import { once } from "node:events";
import fs from "node:fs";
import path from "node:path";
import { setTimeout as delay } from "node:timers/promises";
import { client, folder, line, relay } from "./test-harness.mjs";

/** Starts an actor, and waits until it has made its first commits. */
export async function open(type, key) {
  const handle = client[type].getOrCreate([key]);
  await handle.read();
  const id = await handle.resolve();
  for (let commits = -1; commits !== relay.commits(id); await delay(150)) {
    commits = relay.commits(id);
  }
  return { handle, id, key };
}

export async function openWithCallee(key) {
  return (await Promise.all([open("probe", key), open("callee", key)]))[0];
}

/** Connects, and subscribes to the event `event`. */
export async function connect(handle) {
  const conn = handle.connect();
  const events = [];
  const event = new Promise((resolve) => conn.on("event", (...args) => resolve(events.push(args))));
  await conn.read();
  await conn.read();
  return { conn, event, events };
}

export const next = (socket, type) => new Promise((resolve) => socket.addEventListener(type, resolve));

export async function rawSocket(handle) {
  const socket = await handle.webSocket();
  await next(socket, "message");
  return socket;
}

/** How long an output gets to come early. */
export const EARLY_MS = 400;

export const reaches = (place, key) => line((text) => text === `at ${place} ${key}`);

export const ignore = () => {};

export const letProceed = (key) => fs.writeFileSync(path.join(folder, key), "");

export async function portOf(server) {
  await once(server.listen(0, "127.0.0.1"), "listening");
  return server.address().port;
}

/** Waits for a count, and checks that it does not rise further. */
export async function staysAt(handle, count) {
  while ((await handle.read()) < count) await delay(100);
  await delay(EARLY_MS);
  assert.equal(await handle.read(), count);
}
