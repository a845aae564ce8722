// Opens the actors and connections of test.mjs.

import { setTimeout as delay } from "node:timers/promises";
import { client, relay } from "./test-harness.mjs";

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
