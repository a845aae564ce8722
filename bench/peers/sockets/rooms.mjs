// The rooms of the bench in one process that stores and replicates nothing: node rooms.mjs PORT, or bun rooms.mjs PORT
import { createRequire } from "node:module";

/** @typedef {{ key: string, told: number, sockets: Set<Socket> }} Room */
/** @typedef {{ data: Room, send: Function, subscribe: Function, on: Function }} Socket */

const port = Number(process.argv[2]);
/** @type {Map<string, Room>} */
const rooms = new Map();
/** @type {(tag: string, val: object) => string} */
const frame = (tag, val) => JSON.stringify({ body: { tag, val } });

/** @param {string} url */
function roomOf(url) {
	const key = url.slice(url.lastIndexOf("=") + 1);
	const room = rooms.get(key) ?? { key, told: 0, sockets: new Set() };
	rooms.set(key, room);
	return room;
}

/** @type {(socket: Socket, data: string | Buffer) => void} */
function message(socket, data) {
	const { id, name } = JSON.parse(String(data)).body.val;
	if (name === "shout") {
		const text = `so many words as somebody says at once ${String(++socket.data.told).padStart(16, "0")}`;
		publish(socket.data, frame("Event", { name: "shouted", args: [text] }));
	}
	if (id) socket.send(frame("ActionResponse", { id, output: socket.data.told }));
}

/** @type {(room: Room, text: string) => void} */
function publish(room, text) {
	if (bun) return bun.publish(room.key, text);
	const bytes = Buffer.from(text);
	for (const socket of room.sockets) socket.send(bytes, { binary: false });
}

const bun = Reflect.get(globalThis, "Bun")?.serve({
	hostname: "127.0.0.1",
	port,
	/** @type {(request: Request, server: { upgrade: Function }) => Response | undefined} */
	fetch: (request, server) => (server.upgrade(request, { data: roomOf(request.url) }) ? undefined : new Response()),
	websocket: {
		/** @param {Socket} socket */
		open(socket) {
			socket.subscribe(socket.data.key);
			socket.send(frame("Init", {}));
		},
		message,
	},
});

if (!bun) {
	const { WebSocketServer } = createRequire(import.meta.url)("ws");
	new WebSocketServer({ host: "127.0.0.1", port }).on("connection", (/** @type {Socket} */ socket, /** @type {Request} */ request) => {
		socket.data = roomOf(request.url);
		socket.data.sockets.add(socket);
		socket.on("message", (/** @type {Buffer} */ data) => message(socket, data));
		socket.on("close", () => socket.data.sockets.delete(socket));
		socket.send(frame("Init", {}));
	});
}
