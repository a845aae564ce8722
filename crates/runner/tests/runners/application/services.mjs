// What the shop depends on: PostgreSQL, Valkey, and a mock of a language model and of a trace collector. No fault strikes them.
import { once } from "node:events";
import { chownSync, mkdtempSync, rmSync } from "node:fs";
import { createServer } from "node:http";
import { join } from "node:path";
import { json } from "node:stream/consumers";
import Redis from "ioredis";
import pg from "pg";
import { assert, sleep, soon, until } from "../lib/checks.mjs";

/** The model's reply to each prompt. */
export const TOKENS = ["in", "stock", "today"];
const NOBODY = 65534;

export class Services {
	/** How many spans of each name have arrived. */
	spans = new Map();
	#prompts = [];
	#postgres;
	#pool;

	/** Uses two of the cluster's ten ports. Afterwards, `variables` has the addresses. */
	async start(cluster) {
		const [DATABASE_URL, REDIS_URL, MOCK_URL] = await Promise.all([
			this.#startPostgres(cluster, cluster.port + 8),
			this.#startValkey(cluster, cluster.port + 9),
			this.#startMock(),
		]);
		this.variables = { DATABASE_URL, REDIS_URL, MOCK_URL };
	}

	async #startPostgres(cluster, port) {
		// PostgreSQL refuses to run as root, and another user may be unable to enter the test's folder or TMPDIR.
		const isRoot = process.getuid() === 0;
		const data = mkdtempSync(join(isRoot ? "/tmp" : cluster.dir, "clinch-postgres-"));
		process.on("exit", () => rmSync(data, { recursive: true, force: true, maxRetries: 5 }));
		if (isRoot) chownSync(data, NOBODY, NOBODY);
		const asUser = isRoot ? ["setpriv", "--reuid", NOBODY, "--regid", NOBODY, "--clear-groups"] : [];
		const launch = (...command) => cluster.launch("postgres", [...asUser, ...command, "-D", data], { LC_ALL: "C" });
		const status = await soon("initdb", launch("initdb", "--username=shop", "--auth=trust", "--no-sync").exit);
		assert.ok(status === 0, `initdb has failed: ${cluster.log("postgres")}`);
		const settings = [`port=${port}`, "listen_addresses=127.0.0.1", "unix_socket_directories=", "fsync=off", "dynamic_shared_memory_type=mmap"];
		this.#postgres = launch("postgres", ...settings.flatMap((setting) => ["-c", setting]));
		await until("PostgreSQL", () => cluster.log("postgres").includes("ready to accept connections"));
		const connectionString = `postgres://shop@127.0.0.1:${port}/postgres`;
		this.#pool = new pg.Pool({ connectionString }).on("error", () => {});
		await this.#pool.query("CREATE TABLE effects (text text)");
		return connectionString;
	}

	async #startValkey(cluster, port) {
		cluster.launch("valkey", ["valkey-server", "--bind", "127.0.0.1", "--port", port, "--save", ""], { LC_ALL: "C" });
		await until("Valkey", () => cluster.log("valkey").includes("Ready to accept"));
		const url = `redis://127.0.0.1:${port}`;
		this.redis = new Redis(url);
		return url;
	}

	async #startMock() {
		const server = createServer({ keepAliveTimeout: 0 }, (request, response) => this.#answer(request, response).catch(() => response.destroy()));
		await once(server.listen(0, "127.0.0.1"), "listening");
		return `http://127.0.0.1:${server.address().port}`;
	}

	async #answer(request, response) {
		if (request.url === "/v1/traces") {
			const spans = (await json(request)).resourceSpans.flatMap((one) => one.scopeSpans).flatMap((one) => one.spans);
			for (const { name } of spans) this.spans.set(name, (this.spans.get(name) ?? 0) + 1);
		} else if (request.url === "/v1/replies") {
			const { prompt } = await json(request);
			this.#prompts.push(`${prompt} prompted`, ...(request.headers.traceparent ? [`${prompt} traced`] : []));
			response.writeHead(200, { "content-type": "text/event-stream" });
			for (const token of TOKENS) {
				response.write(`data: ${JSON.stringify({ token })}\n\n`);
				await sleep(150);
			}
		}
		response.end();
	}

	/** All that the shop has done outside its actors. */
	async effects() {
		const { rows } = await this.#pool.query("SELECT text FROM effects");
		return [...rows.map((row) => row.text), ...(await this.redis.lrange("effects", 0, -1)), ...this.#prompts];
	}

	/** After SIGKILL, PostgreSQL would leave its shared memory behind. */
	async stop() {
		await this.#postgres?.end("SIGQUIT");
	}
}
