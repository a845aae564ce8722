// WebSockets for tests, and a runner made by hand that speaks protocol 8.
import { randomUUID } from "node:crypto";
import { once } from "node:events";
import WebSocket from "ws";
import { soon, until } from "./checks.mjs";

/** A WebSocket that keeps its messages, and how it was closed. */
export class Socket {
	messages = [];
	/** `code` and `reason`, once it is closed. */
	closed;

	static async open(gateway, path, { protocols: more = [], origin } = {}) {
		const socket = new Socket();
		const protocols = ["rivet", ...more, ...(gateway.token ? [`rivet_token.${gateway.token}`] : [])];
		socket.ws = new WebSocket(gateway.url.replace("http", "ws") + path, protocols, { origin });
		socket.ws.on("message", (message) => socket.messages.push(message));
		socket.ws.on("close", (code, reason) => (socket.closed = { code, reason: String(reason) }));
		// A close follows each error.
		socket.ws.on("error", () => {});
		await soon("the opening of a WebSocket", once(socket.ws, "open"));
		return socket;
	}

	/** Takes the first message that is `wanted`. */
	async next(wanted = () => true) {
		await until("a message", () => this.closed || this.messages.some(wanted), 10);
		const index = this.messages.findIndex(wanted);
		if (index < 0) throw new Error(`the WebSocket was closed with ${this.closed.code} ${this.closed.reason}`);
		return this.messages.splice(index, 1)[0];
	}

	untilClosed() {
		return until("the close of a WebSocket", () => this.closed);
	}
}

const TO_RUNNER = { init: 0, kv: 3, pages: 6, commit: 7 };
const text = (value) => [Buffer.byteLength(value), ...Buffer.from(value)];
const u32 = (value) => [value, 0, 0, 0];

/** Opens the socket of a runner, and sends nothing. */
export function dialAsRunner(gateway, key = randomUUID()) {
	const query = { protocol_version: 8, namespace: gateway.namespace, envoy_key: key, version: 1, pool_name: "by-hand", plain: true };
	return Socket.open(gateway, `/envoys/connect?${new URLSearchParams(query)}`);
}

/** Connects as a runner without actors, which answers no pings. */
export async function connectAsRunner(gateway, key) {
	const socket = await dialAsRunner(gateway, key);
	socket.ws.send(Buffer.from([0, 0, 0]));
	await socket.next((message) => message[0] === TO_RUNNER.init);
	return socket;
}

/** Asks for the first page and for the KV entries of an actor. Returns whether each request was refused. */
export async function askForData(socket, actorId) {
	socket.ws.send(Buffer.from([7, ...u32(0), ...text(actorId), 1, ...u32(1), 0, 0]));
	const pages = await socket.next((message) => message[0] === TO_RUNNER.pages);
	socket.ws.send(Buffer.from([5, ...text(actorId), ...u32(0), 1, 0, 0, 0]));
	const kv = await socket.next((message) => message[0] === TO_RUNNER.kv);
	// After the tag and the number of the request comes the case of the answer.
	return { pagesAreRefused: pages[5] === 1, kvIsRefused: kv[5] === 0 };
}

/** Commits an empty database for a generation of an actor, whatever was committed before. Returns whether that was refused. */
export async function tryToCommit(socket, actorId, generation) {
	const u64 = (value) => [...u32(value), ...u32(0)];
	socket.ws.send(Buffer.from([8, ...u32(0), ...text(actorId), 0, ...u32(0), ...u64(0), 1, ...u64(generation), 0]));
	return (await socket.next((message) => message[0] === TO_RUNNER.commit))[5] === 1;
}
