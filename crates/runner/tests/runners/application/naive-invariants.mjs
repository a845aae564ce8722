// What the naive part may rely on. Interrupted work may run twice, and a fault may cut a call, so neither is a violation.
import { assert, until } from "../lib/checks.mjs";
import { MAILERS, explain } from "./visitors.mjs";

const WORK = `
	SELECT 'schedule ' || event_id AS work, trigger_at AS data FROM _rivet_schedule_events UNION ALL SELECT 'message ' || id, hex(body) FROM _rivet_queue
	UNION ALL SELECT key, CAST(value AS TEXT) FROM _rivet_meta WHERE key GLOB 'clinch.*.*'`;

export class NaiveInvariants {
	constructor({ cluster, visitors, providers, faults, restarts }) {
		Object.assign(this, { cluster, visitors, providers, faults, restarts });
	}

	/** nginx may have sent the call to any node, also to one that is still starting. */
	#mayFail({ began, ended, error }) {
		const overlaps = (time) => ended >= time.began && began <= (time.ended ?? Infinity);
		return error.code === "no_credits" || this.faults.some(overlaps) || (/^(called_)?service_unavailable$/.test(error.code) && this.restarts.some(overlaps));
	}

	async #violationsOfWallet(calls) {
		const entries = await this.visitors.read("wallet", "main");
		let credits = 0;
		const balances = entries.map(({ id, amount }) => ({ id, credits: (credits += amount) }));
		const stored = new Set(entries.map(({ id }) => id));
		return [
			...balances.filter((one) => one.credits < 0).map((one) => ["the wallet is overdrawn", `${one.credits} credits after ${one.id}`]),
			...calls.filter(({ id, error }) => !error && !stored.has(id)).map(({ id }) => ["an acknowledged entry of the wallet is lost", id]),
		];
	}

	/** Those that show at once, each as its law and a case. */
	async violations() {
		const { visitors } = this;
		const calls = visitors.calls.filter((call) => call.ended);
		const describe = ({ id, began, type, action, error }) => `${id} (${new Date(began).toISOString()}, ${type}/${action}): ${explain(error)}`;
		visitors.replaceDeadPages();
		return [
			...(await this.#violationsOfWallet(calls.filter(({ type }) => type === "wallet"))),
			...calls.filter((call) => call.error && !this.#mayFail(call)).map((call) => ["a call through nginx has failed without a fault", describe(call)]),
			...visitors.cutAnswers.map((text) => ["a deploy or restart has cut a model's answer", text]),
			...visitors.deadPages.map((text) => ["a page has stopped reconnecting", text]),
		];
	}

	/** Calls no actor, because the retries must come by themselves. */
	async #untilMailed(type) {
		const jobs = this.visitors.calls.filter((call) => call.type === type && !call.error);
		assert.ok(jobs.length > 0 && this.providers.refusedMails > 0, "no job has met an outage");
		const unsent = () => jobs.map(({ id }) => id).filter((id) => !this.providers.accepted.mail.has(id));
		await untilNone(`of ${jobs.length} acknowledged mails are not sent`, unsent).catch(async (error) => {
			throw new Error([error.message, ...(await this.#traces(type, unsent()))].join("\n     "));
		});
		return `${jobs.length} mails`;
	}

	/** What tells whether these mails are failed, lost, or still waiting. */
	async #traces(type, ids) {
		const commands = [["sends", "ls"], ["actors", "sql", type, "main", WORK]];
		const printed = await Promise.all(commands.map((args) => this.cluster.command(...args).catch(String)));
		return [
			...ids.slice(0, 4).map((id) => `${id} was refused at: ${this.providers.refusals.get(id)?.join(", ") ?? "no time"}`),
			`it is ${Date.now()}; the failed work, and the actor's schedules, messages and receipts:`,
			...printed.flatMap((text) => text.trimEnd().split("\n").slice(0, 20)),
		];
	}

	async #untilBilled() {
		const tenants = [...this.providers.accepted.report];
		await untilNone(`of ${tenants.length} nightly jobs have begun and never ended`, async () => {
			this.providers.hurry();
			const reports = await Promise.all(tenants.map((key) => this.visitors.read("tenant", key)));
			return tenants.filter((_, index) => reports[index].length === 0);
		});
		return `${tenants.length} jobs`;
	}

	/** A page that is reloaded meanwhile has been connected. */
	async untilConnected() {
		const { visitors } = this;
		const waiting = new Set(visitors.pages);
		await untilNone(`of ${waiting.size} pages are not connected`, () => {
			visitors.replaceDeadPages();
			for (const page of waiting) if (page.connection.connStatus === "connected" || !visitors.pages.includes(page)) waiting.delete(page);
			return Array.from(waiting, ({ user, connection }) => `${user} is ${connection.connStatus}`);
		});
	}

	async #untilPresent() {
		await this.untilConnected();
		const rooms = [...new Set(this.visitors.pages.map(({ room }) => room))];
		await untilNone("users are counted wrongly", async () => (await Promise.all(rooms.map((room) => this.#errorsOf(room)))).flat());
		return `${this.visitors.pages.length} pages`;
	}

	async #errorsOf(room) {
		const { count, users } = await this.visitors.read("room", room);
		const present = this.visitors.pages.filter((page) => page.room === room).map(({ user }) => user);
		// After a crash, `onDisconnect` may run again, or for a connection whose `onConnect` has not committed.
		const isCountRight = this.faults.length > 0 ? count <= present.length : count === present.length;
		return [
			...(isCountRight ? [] : [`${room} counts ${count} of ${present.length}`]),
			...users.filter((user, index) => !present.includes(user) || users.indexOf(user) < index).map((user) => `a closed connection of ${user} stays in ${room}`),
			...present.filter((user) => !users.includes(user)).map((user) => `${user} is missing in ${room}`),
		];
	}

	/** What must come true after the visitors have stopped, by name. */
	atEnd() {
		return {
			...Object.fromEntries(Object.entries(MAILERS).map(([type, how]) => [`each mail from ${how} is sent`, () => this.#untilMailed(type)])),
			"each nightly job that has begun has ended": () => this.#untilBilled(),
			"the rooms have just the connected users": () => this.#untilPresent(),
		};
	}
}

/** Waits until `find` returns an empty list. */
function untilNone(what, find) {
	const isEmpty = async () => {
		const found = await find();
		assert.ok(found.length === 0, `${found.length} ${what}: ${found.slice(0, 4).join("; ")}`);
		return true;
	};
	return until("the goal", isEmpty, 500);
}
