// The servers of test-gates.mjs: PostgreSQL and Valkey from the PATH, and mocks of MySQL and MongoDB. All that they receive is recorded.

import assert from "node:assert/strict";
import { once } from "node:events";
import fs from "node:fs";
import { createRequire } from "node:module";
import net from "node:net";
import path from "node:path";
import { setTimeout as delay } from "node:timers/promises";
import { ignore, portOf } from "./test-clients.mjs";
import { RIVETKIT, folder, start } from "./test-harness.mjs";

const require = createRequire(path.resolve(RIVETKIT, "index.js"));
const NOBODY = "65534";
let received = "";

export const hasReceived = (text) => received.includes(text);

/** Returns the port of a proxy that records. */
function recorded(...target) {
  return portOf(net.createServer((socket) => {
    socket.on("data", (bytes) => (received += bytes.toString("latin1"))).on("error", ignore);
    socket.pipe(net.connect(...target).on("error", ignore)).pipe(socket);
  }));
}

async function untilPrinted(child, text) {
  while (!child.lines.some((said) => said.includes(text))) {
    assert.equal(child.exitCode, null, child.lines.join("\n"));
    await delay(20);
  }
}

async function startPostgres() {
  // It refuses to run as root, and another user may be unable to enter the test's folder.
  const [data, isRoot] = [fs.mkdtempSync("/tmp/clinch-postgres-"), process.getuid() === 0];
  process.on("exit", () => fs.rmSync(data, { recursive: true, force: true, maxRetries: 5 }));
  if (isRoot) fs.chownSync(data, Number(NOBODY), Number(NOBODY));
  const asUser = isRoot ? ["setpriv", "--reuid", NOBODY, "--regid", NOBODY, "--clear-groups"] : [];
  const launch = (...command) => start("env", ["LC_ALL=C", ...asUser, ...command, "-D", data]);
  const first = launch("initdb", "--username=test", "--auth=trust", "--no-sync");
  assert.equal((await first.ended)[0], 0, first.lines.join("\n"));
  const settings = ["listen_addresses=", `unix_socket_directories=${data}`, "fsync=off", "dynamic_shared_memory_type=mmap"];
  await untilPrinted(launch("postgres", ...settings.flatMap((setting) => ["-c", setting])), "ready to accept connections");
  return `postgres://test@127.0.0.1:${await recorded(`${data}/.s.PGSQL.5432`)}/postgres`;
}

async function startValkey() {
  const file = path.join(folder, "valkey");
  await untilPrinted(start("valkey-server", ["--port", "0", "--unixsocket", file, "--save", ""]), "eady to accept connections");
  return `redis://127.0.0.1:${await recorded(file)}`;
}

async function startMysql() {
  const server = require("mysql2").createServer((connection) => {
    connection.on("error", ignore).on("query", () => (connection.writeOk(), (connection.sequenceId = 0)));
    const authCallback = (_, done) => (done(), (connection.sequenceId = 0));
    connection.serverHandshake({ protocolVersion: 10, serverVersion: "8.0.0", connectionId: 1, statusFlags: 2, characterSet: 8, capabilityFlags: 0x8209, authCallback });
  });
  await once(server.listen(0, "127.0.0.1")._server, "listening");
  return `mysql://test@127.0.0.1:${await recorded(server._server.address().port, "127.0.0.1")}/test`;
}

/** It gives one answer to everything: as `OP_REPLY` to the first greeting, and otherwise as `OP_MSG`. */
async function startMongo() {
  const body = require("mongodb").BSON.serialize({ ok: 1, n: 1, ismaster: true, isWritablePrimary: true, minWireVersion: 0, maxWireVersion: 21 });
  const answer = (request) => {
    const isGreeting = request.readInt32LE(12) === 2004;
    const head = Buffer.alloc(isGreeting ? 36 : 21);
    head.writeInt32LE(head.length + body.length);
    head.writeInt32LE(request.readInt32LE(4), 8);
    head.writeInt32LE(isGreeting ? 1 : 2013, 12);
    if (isGreeting) head.writeInt32LE(1, 32);
    return Buffer.concat([head, body]);
  };
  const port = await portOf(net.createServer((socket) => socket.on("error", ignore).on("data", (request) => socket.write(answer(request)))));
  return `mongodb://127.0.0.1:${await recorded(port, "127.0.0.1")}/?directConnection=true`;
}

/** Returns their addresses, as variables for the runner. */
export async function startDatabases() {
  const [POSTGRES, REDIS, MYSQL, MONGO] = await Promise.all([startPostgres(), startValkey(), startMysql(), startMongo()]);
  return { POSTGRES, REDIS, MYSQL, MONGO };
}
