// The plain server, which most floors use. It has the paths of a gateway, in one process without actors or replicas.
import { open, readFile, rm, writeFile } from "node:fs/promises";
import { createServer } from "node:http";
import { createRequire } from "node:module";
import { DatabaseSync } from "node:sqlite";
import { buffer } from "node:stream/consumers";
import { zstdCompressSync } from "node:zlib";

/** @typedef {{ send(data: string): void, on(event: string, listener: (data: Buffer) => void): void }} Socket */

const { WebSocketServer } = createRequire(import.meta.url)("ws");
const log = await open("plain.log", "w");
/** @type {Set<Socket>} */
const sockets = new Set();
/** @type {(tag: string, val: object) => string} */
const frame = (tag, val) => JSON.stringify({ body: { tag, val } });

/** @type {unknown} */
let reply;
let database = new DatabaseSync(":memory:");
/** @type {{ lines: string[], synced: Promise<void> } | undefined} */
let batch;
let lastSync = Promise.resolve();

/** @type {Record<string, (...args: any[]) => unknown>} */
const actions = {
	cpu: () => Object.values(process.cpuUsage()).reduce((user, system) => user + system),
	learn: (value) => void (reply = value),
	reply: () => reply,
	// Calls that arrive during a sync share the next one.
	store(...args) {
		if (!batch) {
			/** @type {string[]} */
			const lines = [];
			lastSync = lastSync.then(async () => {
				batch = undefined;
				await log.write(lines.join("\n"));
				await log.datasync();
			});
			batch = { lines, synced: lastSync };
		}
		batch.lines.push(JSON.stringify(args));
		return batch.synced;
	},
	announce(text) {
		const event = frame("Event", { name: "announcement", args: [text] });
		for (const socket of sockets) socket.send(event);
	},
	async create(file, statements) {
		database.close();
		await rm(file, { force: true });
		database = new DatabaseSync(file);
		database.exec(statements);
	},
	query: (statement) => database.prepare(statement).all(),
	compress: async (file) => writeFile(`${file}.zst`, zstdCompressSync(await readFile(file)), { flush: true }),
};

const server = createServer(async (request, response) => {
	const [url, body] = [new URL(request.url ?? "", "http://plain"), await buffer(request)];
	const [, , , kind, name] = url.pathname.split("/");
	if (kind === "request") return response.end(Buffer.alloc(Number(url.searchParams.get("n"))));
	try {
		return response.end(JSON.stringify({ output: await actions[name](...JSON.parse(String(body)).args) }));
	} catch (error) {
		return response.writeHead(500).end(String(error));
	}
});

new WebSocketServer({ server }).on("connection", (/** @type {Socket} */ socket, /** @type {Request} */ request) => {
	sockets.add(socket);
	socket.on("close", () => sockets.delete(socket));
	socket.on("message", async (data) => {
		if (request.url.includes("/websocket/")) return socket.send(`echo:${data}`);
		const { id, name, args } = JSON.parse(String(data)).body.val;
		socket.send(frame("ActionResponse", { id, output: await actions[name](...args) }));
	});
	socket.send(frame("Init", {}));
});
server.keepAliveTimeout = 0;
server.listen(0, "127.0.0.1", () => console.log(JSON.stringify(server.address())));
