// The actors that the conformance cases call, for real RivetKit. The example actors of `clinch dev` are the same in Rust.
// RivetKit 2.0 has neither KV nor queues: its KV is kept in the state, and the actor with queues is left out.

const sleepMs = (ms) => new Promise((resolve) => setTimeout(resolve, ms));

export function buildActors({ actor, UserError, queue }) {
	const modern = queue !== undefined;
	const actors = {};

	actors.counter = actor({
		createState: (_c, input) => ({ count: input?.start ?? 0 }),
		actions: {
			increment: (c, by = 1) => {
				c.state.count += by;
				c.broadcast("newCount", c.state.count);
				return c.state.count;
			},
			getCount: (c) => c.state.count,
			setCount: (c, n) => {
				c.state.count = n;
				return n;
			},
			// one event carrying several positional arguments
			announce: (c, ...parts) => {
				c.broadcast("announcement", ...parts);
				return parts.length;
			},
			// emit `n` events in order, then answer
			burst: (c, n) => {
				for (let i = 0; i < n; i++) c.broadcast("tick", i);
				return n;
			},
		},
	});

	actors.echo = actor({
		state: {},
		actions: {
			echo: (_c, value) => value,
			args: (_c, ...args) => args,
			argCount: (_c, ...args) => args.length,
			nothing: () => {},
			nullish: () => null,
			typeOf: (_c, v) => {
				if (v === null) return "null";
				if (v instanceof Uint8Array) return `bytes:${v.length}`;
				if (v instanceof ArrayBuffer) return `arraybuffer:${v.byteLength}`;
				if (v instanceof Date) return `date:${v.getTime()}`;
				if (v instanceof Map) return `map:${v.size}`;
				if (v instanceof Set) return `set:${v.size}`;
				if (Array.isArray(v)) return `array:${v.length}`;
				return typeof v;
			},
			bytes: (_c, n) => Uint8Array.from({ length: n }, (_x, i) => i % 256),
			big: () => 9007199254740993n, // 2^53 + 1
			makeString: (_c, n) => "x".repeat(n),
			slow: async (_c, ms, value) => {
				await sleepMs(ms);
				return value;
			},
		},
	});

	actors.meta = actor({
		state: {},
		actions: {
			key: (c) => c.key,
			name: (c) => c.name,
			actorId: (c) => c.actorId,
			region: (c) => typeof c.region,
		},
	});

	actors.withInput = actor({
		createState: (_c, input) => ({ input: input ?? null, onCreate: null }),
		onCreate: (c, input) => {
			c.state.onCreate = input ?? null;
		},
		actions: {
			read: (c) => ({ input: c.state.input, onCreate: c.state.onCreate }),
		},
	});

	actors.chatRoom = actor({
		state: { messages: [], log: [] },
		onBeforeConnect: (_c, params) => {
			if (params?.authToken === "bad") {
				throw new UserError("Forbidden", {
					code: "forbidden",
					metadata: { reason: "bad token" },
				});
			}
			if (params?.authToken === "crash") {
				throw new Error("auth backend exploded: postgres://secret");
			}
		},
		createConnState: (_c, params) => {
			if (params?.authToken === "bad-state") {
				throw new UserError("Invalid token", { code: "invalid_token" });
			}
			return { username: params?.username ?? "anonymous" };
		},
		onConnect: (c, conn) => {
			c.state.log.push(`connect:${conn.state.username}`);
			c.broadcast("userJoined", { username: conn.state.username });
		},
		onDisconnect: (c, conn) => {
			c.state.log.push(`disconnect:${conn.state.username}`);
			c.broadcast("userLeft", { username: conn.state.username });
		},
		actions: {
			sendMessage: (c, text) => {
				const message = { from: c.conn.state.username, text };
				c.state.messages.push(message);
				c.broadcast("newMessage", message);
				return message;
			},
			history: (c) => c.state.messages,
			hookLog: (c) => c.state.log,
			whoAmI: (c) => ({
				username: c.conn.state.username,
				params: c.conn.params ?? null,
				connId: c.conn.id,
			}),
			users: (c) =>
				[...c.conns.values()].map((conn) => conn.state.username).sort(),
			dm: (c, username, text) => {
				let sent = 0;
				for (const conn of c.conns.values()) {
					if (conn.state.username === username) {
						conn.send("directMessage", { from: c.conn.state.username, text });
						sent++;
					}
				}
				return sent;
			},
			notifyOthers: (c, text) => {
				for (const conn of c.conns.values()) {
					if (conn.id !== c.conn.id) conn.send("notification", { text });
				}
			},
			kick: async (c, username, reason) => {
				let kicked = 0;
				for (const conn of [...c.conns.values()]) {
					if (conn.state.username === username) {
						await conn.disconnect(reason);
						kicked++;
					}
				}
				return kicked;
			},
			rename: (c, username) => {
				c.conn.state.username = username;
				return c.conn.state.username;
			},
		},
	});

	actors.connState = actor({
		state: {},
		connState: { hits: 0 },
		onConnect: (_c, conn) => {
			conn.state.hits = 100;
		},
		actions: {
			hit: (c) => {
				c.conn.state.hits += 1;
				return c.conn.state.hits;
			},
		},
	});

	actors.badOnConnect = actor({
		state: {},
		connState: {},
		onConnect: async () => {
			throw new UserError("not welcome", { code: "not_welcome" });
		},
		actions: { ping: () => "pong" },
	});

	actors.authHeader = actor({
		state: {},
		onBeforeConnect: (c) => {
			const header = c.request?.headers.get("authorization");
			if (header !== "Bearer my-token") {
				throw new UserError("Missing bearer", { code: "unauthorized" });
			}
		},
		actions: { ok: () => "ok" },
	});

	actors.errors = actor({
		state: {},
		actions: {
			simple: () => {
				throw new UserError("Username is too long");
			},
			withCode: () => {
				throw new UserError("Username is too short", {
					code: "username_too_short",
				});
			},
			withMetadata: () => {
				throw new UserError("Rate limit exceeded", {
					code: "rate_limited",
					metadata: {
						limit: 100,
						retryAfter: 1.5,
						nested: { list: [1, "two", null, true] },
					},
				});
			},
			internal: () => {
				throw new Error("db password is hunter2");
			},
			asyncInternal: async () => {
				await sleepMs(5);
				throw new TypeError("internal detail");
			},
			throwString: () => {
				throw "just a string";
			},
			fine: () => "fine",
		},
	});

	actors.slowpoke = actor({
		state: {},
		options: { actionTimeout: 400 },
		actions: {
			quick: () => "quick",
			stall: async () => {
				await sleepMs(1500);
				return "never seen";
			},
		},
	});

	actors.hooks = actor({
		state: { value: 0 },
		onStateChange: (c, next) => {
			c.broadcast("stateChanged", { value: next.value });
		},
		onBeforeActionResponse: (_c, name, args, output) => {
			if (name === "plain") return output;
			return { wrapped: output, action: name, argc: args.length };
		},
		actions: {
			setValue: (c, v) => {
				c.state.value = v;
				return v;
			},
			plain: (c) => c.state.value,
		},
	});

	actors.lifecycle = actor({
		createState: (_c, input) => ({
			log: ["createState"],
			input: input ?? null,
		}),
		createVars: () => ({ boot: Math.random().toString(36).slice(2) }),
		onCreate: (c) => {
			c.state.log.push("onCreate");
		},
		onWake: (c) => {
			c.state.log.push("onWake");
		},
		onSleep: (c) => {
			c.state.log.push("onSleep");
		},
		actions: {
			log: (c) => c.state.log,
			boot: (c) => c.vars.boot,
			goToSleep: (c) => {
				c.sleep();
			},
		},
	});

	actors.sleeper = actor({
		state: { count: 0, wakes: 0, sleeps: 0 },
		createVars: () => ({ boot: Math.random().toString(36).slice(2) }),
		onWake: (c) => {
			c.state.wakes += 1;
		},
		onSleep: (c) => {
			c.state.sleeps += 1;
		},
		options: { sleepTimeout: 500 },
		actions: {
			bump: (c) => {
				c.state.count += 1;
				c.broadcast("bumped", c.state.count);
				return c.state.count;
			},
			read: (c) => ({
				count: c.state.count,
				wakes: c.state.wakes,
				sleeps: c.state.sleeps,
				boot: c.vars.boot,
			}),
		},
	});

	actors.reminder = actor({
		state: { fired: [] },
		actions: {
			after: async (c, delayMs, message) => {
				await c.schedule.after(delayMs, "fire", message, "after");
			},
			at: async (c, timestamp, message) => {
				await c.schedule.at(timestamp, "fire", message, "at");
			},
			fire: (c, message, kind) => {
				c.state.fired.push({ message, kind });
				c.broadcast("reminder", { message, kind });
			},
			fired: (c) => c.state.fired,
		},
	});
	// same actions, but the actor is allowed to fall asleep before the alarm
	actors.sleepyReminder = actor({
		state: { fired: [], wakes: 0 },
		onWake: (c) => {
			c.state.wakes += 1;
		},
		options: { sleepTimeout: 300 },
		actions: {
			after: async (c, delayMs, message) => {
				await c.schedule.after(delayMs, "fire", message);
			},
			fire: (c, message) => {
				c.state.fired.push(message);
			},
			report: (c) => ({ fired: c.state.fired, wakes: c.state.wakes }),
		},
	});

	const kvActions = modern
		? {
				put: async (c, k, v) => {
					await c.kv.put(k, v);
					return true;
				},
				get: async (c, k) => await c.kv.get(k),
				del: async (c, k) => {
					await c.kv.delete(k);
					return true;
				},
				putBatch: async (c, entries) => {
					// 2.3.19's batchPut/batchGet bypass the user key space, so the
					// batch is spelled out here
					for (const [k, v] of entries) await c.kv.put(k, v);
					return entries.length;
				},
				getBatch: async (c, keys) => Promise.all(keys.map((k) => c.kv.get(k))),
				list: async (c, prefix) => await c.kv.list(prefix, { keyType: "text" }),
				putBytes: async (c, k, bytes) => {
					await c.kv.put(k, bytes);
					return bytes.length;
				},
				getBytes: async (c, k) => await c.kv.get(k, { type: "binary" }),
			}
		: {
				put: (c, k, v) => {
					c.state.kv[k] = v;
					return true;
				},
				get: (c, k) => c.state.kv[k] ?? null,
				del: (c, k) => {
					delete c.state.kv[k];
					return true;
				},
				putBatch: (c, entries) => {
					for (const [k, v] of entries) c.state.kv[k] = v;
					return entries.length;
				},
				getBatch: (c, keys) => keys.map((k) => c.state.kv[k] ?? null),
				list: (c, prefix) =>
					Object.keys(c.state.kv)
						.filter((k) => k.startsWith(prefix))
						.sort()
						.map((k) => [k.slice(prefix.length), c.state.kv[k]]),
				putBytes: (c, k, bytes) => {
					c.state.kv[k] = [...bytes];
					return bytes.length;
				},
				getBytes: (c, k) =>
					c.state.kv[k] ? Uint8Array.from(c.state.kv[k]) : null,
			};
	actors.kvStore = actor({ state: { kv: {} }, actions: kvActions });

	actors.inventory = actor({
		state: { stock: 100 },
		actions: {
			reserve: (c, n) => {
				if (n > c.state.stock) {
					throw new UserError("Out of stock", {
						code: "out_of_stock",
						metadata: { left: c.state.stock },
					});
				}
				c.state.stock -= n;
				return c.state.stock;
			},
			stock: (c) => c.state.stock,
		},
	});
	actors.order = actor({
		state: {},
		actions: {
			process: async (c, warehouse, n) => {
				const left = await c
					.client()
					.inventory.getOrCreate([warehouse])
					.reserve(n);
				return { ok: true, left };
			},
			processSafely: async (c, warehouse, n) => {
				try {
					await c.client().inventory.getOrCreate([warehouse]).reserve(n);
					return { ok: true };
				} catch (error) {
					return {
						ok: false,
						group: error.group,
						code: error.code,
						metadata: error.metadata ?? null,
					};
				}
			},
		},
	});

	actors.observer = actor({
		state: { notes: [] },
		actions: {
			note: (c, text) => {
				c.state.notes.push(text);
			},
			notes: (c) => c.state.notes,
		},
	});
	actors.destroyable = actor({
		createState: (_c, input) => ({ value: input?.value ?? 0 }),
		onDestroy: async (c) => {
			await c.client().observer.getOrCreate(["destroyed"]).note(c.key.join("/"));
		},
		actions: {
			set: (c, v) => {
				c.state.value = v;
			},
			get: (c) => c.state.value,
			remove: (c) => {
				c.destroy();
			},
			destroy: (c) => {
				c.destroy();
			},
		},
	});

	actors.rawHttp = actor({
		state: { hits: 0 },
		onBeforeConnect: (_c, params) => {
			if (params?.authToken === "bad") {
				throw new UserError("Forbidden", { code: "forbidden" });
			}
		},
		onRequest: async (c, request) => {
			const url = new URL(request.url);
			const path = url.pathname;
			if (path === "/throw-user") {
				throw new UserError("nope", { code: "nope", metadata: { a: 1 } });
			}
			if (path === "/throw-internal") throw new Error("secret stack");
			if (path === "/hits") return Response.json({ hits: c.state.hits });
			if (path === "/increment" && request.method === "POST") {
				c.state.hits += 1;
				return Response.json({ hits: c.state.hits });
			}
			if (path === "/bytes") {
				const n = Number(url.searchParams.get("n") ?? "4");
				return new Response(Uint8Array.from({ length: n }, (_x, i) => i % 256), {
					headers: { "content-type": "application/octet-stream" },
				});
			}
			if (path.startsWith("/status/")) {
				const status = Number(path.slice("/status/".length));
				return new Response(status === 204 ? null : `status ${status}`, {
					status,
					headers: { "x-from-actor": "yes" },
				});
			}
			if (path.startsWith("/echo") || path === "/") {
				const headers = {};
				for (const [k, v] of request.headers.entries()) {
					if (k.startsWith("x-test-")) headers[k] = v;
				}
				const body = ["GET", "HEAD"].includes(request.method)
					? ""
					: await request.text();
				return Response.json(
					{
						method: request.method,
						path,
						search: url.search,
						headers,
						contentType: request.headers.get("content-type"),
						body,
						params: c.conn?.params ?? null,
					},
					{ headers: { "x-from-actor": "yes" } },
				);
			}
			return new Response("no such route", { status: 404 });
		},
		actions: { hits: (c) => c.state.hits },
	});

	actors.rawSocket = actor({
		state: { opened: 0 },
		onBeforeConnect: (_c, params) => {
			if (params?.authToken === "bad") {
				throw new UserError("Forbidden", { code: "forbidden" });
			}
		},
		onWebSocket: (c, websocket) => {
			c.state.opened += 1;
			const request = c.request;
			let path = null;
			if (request) {
				const url = new URL(request.url, "http://actor");
				path = url.pathname + url.search;
			}
			websocket.send(
				JSON.stringify({
					type: "welcome",
					opened: c.state.opened,
					path,
					params: c.conn?.params ?? null,
				}),
			);
			websocket.addEventListener("message", (event) => {
				const data = event.data;
				if (typeof data === "string") {
					if (data === "ping") return websocket.send("pong");
					if (data === "close-me") return websocket.close(4001, "bye now");
					return websocket.send(`echo:${data}`);
				}
				websocket.send(Uint8Array.from(new Uint8Array(data)).reverse());
			});
		},
		actions: { opened: (c) => c.state.opened },
	});

	actors.noHandlers = actor({ state: {}, actions: { hello: () => "hello" } });

	if (modern) {
		actors.queueWorker = actor({
			state: { seen: [] },
			queues: {
				jobs: queue(),
				tasks: queue(),
				guarded: queue({ canPublish: (c) => c.conn?.params?.role === "admin" }),
				parked: queue(),
			},
			run: async (c) => {
				for (;;) {
					const message = await c.queue.next({
						names: ["jobs", "tasks", "guarded"],
						completable: true,
					});
					if (!message) continue;
					c.state.seen.push({ name: message.name, body: message.body });
					if (message.name === "tasks") {
						await message.complete({ doubled: message.body.n * 2 });
					} else {
						await message.complete();
					}
				}
			},
			actions: {
				seen: (c) => c.state.seen,
			},
		});
	}

	return actors;
}
