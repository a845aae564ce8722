// The processes of the shop, as a supervisor and a load balancer see them: starts, stops, crashes and health checks.
import { readFileSync } from "node:fs";
import { basename, join } from "node:path";
import { sleep, until } from "../lib/checks.mjs";
import { Gateway } from "../lib/gateway.mjs";

/** Well above the 2 s for which a request waits for other actors, and below the time after which a runner gives up a frozen node. */
const HEALTH_MAX_MS = 8000;

export class Fleet {
	/** Those that get requests. Each has `node`, `process`, `web`, its `requests` in flight, and the number of its health `checks`. */
	runners = [];
	/** The settings of the shop. */
	variables = {};
	crashes = [];
	failedChecks = [];
	slowestCheckMs = 0;
	/** A promise for which health checks and users wait. */
	pause;
	#starts = 0;
	#version = 1;
	#release = 1;

	/** New runners get the preload of the program `clinch`. `runtime` is the program of Node.js, Bun or Deno. */
	constructor(cluster, { clinch, isPlain, runtime }) {
		Object.assign(this, { cluster, clinch, isPlain, runtime });
	}

	get isOnNode() {
		return basename(this.runtime) === "node";
	}

	/** The matches of a pattern among the lines that the shop has written for the test. */
	witnessed(pattern) {
		return [...readFileSync(this.cluster.witnessFile, "utf8").matchAll(new RegExp(`^${pattern}$`, "gm"))];
	}

	async start(node) {
		const log = `runner-${this.#starts++}`;
		const shop = [this.runtime, ...(basename(this.runtime) === "deno" ? ["run", "--allow-all"] : []), join(import.meta.dirname, "shop/server.mjs")];
		const command = [this.clinch, "runner", "--endpoint", node.gateway.url, ...(this.isPlain ? ["--no-preload"] : []), "--", ...shop];
		const child = this.cluster.launch(log, command, { ...this.variables, RIVET_ENVOY_VERSION: this.#version, SHOP_RELEASE: this.#release });
		const runner = { node, log, process: child, requests: new Set(), checks: 0 };
		const known = this.witnessed(`${child.pid} listens on .*`).length;
		child.exit.then((status) => {
			if (!runner.isEnding || status) this.crashes.push(`${log} has ended with ${status}: ${this.cluster.log(log).match(/^\w*Error\b.{0,200}/gm)?.at(-1)}`);
		});
		const [, port] = await until(`the web server of ${log}`, () => this.witnessed(`${child.pid} listens on (\\d+)`)[known]);
		runner.web = new Gateway(`http://127.0.0.1:${port}`);
		this.runners.push(runner);
		void this.#watch(runner);
	}

	async #watch(runner) {
		while (runner.process.isAlive) {
			await this.pause;
			const began = Date.now();
			const answer = await runner.web.must("GET", "/health").catch((error) => `${error.cause ?? error}`);
			if (runner.isEnding) return;
			// The first check also opens the connections.
			const ms = runner.checks++ === 0 ? 0 : Date.now() - began;
			this.slowestCheckMs = Math.max(this.slowestCheckMs, ms);
			if (answer !== "ok" || ms > HEALTH_MAX_MS) this.failedChecks.push(`${runner.log} after ${ms} ms: ${answer}`);
			await sleep(600);
		}
	}

	/** Waits until each living runner has had a whole new health check. */
	async untilChecked() {
		const wanted = this.runners.map((runner) => [runner, runner.checks + 2]);
		await until("health checks", () => wanted.every(([runner, checks]) => runner.checks >= checks || !runner.process.isAlive));
	}

	async end(runner, signal) {
		this.runners = this.runners.filter((other) => other !== runner);
		if (signal === "SIGTERM") await Promise.all(runner.requests);
		runner.isEnding = true;
		await runner.process.end(signal);
	}

	async restart(runner) {
		await this.end(runner, "SIGTERM");
		await this.start(runner.node);
	}

	/** Waits until all runners are connected. Those that have crashed are replaced, so that the test can go on. */
	async untilReady() {
		for (const runner of this.runners) if (!runner.process.isAlive) await this.restart(runner);
		await this.cluster.untilRunners(this.runners.length);
	}

	/** Starts runners with a higher version beside the old ones, and stops those after `untilAnswered`. */
	async deploy(release, untilAnswered) {
		const old = [...this.runners];
		this.#release = release;
		this.#version++;
		await Promise.all(old.map(({ node }) => this.start(node)));
		await until("the new runners in the list", async () => {
			return (await this.cluster.gateway.runners()).filter(({ version }) => version === this.#version).length === old.length;
		});
		await untilAnswered?.();
		await Promise.all(old.map((runner) => this.end(runner, "SIGTERM")));
		await this.untilReady();
	}
}
