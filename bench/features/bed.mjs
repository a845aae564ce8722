// The measured processes: three nodes with the example actors, a durable runner with their twins, and the plain server.
import { execFile, spawn } from "node:child_process";
import { once } from "node:events";
import { copyFileSync, existsSync, mkdirSync, mkdtempSync, openSync, readdirSync, readFileSync, rmSync, symlinkSync } from "node:fs";
import { createServer } from "node:net";
import { join } from "node:path";
import { createInterface } from "node:readline";
import { setTimeout as delay } from "node:timers/promises";
import { promisify } from "node:util";

/** @typedef {import("node:child_process").ChildProcess} Child */
/** @typedef {{ gateway: string, address: string, pid: number }} Node */

const START_MAX_MS = 90_000;
/** The unit of the times in `/proc/self/stat`. */
const TICK_US = 10_000;
const execute = promisify(execFile);

/**
 * Installs the packages in `dir`, unless they are there. Returns their folder.
 * @param {string} dir
 */
export async function install(dir) {
	const [wanted, home] = [join(import.meta.dirname, "package.json"), join(dir, "features")];
	const installed = join(home, "installed.json");
	if (!existsSync(installed) || !readFileSync(installed).equals(readFileSync(wanted))) {
		console.error("installing RivetKit");
		mkdirSync(home, { recursive: true });
		copyFileSync(wanted, join(home, "package.json"));
		await execute("npm", ["install", "--ignore-scripts", "--no-audit", "--no-fund"], { cwd: home });
		copyFileSync(wanted, installed);
	}
	return join(home, "node_modules");
}

/**
 * @param {() => Promise<unknown>} holds
 * @param {AbortSignal} signal
 */
export async function until(holds, signal, pauseMs = 10) {
	while (!(await holds())) await delay(pauseMs, undefined, { signal });
}

/** The CPU time of the children of this process that have ended. */
function commandsUs() {
	const fields = readFileSync("/proc/self/stat", "latin1").split(") ").at(-1)?.split(" ") ?? [];
	return TICK_US * (Number(fields[13]) + Number(fields[14]));
}

export class Bed {
	/** @type {Node[]} */
	nodes = [];
	/** The address of the plain server. */
	plain = "";
	/** @type {Child[]} */
	#children = [];
	/** @type {Child | undefined} */
	#runner;
	/** @type {ReturnType<Bed["talk"]> | undefined} */
	#rustClient;
	/** @type {Map<string, number>} The CPU time of each thread of the servers, also of those that have ended. */
	#threadsNs = new Map();
	// The user's variables could point the commands at another cluster. With the last one, `clinch-bench` is the program `clinch`.
	#env = {
		...Object.fromEntries(Object.entries(process.env).filter(([name]) => !/^(CLINCH|RIVET|OTEL)/.test(name))),
		CLINCH_LOG: "warn",
		NODE_ENV: "production",
		RIVET__TELEMETRY__ENABLED: "false",
		RIVETKIT_STORAGE_PATH: "rivetkit",
		BENCH_IS_CLINCH: "1",
	};

	/** @param {{ program: string, bench: string, dir: string }} options */
	constructor({ program, bench, dir }) {
		this.program = program;
		this.bench = bench;
		this.dir = mkdtempSync(join(dir, "data-"));
	}

	/** @param {string} modules The folder with the packages. */
	async start(modules) {
		symlinkSync(modules, join(this.dir, "node_modules"));
		for (const script of ["actors.mjs", "plain.mjs"]) copyFileSync(join(import.meta.dirname, script), join(this.dir, script));
		this.plain = `http://127.0.0.1:${JSON.parse(await this.talk("plain", process.execPath, ["plain.mjs"], this.#env).next()).port}`;
		// A busy machine must move no owner.
		const settings = ["raft.election-min-ms=1500", "raft.election-max-ms=2500", "http.stop-delay-ms=0"].map((setting) => `--set=${setting}`);
		const up = this.talk("cluster", this.program, ["up", "--json", "--dir=cluster", `--base-port=${await freePort()}`, ...settings], this.#env);
		while (!this.nodes.length) this.nodes = JSON.parse(await up.next()).nodes ?? [];
		await execute(this.program, ["cert", "issue", "--dir=cluster/certs", "--client=bench"], { cwd: this.dir, env: this.#env });
	}

	async startRunner() {
		const args = ["runner", `--endpoint=${this.nodes[0].gateway}`, "--", process.execPath, "actors.mjs"];
		const [{ child, ended }, signal] = [this.talk("runner", this.program, args, this.#env), AbortSignal.timeout(START_MAX_MS)];
		child.stdout?.resume();
		const isReady = async () => (await this.clinch(["runners", "ls"], signal)).includes(" ready ");
		await Promise.race([until(isReady, signal, 300), ended]);
		this.#runner = child;
	}

	/**
	 * Starts a process, whose output is read by lines. It ends with the bed.
	 * @param {string} name
	 * @param {string} program
	 * @param {string[]} args
	 * @param {NodeJS.ProcessEnv} env
	 */
	talk(name, program, args, env = process.env) {
		const log = join(this.dir, `${name}.err`);
		const child = spawn(program, args, { cwd: this.dir, env, stdio: ["pipe", "pipe", openSync(log, "w")] });
		this.#children.push(child);
		const ended = once(child, "close").then(() => Promise.reject(new Error(`${name} has ended: ${readFileSync(log, "utf8").slice(-300)}`)));
		ended.catch(() => {}); // Only those who wait for the process need to know.
		child.stdin?.on("error", () => {});
		/** @type {AsyncIterator<string> | undefined} */
		let lines;
		/** @returns {Promise<string>} */
		const next = async () => {
			lines ??= createInterface(/** @type {NodeJS.ReadableStream} */ (child.stdout))[Symbol.asyncIterator]();
			return (await lines.next()).value ?? ended;
		};
		return { child, ended, next };
	}

	/**
	 * Runs a command, and returns its output.
	 * @param {string[]} args
	 * @param {AbortSignal} signal
	 */
	async clinch(args, signal) {
		const env = { ...this.#env, CLINCH_ENDPOINT: this.nodes[0].gateway };
		try {
			return (await execute(this.program, args, { cwd: this.dir, env, signal, maxBuffer: Infinity })).stdout;
		} catch (error) {
			throw new Error(`${args.slice(0, 2).join(" ")}: ${/** @type {{ stderr?: string }} */ (error).stderr?.slice(-250) || error}`, { cause: error });
		}
	}

	/**
	 * Lets `clinch-bench calls` make calls. All rows share that process: the time of one that has ended would count as that of a command.
	 * @param {object} batch
	 */
	async askRustClient(batch) {
		const args = ["calls", "cluster/certs", ...this.nodes.map(({ address }) => address)];
		const { child, next } = (this.#rustClient ??= this.talk("the Rust client", this.bench, args));
		child.stdin?.write(`${JSON.stringify(batch)}\n`);
		const error = JSON.parse(await next());
		if (error) throw new Error(error);
	}

	/** The CPU time of the nodes, the runner, and the commands that have ended. */
	cpuUs() {
		// The time of a whole process has steps of 10 ms, which are too coarse for a short row.
		for (const { pid } of [...this.nodes, ...(this.#runner?.exitCode === null && !this.#runner.signalCode ? [this.#runner] : [])]) {
			for (const thread of readdirSync(`/proc/${pid}/task`)) {
				try {
					this.#threadsNs.set(thread, parseInt(readFileSync(`/proc/${pid}/task/${thread}/schedstat`, "latin1")));
				} catch {
					// It has just ended.
				}
			}
		}
		return [...this.#threadsNs.values()].reduce((sum, ns) => sum + ns / 1000, commandsUs());
	}

	async stop() {
		const running = this.#children.filter((child) => child.pid && child.exitCode === null && !child.signalCode);
		// An orderly stop would wait for the runner.
		for (const { pid } of this.nodes) if (existsSync(`/proc/${pid}/cwd`)) process.kill(pid, "SIGKILL");
		await Promise.all(running.map((child) => child.kill("SIGKILL") && once(child, "exit")));
		await until(async () => !this.nodes.some(({ pid }) => existsSync(`/proc/${pid}/cwd`)), AbortSignal.timeout(START_MAX_MS));
		rmSync(this.dir, { recursive: true, force: true });
	}
}

/** A port below those of outgoing connections, which is free together with the two behind it. */
async function freePort() {
	for (let port = 24_000; ; port += 3) {
		const servers = [0, 1, 2].map((more) => createServer().listen(port + more, "127.0.0.1"));
		const results = await Promise.allSettled(servers.map((server) => once(server, "listening")));
		await Promise.all(servers.map((server) => new Promise((closed) => server.close(closed))));
		if (results.every(({ status }) => status === "fulfilled")) return port;
	}
}
