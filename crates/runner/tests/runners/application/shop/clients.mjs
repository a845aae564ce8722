// The database clients that all actors and routes of a process share. Their queues and retries have the default settings.
import { EventEmitter, once } from "node:events";
import Redis from "ioredis";
import pg from "pg";
import postgres from "postgres";
import { createClient } from "redis";
// Loading RivetKit blocks a busy machine for longer than a connection may take.
import "./rivetkit.mjs";
import { witness } from "./telemetry.mjs";

const { DATABASE_URL, REDIS_URL } = process.env;
const report = (driver) => (error) => witness("driver error:", `${driver} at ${process.pid}: ${error.message}`);

// Small pools, so that a light load makes queries wait for each other's connections.
const pool = new pg.Pool({ connectionString: DATABASE_URL, max: 2 }).on("error", report("pg"));
const sql = postgres(DATABASE_URL, { max: 2 });
const redis = await createClient({ url: REDIS_URL }).on("error", report("node-redis")).connect();
const ioredis = new Redis(REDIS_URL).on("error", report("ioredis"));

const news = new EventEmitter().setMaxListeners(0);
const subscriber = await redis.duplicate().on("error", report("subscriber")).connect();
await subscriber.subscribe("news", (message) => news.emit(message));

const INSERT = "INSERT INTO effects (text) VALUES ($1)";
const WRITERS = {
	pg: (text) => pool.query(INSERT, [text]),
	async "pg-transaction"(text) {
		const connection = await pool.connect();
		try {
			await connection.query("BEGIN");
			await connection.query(INSERT, [text]);
			await connection.query("COMMIT");
		} catch (error) {
			await connection.query("ROLLBACK");
			throw error;
		} finally {
			connection.release();
		}
	},
	"postgres.js": (text) => sql.begin((transaction) => transaction`INSERT INTO effects (text) VALUES (${text})`),
	"node-redis": (text) => redis.rPush("effects", text),
	ioredis: (text) => ioredis.rpush("effects", text),
};

/** Appends to a table or a list. It is not idempotent, so a second run shows. */
export async function record(driver, text) {
	try {
		await WRITERS[driver](text);
	} catch (error) {
		// The query of an actor that cannot commit fails, and leaves the client whole.
		if (!/^(The output of actor \w+ is dropped|A query or request of actor \w+ is not sent)/.test(error.message)) report(driver)(error);
		throw error;
	}
}

export const pingAll = () => Promise.all([pool.query("SELECT 1"), sql`SELECT 1`, redis.ping(), ioredis.ping()]);

export const isCampaignOpen = async () => (await redis.get("campaign")) === "open";

export function untilPublished(message) {
	witness(message, "is awaited");
	return once(news, message);
}
