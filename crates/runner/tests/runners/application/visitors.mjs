// The users of the naive part. They use RivetKit's client through nginx, repeat nothing, and note each outcome.
import { sleep, soon, until } from "../lib/checks.mjs";

export const MAILERS = { followUp: "a schedule", newsletter: "a queue", invoices: "a queue with completion" };
const CREDITS = 5;
/** RivetKit checks one login of an actor at a time, and its client waits 20 s for that. So the pages need several rooms. */
const ROOMS = 20;
const MINUTE_MS = 60_000;
/** After the new runners are listed, their actors have begun to move within this time. */
const MOVE_MS = 500;

export class Visitors {
	/** Each has `type`, `action`, `id` and `began`, and at its end `ended`, and `error` if it has failed. */
	calls = [];
	/** Each has `room`, `user`, its `connection`, and its last `error`. */
	pages = [];
	/** What has happened to the pages that have stopped reconnecting. */
	deadPages = [];
	/** What has happened to the questions that were running at a deploy or restart, and got no answer. */
	cutAnswers = [];
	#client;
	#visits = 0;
	#loops = [];
	#stop = Promise.withResolvers();
	#isStopped = false;

	/** The long form has 100 pages, more calls, and work of 35 s. */
	constructor({ fleet, providers, random, isLong }) {
		Object.assign(this, { fleet, providers, random, isLong });
	}

	async start(endpoint) {
		// Also for older runners: the client of 2.3.19 gives up if a kill cuts its handshake.
		const { createClient } = await import("rivetkit-3.0.0/client");
		this.#client = createClient({ endpoint });
		this.pages = Array.from({ length: this.isLong ? 100 : 3 }, (_, index) => this.#open(`room-${index % ROOMS}`));
		const pauseMs = this.isLong ? 4000 : 15_000;
		this.#loops = [
			this.#repeat(() => this.#spend(), () => pauseMs),
			this.#repeat(() => this.#mail(), () => pauseMs),
			this.#repeat(() => this.#reload(), () => pauseMs / 8),
			this.#repeat(() => this.#planNight(), () => MINUTE_MS - ((Date.now() + MINUTE_MS / 2) % MINUTE_MS)),
		];
	}

	async #repeat(work, pauseMs) {
		while (!this.#isStopped) {
			await this.fleet.pause;
			await work();
			await Promise.race([sleep(pauseMs()), this.#stop.promise]);
		}
	}

	async #call(type, key, action, argsOf = (id) => [id]) {
		const call = { type, action, id: `visit-${this.#visits++}`, began: Date.now() };
		this.calls.push(call);
		const handle = this.#client[type].getOrCreate([key]);
		await soon("a call", handle[action](...argsOf(call.id))).catch((error) => (call.error = error));
		call.ended = Date.now();
	}

	read(type, key) {
		return until(`the data of ${type}/${key}`, () => soon("a call", this.#client[type].getOrCreate([key]).read()));
	}

	/** More spends at once than there are credits. */
	async #spend() {
		await this.#call("wallet", "main", "topUp", (id) => [id, CREDITS]);
		await Promise.all(Array.from({ length: (this.isLong ? 4 : 2) * CREDITS }, () => this.#call("wallet", "main", "spend")));
	}

	#mail() {
		return Promise.all(Object.keys(MAILERS).map((type) => this.#call(type, "main", "add")));
	}

	/** Unless the last outage is too recent, the mail service fails now, and each mailer gets a job. */
	async mailInOutage() {
		if (this.providers.beginOutage()) await this.#mail();
	}

	/** Each minute is the night of another tenant. It is planned in the middle of the minute before. */
	#planNight() {
		const time = new Date(Date.now() + MINUTE_MS);
		const [minute, hour] = [time.getUTCMinutes(), time.getUTCHours()];
		return this.#call("tenant", `tenant-${hour}-${minute}`, "plan", () => [`${minute} ${hour} * * *`]);
	}

	#open(room) {
		const user = `user-${this.#visits++}`;
		const page = { room, user, connection: this.#client.room.getOrCreate([room], { params: { user } }).connect() };
		page.connection.onError((error) => (page.error = error));
		return page;
	}

	#replace(page) {
		void page.connection.dispose();
		this.pages[this.pages.indexOf(page)] = this.#open(page.room);
	}

	/** So some page is always in its handshake. One that is not connected stays, or this would hide its fate. */
	#reload() {
		const page = this.random.pick(this.pages);
		if (page.connection.connStatus === "connected") this.#replace(page);
	}

	/** Notes the pages whose client has given up, and opens them again, so that the test can go on. */
	replaceDeadPages() {
		for (const page of this.pages.filter(({ connection, error }) => error && connection.connStatus === "idle")) {
			this.deadPages.push(`${page.user} in ${page.room}: ${explain(page.error)}`);
			this.#replace(page);
		}
	}

	/**
	 * Returns when the model works on a question of each of three connections, and in the long form when a nightly job has just begun, too.
	 * The result is a function that waits for the answers. The short form gets them early.
	 */
	async beginLongWork() {
		const { report, model } = this.providers.accepted;
		const nights = report.size;
		if (this.isLong) await until("the start of a nightly job", () => report.size > nights);
		const ids = Array.from({ length: this.isLong ? 3 : 1 }, () => `question-${this.#visits++}`);
		const answers = ids.map(async (id, index) => {
			const connection = this.#client.chat.getOrCreate([`chat-${index}`]).connect();
			const answer = await soon("an answer", connection.ask(id)).catch(explain);
			if (answer !== id) this.cutAnswers.push(`${id}: ${answer}`);
			void connection.dispose();
		});
		await until("the questions at the model", () => ids.every((id) => model.has(id)), 10);
		return async () => {
			if (!this.isLong) await sleep(MOVE_MS).then(() => this.providers.hurry());
			await Promise.all(answers);
		};
	}

	/** The pages stay open. */
	async stop() {
		this.#isStopped = true;
		this.#stop.resolve();
		await Promise.all(this.#loops);
	}
}

export const explain = ({ group, code, message }) => `${code ? `${group}.${code}` : "no code"}, ${message}`;
