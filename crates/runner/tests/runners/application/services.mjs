// What the shop depends on: PostgreSQL, Valkey, and a mock of a language model and of a trace collector. No fault strikes them.
import { once } from "node:events";
import { createServer } from "node:http";
import { json } from "node:stream/consumers";
import Redis from "ioredis";
import { sleep, until } from "../lib/checks.mjs";
import { Postgres } from "../lib/postgres.mjs";

/** The model's reply to each prompt. */
export const TOKENS = ["in", "stock", "today"];

export class Services {
	/** How many spans of each name have arrived. */
	spans = new Map();
	#prompts = [];
	#postgres;

	/** Uses two of the cluster's ten ports. Afterwards, `variables` has the addresses. */
	async start(cluster) {
		const [DATABASE_URL, REDIS_URL, MOCK_URL] = await Promise.all([
			this.#startPostgres(cluster),
			this.#startValkey(cluster, cluster.port + 9),
			this.#startMock(),
		]);
		this.variables = { DATABASE_URL, REDIS_URL, MOCK_URL };
	}

	async #startPostgres(cluster) {
		this.#postgres = new Postgres(cluster);
		await this.#postgres.create();
		await this.#postgres.rows("CREATE TABLE effects (text text)");
		return this.#postgres.url;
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
		const rows = await this.#postgres.rows("SELECT text FROM effects");
		return [...rows.map((row) => row.text), ...(await this.redis.lrange("effects", 0, -1)), ...this.#prompts];
	}

	async stop() {
		await this.#postgres?.kill();
	}
}
