// The runner of test-gates.mjs.

import { existsSync } from "node:fs";
import net from "node:net";
import { setTimeout as delay } from "node:timers/promises";
import Redis from "ioredis";
import { MongoClient } from "mongodb";
import mysql from "mysql2";
import pg from "pg";
import postgres from "postgres";
import { createClient, createClientPool } from "redis";
import { actor, setup } from "rivetkit";
import { db } from "rivetkit/db";
import { db as drizzle } from "rivetkit/db/drizzle";

const ignore = () => {};
const at = (key, place) => console.log(`at ${place} ${key}`);

async function untilAllowed(key) {
  while (!existsSync(key)) await delay(10);
}

// ---- The input gate ----

const count = async (sql) => (await sql.execute("SELECT * FROM items")).length;
const insert = (sql) => sql.execute("INSERT INTO items VALUES (1)");
const spend = async (sql) => (await count(sql)) < 5 && Boolean(await insert(sql));

/** Each takes one of five credits, and returns whether it has got one. */
const spends = {
  sql: (c) => spend(c.db),
  kept: (c) => spend(c.vars.db),
  transaction: (c) => c.db.transaction(spend),
  afterOtherAwait: (c) => delay(5).then(() => spend(c.db)),
  async kv(c) {
    const spent = Number(await c.kv.get("spent"));
    return spent < 5 && (await c.kv.put("spent", `${spent + 1}`), true);
  },
  async parallel(c) {
    const [spent] = await Promise.all(Array.from({ length: 120 }, () => count(c.db)));
    return spent < 5 && Boolean(await insert(c.db));
  },
  async state(c) {
    if (c.state.spent >= 5) return false;
    await insert(c.db);
    await c.schedule.after(3_600_000, "read");
    return ++c.state.spent > 0;
  },
  async manual(c) {
    if (c.state.spent >= 5) return false;
    await c.db.execute("BEGIN");
    await insert(c.db);
    await c.db.execute("COMMIT");
    return ++c.state.spent > 0;
  },
};

const wallet = (provider, options) =>
  actor({
    state: { spent: 0 },
    db: provider({ onMigrate: (sql) => sql.execute("CREATE TABLE IF NOT EXISTS items (n)"), warnOnManualTransactions: false }),
    createVars: (c) => ({ db: c.db }),
    options,
    onRequest: async (c) => Response.json(await spends.state(c)),
    onWebSocket: (c, socket) => socket.addEventListener("message", async () => socket.send(`${await spends.manual(c)}`)),
    actions: {
      read: (c) => c.state.spent,
      add: (c) => ++c.state.spent,
      insert: (c) => insert(c.db),
      spend: (c, form) => spends[form](c),
      async loop(c) {
        at(c.key[0], "loop");
        while (c.state.spent === 0) await count(c.db);
      },
      callItself: (c) => c.db.transaction(async (tx) => (await count(tx), c.client().wallet.getOrCreate(c.key).read())),
      holdTransaction: (c) => c.db.transaction(() => (at(c.key[0], "transaction"), untilAllowed(c.key[0]))),
      tell(c, text, writes) {
        if (writes) void c.kv.put("told", text);
        c.broadcast("event", text);
        at(c.key[0], text);
      },
      hurry: (c) => void insert(c.db).catch(ignore),
      hurryWithTransaction: (c) => void c.db.transaction(insert).catch(ignore),
      tellBesideStateTransaction(c) {
        void c.db.transaction(insert, { experimental: { includeState: true } });
        c.broadcast("event");
      },
      async askBesideTransaction(c) {
        const answered = new Promise((resolve) => (c.vars.answer = resolve));
        const transaction = c.db.transaction(async (tx) => (await insert(tx), await request, answered));
        c.state.spent++;
        const request = c.client().wallet.getOrCreate([c.key[0], "other"]).read();
        c.broadcast("event");
        await transaction;
      },
      answer: (c) => c.vars.answer(),
      async hurryAroundTransaction(c) {
        void insert(c.db);
        const request = c.client().wallet.getOrCreate([c.key[0], "other"]).read();
        const transaction = c.db.transaction(async (tx) => (await insert(tx), request));
        void insert(c.db);
        c.broadcast("event");
        await transaction;
      },
      async hurryInsideBegin(c) {
        c.state.spent++;
        void c.db.execute("BEGIN");
        void insert(c.db);
        await c.client().wallet.getOrCreate([c.key[0], "other"]).read();
        await c.db.execute("COMMIT");
      },
      async failAndTell(c) {
        await c.db.execute("INSERT INTO missing VALUES (1)").catch(ignore);
        c.broadcast("event");
        return c.db.transaction(count);
      },
      async beginWithKept(c) {
        await c.vars.db.execute("BEGIN");
        return insert(c.vars.db).catch((error) => error.message).finally(() => c.vars.db.execute("COMMIT"));
      },
      rows: (c) => count(c.db),
    },
  });

// ---- The drivers. Each pool has one connection, so that a query that keeps it stalls all others. ----

const { POSTGRES, REDIS, MYSQL, MONGO } = process.env;
const pgPool = new pg.Pool({ connectionString: POSTGRES, max: 1 });
const pgClient = new pg.Client(POSTGRES);
const sql = postgres(POSTGRES, { max: 1 });
const [redis, redisPool] = [createClient({ url: REDIS }), createClientPool({ url: REDIS }, { minimum: 1, maximum: 1 })];
const [ioredis, pipelining] = [new Redis(REDIS, { lazyConnect: true }), new Redis(REDIS, { enableAutoPipelining: true })];
const [mysqlPool, mysqlClient] = [mysql.createPool({ uri: MYSQL, connectionLimit: 1 }), mysql.createConnection(MYSQL)];
const mongo = new MongoClient(MONGO, { maxPoolSize: 1 });
await Promise.all([pgClient.connect(), redis.connect(), redisPool.connect()]);

const called = (start) => new Promise((resolve, reject) => void start((error) => (error ? reject(error) : resolve())));
const select = (text) => `SELECT '${text}'`;

/** Each sends a text to its server. */
const queries = {
  "pg pool": (text) => pgPool.query(select(text)),
  "pg pool callback": (text) => called((done) => pgPool.query(select(text), done)),
  "pg client": (text) => pgClient.query("SELECT $1::text", [text]),
  "pg client callback": (text) => called((done) => pgClient.query(select(text), done)),
  "pg query object": (text) => called((done) => pgClient.query(new pg.Query(select(text))).on("error", done).on("end", () => done())),
  postgres: (text) => sql`SELECT ${text}::text`,
  redis: (text) => redis.set("key", text),
  "redis multi": (text) => redis.multi().set("key", text).exec(),
  "redis pool": (text) => redisPool.set("key", text),
  ioredis: (text) => ioredis.set("key", text),
  "ioredis callback": (text) => called((done) => ioredis.set("key", text, done)),
  "ioredis multi": (text) => ioredis.multi().set("key", text).exec(),
  "ioredis pipeline": (text) => ioredis.pipeline().ping().set("key", text).exec().then(([, [error]]) => error && Promise.reject(error)),
  "ioredis auto pipeline": (text) => pipelining.set("key", text),
  "mysql2 pool": (text) => mysqlPool.promise().query(select(text)),
  "mysql2 callback": (text) => called((done) => mysqlClient.query(select(text), done)),
  "mysql2 events": (text) => called((done) => mysqlClient.query(select(text)).on("error", done).on("end", done)),
  mongodb: (text) => mongo.db("test").collection("texts").insertOne({ text }),
};

/** Each changes the state just before its commit, and does not roll back by itself. */
const transactions = {
  async pg(change) {
    const client = await pgPool.connect();
    await client.query("BEGIN; SET LOCAL application_name = 'open'");
    change();
    await client.query("COMMIT").finally(() => client.release());
  },
  postgres: (change) => sql.begin((tx) => tx`SET LOCAL application_name = 'open'`.then(change)),
};

/** Each takes a connection, changes the state, and then sends a text. The name is that of a query for the same pool. */
const borrowers = {
  async "pg pool"(change, text) {
    const client = await pgPool.connect();
    change();
    await client.query(select(text)).finally(() => client.release());
  },
  postgres: (change, text) => sql.begin((tx) => (change(), tx`SELECT ${text}::text`)),
  "redis pool": (change, text) => redisPool.execute((client) => (change(), client.set("key", text))),
  async "mysql2 pool"(change, text) {
    const connection = await mysqlPool.promise().getConnection();
    change();
    await fetch(`${process.env.RIVET_ENDPOINT}/outside/${text}`).finally(() => connection.release());
  },
};

const driving = actor({
  state: { count: 0 },
  db: db(),
  options: { stateSaveInterval: 60_000 },
  actions: {
    read: (c) => c.state.count,
    async query(c, form, text) {
      const [key] = c.key;
      c.state.count++;
      await queries[form](text).then(() => at(key, "done"), () => at(key, "error"));
    },
    // The second query starts in a callback of a socket that no actor has opened.
    nested: (c, text) => called((done) => pgClient.query("SELECT 1", () => (c.state.count++, pgClient.query(select(text), done)))),
    async transact(c, form) {
      const [key] = c.key;
      await transactions[form](() => void c.state.count++).catch(() => at(key, "error"));
    },
    async borrow(c, form) {
      const [key] = c.key;
      await borrowers[form](() => void c.state.count++, key).then(() => at(key, "done"), () => at(key, "error"));
    },
    holdTransaction: (c) => c.db.transaction(() => (at(c.key[0], "transaction"), untilAllowed(c.key[0]))),
    async queryAfterReturn(c, text) {
      for (const form of Object.keys(borrowers)) await borrowers[form](ignore, "returned");
      at(c.key[0], "returned");
      await untilAllowed(c.key[0]);
      c.state.count++;
      await queries["pg client"](text);
    },
    names: async () => [(await pgPool.query("SHOW application_name")).rows[0], (await sql`SHOW application_name`)[0]].map((row) => row.application_name),
    async write(c, port) {
      const socket = net.connect(port, "127.0.0.1").on("error", ignore);
      c.state.count++;
      await called((done) => socket.write("a", done));
      socket.end("b");
    },
  },
});

setup({ use: { wallet: wallet(db, {}), drizzleWallet: wallet(drizzle, {}), hasty: wallet(db, { actionTimeout: 1000 }), driving } }).start();
