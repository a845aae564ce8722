// The interfaces: how one row reaches the nodes, or the plain server.
import { Agent, request } from "node:http";
import { buffer } from "node:stream/consumers";

/** @typedef {"http" | "websocket" | "rust-client" | "command"} Via */
/** @typedef {[type: string, key: string, action: string, ...args: unknown[]]} Call */
/** @typedef {{ send(text: string): void, close(): void, next(): Promise<string> }} Socket */

const agent = new Agent({ keepAlive: true, timeout: 4000 });

/** @type {(count: number) => number[]} */
export const range = (count) => [...Array(count).keys()];

/**
 * Does `count` jobs, of which `width` run at the same time.
 * @param {number} count
 * @param {number} width
 * @param {(job: number) => Promise<unknown>} work
 */
export async function pool(count, width, work) {
	let next = 0;
	await Promise.all(
		range(width).map(async () => {
			while (next < count) await work(next++);
		}),
	);
}

export class Callers {
	#turn = 0;
	/** @type {Map<string, Promise<(action: string, args: unknown[]) => Promise<unknown>>>} */
	#connections = new Map();

	/**
	 * @param {import("./bed.mjs").Bed} bed
	 * @param {{ via: Via, language: string, signal: AbortSignal }} row Its language may be `plain`. Its signal closes all sockets.
	 */
	constructor(bed, { via, language, signal }) {
		this.bed = bed;
		this.via = via;
		this.language = language;
		this.signal = signal;
		this.urls = language === "plain" ? [bed.plain] : bed.nodes.map(({ gateway }) => gateway);
	}

	/** @param {string} name The name of an example actor. */
	type(name) {
		return this.language === "typescript" ? `ts-${name}` : name;
	}

	/**
	 * @param {string} type
	 * @param {string} key
	 * @param {string} rest
	 */
	path(type, key, rest) {
		const query = `rvt-namespace=default&rvt-method=getOrCreate&rvt-runner=default&rvt-key=${key}`;
		return `/gateway/${this.type(type)}/${rest}${rest.includes("?") ? "&" : "?"}${query}`;
	}

	/** The gateways take turns. */
	#url() {
		this.signal.throwIfAborted();
		return this.urls[this.#turn++ % this.urls.length];
	}

	/**
	 * @param {string} path
	 * @param {string} body
	 */
	async send(path, body, headers = {}) {
		/** @type {import("node:http").IncomingMessage} */
		const response = await new Promise((resolve, reject) => {
			request(this.#url() + path, { method: "POST", agent, headers }, resolve).on("error", reject).end(body);
		});
		const bytes = await buffer(response);
		if (response.statusCode !== 200) throw new Error(`${response.statusCode} ${bytes}`);
		return bytes;
	}

	/** @type {(path: string, body: object, headers?: object) => Promise<any>} */
	post = async (path, body, headers) => JSON.parse(String(await this.send(path, JSON.stringify(body), headers)));

	/** @type {(...call: Call) => Promise<any>} Over HTTP, whatever the interface of the row is. */
	call = async (type, key, action, ...args) => (await this.post(this.path(type, key, `action/${action}`), { args })).output;

	/** @type {(...args: string[]) => Promise<string>} */
	clinch = (...args) => this.bed.clinch(args, this.signal);

	/**
	 * Opens a WebSocket, and waits for its first message.
	 * @param {string} path
	 * @returns {Promise<Socket>}
	 */
	async socket(path) {
		const socket = new WebSocket(this.#url().replace("http", "ws") + path, ["rivet", "rivet_encoding.json"]);
		/** @type {ReadableStream<string>} */
		const messages = new ReadableStream({
			start(stream) {
				socket.onmessage = ({ data }) => stream.enqueue(data);
				socket.onclose = ({ code, reason }) => stream.error(new Error(`the socket has closed: ${code} ${reason}`));
			},
		});
		const [reader, close] = [messages.getReader(), () => socket.close()];
		this.signal.addEventListener("abort", close);
		await reader.read();
		return { send: (text) => socket.send(text), close, next: async () => (await reader.read()).value ?? "" };
	}

	/** @param {string} path */
	async #connect(path) {
		const socket = await this.socket(path);
		/** @type {Map<number, (answer: unknown) => void>} */
		const waiting = new Map();
		const reading = (async () => {
			for (;;) {
				const { tag, val } = JSON.parse(await socket.next()).body;
				if (tag === "Error") throw new Error(JSON.stringify(val));
				if (tag === "ActionResponse") waiting.get(Number(val.id[1] ?? val.id))?.(val.output); // It may be ["$BigInt", "1"].
			}
		})();
		reading.catch(() => {}); // Each call gets the error.
		return (/** @type {string} */ name, /** @type {unknown[]} */ args) => {
			const id = waiting.size + 1;
			socket.send(JSON.stringify({ body: { tag: "ActionRequest", val: { id, name, args } } }));
			return Promise.race([new Promise((resolve) => waiting.set(id, resolve)), reading]);
		};
	}

	/** @param {Call} call */
	async #one([type, key, action, ...args]) {
		if (this.via === "http") return this.call(type, key, action, ...args);
		if (this.via === "command") return this.clinch("actors", "call", this.type(type), key, action, JSON.stringify(args));
		const path = this.path(type, key, "connect");
		const connection = this.#connections.get(path) ?? this.#connect(path);
		this.#connections.set(path, connection);
		return (await connection)(action, args);
	}

	/**
	 * Makes calls through the interface of the row.
	 * @param {Call[]} calls
	 * @param {number} callers
	 */
	async calls(calls, callers) {
		if (this.via !== "rust-client") return pool(calls.length, callers, (job) => this.#one(calls[job]));
		const jobs = calls.map(([type, key, action, ...args]) => [this.type(type), key, action, args]);
		await this.bed.askRustClient({ callers, hosted: this.language === "typescript", calls: jobs });
	}
}
