// Mocks of what the naive part calls: a mail service with outages, a slow report service, and a slow model.
import { once } from "node:events";
import { createServer } from "node:http";
import { sleep } from "../lib/checks.mjs";

/** Longer than an actor's grace period, and shorter than the timeout of an action. */
const SLOW_MS = 35_000;
const SHORT_REPORT_MS = 1000;
const OUTAGE_MS = 3000;
/** From the start of one outage to the next, so that no job uses up its retries. */
const BETWEEN_OUTAGES_MS = 20_000;

export class Providers {
	/** The ids that each service has accepted. */
	accepted = { mail: new Set(), report: new Set(), model: new Set() };
	refusedMails = 0;
	/** By id, the times at which each mail was refused. */
	refusals = new Map();
	#outageBegan = -Infinity;
	#hurry = Promise.withResolvers();

	constructor(isLong) {
		this.isLong = isLong;
	}

	/** Returns its URL. */
	async start() {
		const server = createServer({ keepAliveTimeout: 0 }, (request, response) => this.#answer(request, response));
		await once(server.listen(0, "127.0.0.1"), "listening");
		return `http://127.0.0.1:${server.address().port}`;
	}

	async #answer(request, response) {
		const [, service, id] = request.url.split("/");
		if (service === "mail" && Date.now() < this.#outageBegan + OUTAGE_MS) {
			this.refusals.set(id, [...(this.refusals.get(id) ?? []), new Date().toISOString()]);
			// In one case `fetch` throws, and in the other the program.
			if (this.refusedMails++ % 2) response.writeHead(503).end();
			else response.destroy();
			return;
		}
		this.accepted[service].add(id);
		if (service !== "mail") await Promise.race([this.#hurry.promise, sleep(service === "model" || this.isLong ? SLOW_MS : SHORT_REPORT_MS)]);
		response.end(id);
	}

	/** Returns whether it has begun one. */
	beginOutage() {
		if (Date.now() < this.#outageBegan + BETWEEN_OUTAGES_MS) return false;
		this.#outageBegan = Date.now();
		return true;
	}

	/** The slow requests in flight are answered now. */
	hurry() {
		this.#hurry.resolve();
		this.#hurry = Promise.withResolvers();
	}
}
