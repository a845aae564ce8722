// A relay between a runner and a gateway that holds or refuses the commits of chosen actors.

import { EventEmitter, once } from "node:events";
import http from "node:http";
import http2 from "node:http2";
import net from "node:net";
import { text } from "node:stream/consumers";

/** The tags of a runner's commit, and of the engine's answer to it. */
const COMMIT = 8;
const COMMIT_ANSWER = 7;

/** Emits `commit ID` when a commit of that actor arrives, and `outside PATH` for `/outside/PATH`, with a promise of its query and body. */
export class Relay extends EventEmitter {
  #held = new Map();
  #refused = new Set();
  #counts = new Map();
  /** The actors whose node does not promise to run each call only once, as up to release 0.1.2. */
  withOlderNode = new Set();
  /** The actors whose failed work is refused, as by an older node. */
  withoutList = new Set();

  /**
   * @param {any} WebSocket The package `ws`.
   * @param {number} gatewayPort
   */
  constructor(WebSocket, gatewayPort) {
    super();
    this.WebSocket = WebSocket;
    this.gatewayPort = gatewayPort;
    this.sockets = new WebSocket.Server({ noServer: true });
    // A busy runner would send a request on a connection that has just been closed as idle.
    this.server = http.createServer({ keepAliveTimeout: 600_000 }, (request, response) => this.#passRequest(request, response));
    this.server.on("upgrade", (request, socket, head) => {
      socket.on("error", () => {});
      if (request.url?.startsWith("/envoys/")) this.#passRunner(request, socket, head);
      else if (request.url?.startsWith("/outside/")) this.#takeMessages(request, socket, head);
      else this.#passUpgrade(request, socket);
    });
  }

  /** @param {number} port The next one has `/outside/` over HTTP/2. */
  async listen(port) {
    await once(this.server.listen(port, "127.0.0.1"), "listening");
    await once(http2.createServer((request, response) => this.#passRequest(request, response)).listen(port + 1, "127.0.0.1"), "listening");
  }

  /**
   * How many commits of an actor have arrived.
   * @param {string} actor
   */
  commits(actor) {
    return this.#counts.get(actor) ?? 0;
  }

  /** @param {string} actor */
  hold(actor) {
    this.#held.set(actor, []);
  }

  /** @param {string} actor */
  release(actor) {
    const held = this.#held.get(actor) ?? [];
    this.#held.delete(actor);
    for (const pass of held) pass();
  }

  /**
   * Answers the actor's next commit with an error.
   * @param {string} actor
   */
  refuseNext(actor) {
    this.#refused.add(actor);
  }

  /** @type {(request: any, response: any) => void} */
  #passRequest(request, response) {
    const { url: path, method, headers } = request;
    // Reports the first two parts of a body.
    if (path.startsWith("/upload/")) {
      return void request.on("end", () => response.end()).once("data", () => {
        this.emit(`upload ${path.split("/")[2]}`);
        request.once("data", (/** @type {Buffer} */ part) => this.emit(`outside ${path.split("/")[2]}`, `${part}`));
      });
    }
    if (path.startsWith("/outside/")) {
      const [name, query = ""] = path.slice("/outside/".length).split("?");
      const body = text(request).catch(() => "broken").finally(() => response.end());
      return void this.emit(`outside ${name}`, body.then((content) => query + content));
    }
    const options = { host: "127.0.0.1", port: this.gatewayPort, path, method, headers };
    if (path.startsWith("/runners/failed-work")) {
      return void text(request).then((body) => {
        if (this.withoutList.has(JSON.parse(body).actor)) return response.writeHead(404).end();
        return http.request(options, (answer) => answer.pipe(response.writeHead(answer.statusCode))).on("error", () => response.destroy()).end(body);
      }, () => response.destroy());
    }
    const upstream = http.request(options, (answer) => {
      answer.pipe(response.writeHead(answer.statusCode, answer.headers));
    });
    request.pipe(upstream).on("error", () => response.destroy());
  }

  /** @type {(request: any, socket: any, head: Buffer) => void} */
  #takeMessages(request, socket, head) {
    const emit = (/** @type {Buffer} */ message) => this.emit(`outside ${request.url.split(/[/?]/)[2]}`, `${message}`);
    this.sockets.handleUpgrade(request, socket, head, (/** @type {any} */ client) => client.on("message", emit).on("error", () => {}));
  }

  /** @type {(request: http.IncomingMessage, socket: any) => void} */
  #passUpgrade(request, socket) {
    const upstream = net.connect(this.gatewayPort, "127.0.0.1");
    const headers = Object.entries(request.headers).map(([name, value]) => `${name}: ${value}\r\n`);
    upstream.write(`GET ${request.url} HTTP/1.1\r\n${headers.join("")}\r\n`);
    upstream.on("error", () => socket.destroy());
    socket.on("close", () => upstream.destroy());
    socket.pipe(upstream).pipe(socket);
  }

  /** @type {(request: any, socket: any, head: Buffer) => void} */
  #passRunner(request, socket, head) {
    const protocols = request.headers["sec-websocket-protocol"].split(/,\s*/);
    const url = `ws://127.0.0.1:${this.gatewayPort}${request.url}`;
    const engine = new this.WebSocket(url, protocols);
    engine.on("error", () => socket.destroy());
    engine.on("open", () =>
      this.sockets.handleUpgrade(request, socket, head, (/** @type {any} */ runner) => {
        engine.on("message", (/** @type {Buffer} */ message) => {
          const at = [...this.withOlderNode].some((actor) => message.includes(actor)) ? message.indexOf("x-clinch-marked") : -1;
          if (at >= 0) message.write("y", at);
          runner.send(message);
        });
        // Only once: a late message to a runner that was killed says nothing about its successor.
        engine.once("message", () => this.emit("runner admitted"));
        runner.on("message", (/** @type {Buffer} */ message) => this.#fromRunner(message, runner, engine));
        runner.on("error", () => {});
        runner.on("close", () => engine.terminate());
        engine.on("close", () => runner.terminate());
      }),
    );
  }

  /** @type {(message: Buffer, runner: any, engine: any) => void} */
  #fromRunner(message, runner, engine) {
    const pass = () => engine.send(message);
    if (message[0] !== COMMIT) return pass();
    // The tag, a request number of four bytes, and the actor's id behind its length.
    const actor = message.toString("utf8", 6, 6 + message[5]);
    this.#counts.set(actor, this.commits(actor) + 1);
    if (this.#refused.delete(actor)) runner.send(refusal(message.subarray(1, 5)));
    else if (this.#held.has(actor)) this.#held.get(actor).push(pass);
    else pass();
    this.emit(`commit ${actor}`);
  }
}

/** @param {Buffer} requestNumber */
function refusal(requestNumber) {
  const texts = ["depot", "head_fence_mismatch", "refused by the test"];
  const fields = texts.flatMap((text) => [Buffer.of(text.length), Buffer.from(text)]);
  return Buffer.concat([Buffer.of(COMMIT_ANSWER), requestNumber, Buffer.of(1), ...fields]);
}
