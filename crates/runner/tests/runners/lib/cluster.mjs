// A cluster of real processes, and its runners. All of them end together with the test.
import { execFile, spawn } from "node:child_process";
import { appendFileSync, closeSync, mkdirSync, openSync, readFileSync } from "node:fs";
import { join } from "node:path";
import { createInterface } from "node:readline";
import { promisify } from "node:util";
import { PATIENCE_MS, soon, until } from "./checks.mjs";
import { Gateway } from "./gateway.mjs";

/** Long Raft timings, so that a busy machine causes no elections. */
const CALM = ["raft.heartbeat-ms=250", "raft.election-min-ms=1000", "raft.election-max-ms=2000"];
/** The variables of the machine must not lead a runner or a command to another cluster. */
const ENVIRONMENT = Object.fromEntries(Object.entries(process.env).filter(([name]) => !/^(RIVET|RUST_BACKTRACE|CLINCH_(?!LOG$))/.test(name)));

/** What the guide has users set for the WebAssembly runtime. */
export const WASM_VARIABLES = { RIVET_ENGINE_BINARY: "no-engine" };

/** With fewer shards than nodes, a cluster would split one by itself. */
export const SHARDS = 3;

/** The number of an actor's shard in a new cluster, with its place in that shard as the fraction. An id has one of 1,024 slots. */
export const placeOf = (actorId) => (parseInt(actorId.slice(4, 8), 16) * SHARDS) / 1024;

const living = new Set();
process.on("exit", () => living.forEach((one) => one.signal("SIGKILL")));
for (const signal of ["SIGINT", "SIGTERM"]) process.on(signal, () => process.exit(1));

/** A child of the test, or of `clinch up`. */
class Process {
	constructor(pid) {
		this.pid = pid;
		living.add(this);
	}

	get isAlive() {
		try {
			// The first process of a container may never collect orphans. A zombie has closed its files once its other threads have ended.
			if (/^State:\tZ[^]*^Threads:\t1$/m.test(readFileSync(`/proc/${this.pid}/status`, "utf8"))) living.delete(this);
		} catch {
			living.delete(this);
		}
		return living.has(this);
	}

	signal(name) {
		try {
			if (this.isAlive) process.kill(this.pid, name);
		} catch (error) {
			if (error.code !== "ESRCH") throw error;
		}
	}

	async end(signal) {
		this.signal(signal);
		await until(`the end of process ${this.pid} after ${signal}`, () => !this.isAlive, 20);
	}
}

/** The command of a runner. */
export function program({ rivetkit = "3.0.0", actors = "scenarios", serverless, runtime = [process.execPath], isWasm, isWorker } = {}) {
	const server = join(import.meta.dirname, isWorker ? "../workerd.mjs" : "../server.mjs");
	return [...runtime, server, "--rivetkit", rivetkit, "--actors", actors, ...(serverless ? ["--serverless", String(serverless)] : []), ...(isWasm ? ["--wasm"] : [])];
}

export class Cluster {
	/** Each has `id`, `gateway` and `process`. */
	nodes = [];
	/** Each has `node` and `process`. Those that have ended stay in the list. */
	runners = [];
	#supervisor;

	/** Uses ten ports from `port` on, and those 1,000 above. With `bench`, that program `clinch-bench` runs each node that is restarted. */
	constructor({ clinch, dir, port, bench }) {
		Object.assign(this, { clinch, dir, port, bench, witnessFile: join(dir, "witness") });
		mkdirSync(dir, { recursive: true });
		appendFileSync(this.witnessFile, "");
	}

	/** `clinch up` with three nodes. `regions` divides them, `restore` is a backup, and `rest` are further arguments, such as the command of the runners. */
	async up({ settings = [], regions, restore, rest = [], variables } = {}) {
		const nodes = regions ? ["--regions", regions] : ["--nodes", 3, ...(restore ? ["--restore", restore] : ["--shards", SHARDS])];
		const set = [...CALM, ...settings].flatMap((setting) => ["--set", setting]);
		await this.#start(["up", ...nodes, "--base-port", this.port, "--ready-timeout", PATIENCE_MS / 1000, ...set], rest, variables);
	}

	/** `clinch dev`. Without the command of a runner, it has its example actors. */
	async dev(...rest) {
		await this.#start(["dev", "--port", this.port, "--listen-port", this.port + 1000], rest);
	}

	async #start(command, rest, variables) {
		const child = this.#spawn(command[0], [...command, "--dir", join(this.dir, "cluster"), "--json", ...rest], { pipe: true, variables });
		this.#supervisor = new Process(child.pid);
		const ready = new Promise((resolve, reject) => {
			child.on("exit", (code) => reject(new Error(`clinch ${command[0]} has ended with ${code}: see ${this.dir}`)));
			createInterface({ input: child.stdout }).on("line", (line) => {
				const said = JSON.parse(line);
				if (said.ready) {
					const nodes = said.nodes ?? [{ node: 1, gateway: said.gateways[0], pid: said.pid }];
					const token = said.tokenFile && readFileSync(said.tokenFile, "utf8").trim();
					this.nodes = nodes.map(({ node, gateway, pid }) => ({ id: node, gateway: new Gateway(gateway, { token }), process: new Process(pid) }));
					resolve();
				}
				for (const { node, pid } of said.runners ?? (said.runner ? [said.runner] : [])) {
					this.runners.push({ node: this.node(node), process: new Process(pid) });
				}
			});
		});
		await soon(`clinch ${command[0]}`, ready);
	}

	#spawn(name, args, { pipe, variables, file = this.clinch } = {}) {
		const log = openSync(join(this.dir, `${name}.log`), "a");
		const env = { ...ENVIRONMENT, WITNESS: this.witnessFile, RIVETKIT_STORAGE_PATH: join(this.dir, "rivetkit"), ...variables };
		const child = spawn(file, args.map(String), { cwd: this.dir, env, stdio: ["ignore", pipe ? "pipe" : log, log] });
		closeSync(log);
		return child;
	}

	/** Starts any program, with the log `name`. `exit` is a promise of its status. */
	launch(name, [file, ...args], variables) {
		const child = this.#spawn(name, args, { file, variables });
		return Object.assign(new Process(child.pid), { exit: new Promise((resolve) => child.on("exit", resolve)) });
	}

	/** Runs a command of `clinch` that must succeed, and returns what it has printed. */
	async command(...args) {
		const all = [...args.map(String), "--gateway", this.gateway.url, ...(this.gateway.token ? ["--token", this.gateway.token] : [])];
		return (await promisify(execFile)(this.clinch, all, { cwd: this.dir, env: ENVIRONMENT, timeout: PATIENCE_MS })).stdout;
	}

	/** What `clinch runner` says before it becomes a program that ends at once. */
	async checkOfRunner(...options) {
		const args = ["runner", ...options, "--no-preload", "--", "true"];
		return (await promisify(execFile)(this.clinch, args, { env: ENVIRONMENT, timeout: PATIENCE_MS })).stderr;
	}

	node(id) {
		return this.nodes.find((node) => node.id === id);
	}

	/** The gateways of the nodes that run. */
	get gateways() {
		return this.nodes.filter((node) => node.process.isAlive && !node.isStarting).map((node) => node.gateway);
	}

	get gateway() {
		return this.gateways.at(-1);
	}

	/** The node that owns an actor, if no shard was split. */
	async ownerOf(name, key) {
		const shard = Math.floor(placeOf(await this.gateway.idOf(name, key)));
		return await until("an owner", async () => this.node((await this.gateway.must("GET", "/cluster")).shards[shard].owner));
	}

	/** Starts a node of `clinch up` again, on its data. */
	async restart(node) {
		const config = join(this.dir, `cluster/node-${node.id}/clinch.toml`);
		node.isStarting = true;
		node.process = new Process(this.#spawn(`node-${node.id}`, ["start", "--config", config, ...(this.bench ? ["--no-actors"] : [])], { file: this.bench }).pid);
		await until(`node ${node.id} serving again`, () => node.gateway.must("GET", "/ready").then(() => true));
		node.isStarting = false;
	}

	/** What a process has printed. */
	log(name) {
		return readFileSync(join(this.dir, `${name}.log`), "utf8");
	}

	/** `clinch runner` at a node. Further options are those of `program`. RivetKit before 2.3 is plain. */
	spawnRunner(node, { variables, namespace = "default", token, pool, isPlain, ...rest }) {
		isPlain ??= /^2\.[012]\./.test(rest.rivetkit);
		const options = ["--endpoint", node.gateway.url, "--namespace", namespace, ...(token ? ["--token", token] : []), ...(pool ? ["--pool", pool] : [])];
		const log = `runner-${this.runners.length}`;
		const child = this.#spawn(log, ["runner", ...options, ...(isPlain ? ["--no-preload"] : []), "--", ...program(rest)], { variables });
		this.runners.push({ node, log, process: new Process(child.pid) });
		return this.runners.at(-1);
	}

	/** The same, but returns when all nodes list the runner; it then has its `key`. */
	async startRunner(node, options = {}) {
		const list = (gateway) => gateway.with({ namespace: options.namespace, token: options.token }).runners();
		const known = (await list(node.gateway)).map(({ key }) => key);
		const runner = this.spawnRunner(node, options);
		const isNew = (listed) => listed.node === node.id && !known.includes(listed.key);
		runner.key = (await until("the new runner in the list", async () => (await list(node.gateway)).find(isNew))).key;
		for (const gateway of this.gateways) {
			await until(`the new runner at ${gateway.url}`, async () => (await list(gateway)).some(({ key }) => key === runner.key));
		}
		return runner;
	}

	/** Waits until each node lists just this many runners, which are all ready. */
	async untilRunners(count) {
		for (const gateway of this.gateways) {
			await until(`${count} runners at ${gateway.url}`, async () => {
				const runners = await gateway.runners();
				return runners.length === count && runners.every(({ status }) => status === "ready");
			});
		}
	}

	/** The runner on which an actor runs. It is started if it does not. */
	async runnerOf(name, key) {
		const { pid } = await until("an answer", () => this.gateway.call(name, key, "servedBy"));
		return await until(`runner ${pid} among those of the test`, () => this.runners.findLast((runner) => runner.process.pid === pid));
	}

	/** How often the actor with this key has written `what` into the witness file. */
	seen(key, what) {
		return readFileSync(this.witnessFile, "utf8").split(`${key} ${what}\n`).length - 1;
	}

	untilSeen(key, what, times = 1) {
		return until(`"${key} ${what}" in the witness file`, () => this.seen(key, what) >= times, 10);
	}

	/** Waits until the actor with this key has fallen asleep as often as it has woken. */
	untilAsleep(key) {
		return until(`the sleep of ${key}`, () => this.seen(key, "sleeps") >= this.seen(key, "wakes"), 10);
	}

	/** Writes a line that the actor with this key reads. */
	tell(key, what) {
		appendFileSync(this.witnessFile, `${key} ${what}\n`);
	}

	/** Ends `clinch up` or `clinch dev` as an operator does, and then all that is left. */
	async stop() {
		await this.#supervisor.end("SIGTERM");
		await this.kill();
	}

	/** Ends all processes at once. */
	async kill() {
		const all = [this.#supervisor, ...[...this.nodes, ...this.runners].map((one) => one.process)];
		await Promise.all(all.map((one) => one?.end("SIGKILL")));
	}
}
