// `clinch-bench features`: measures the rows of the table beside their floors, and prints the gaps.
import { setMaxListeners } from "node:events";
import { mkdirSync } from "node:fs";
import { dirname, join, resolve } from "node:path";
import { parseArgs } from "node:util";
import { Bed, install } from "./bed.mjs";
import { Callers, pool } from "./callers.mjs";
import { FEATURES } from "./table.mjs";

/** @typedef {{ feature: string, via: import("./callers.mjs").Via, language: string, size: string }} Label */
/** @typedef {{ cpuUs: number, ms: number }} Cost The cost of one operation. */
/** @typedef {{ gap: number, line: string }} Gap */

const HELP = `Time each feature beside its floor, and print the gaps, worst first

Usage: clinch-bench features [OPTIONS]

Options:
  --rows <WORD,..>   Only the rows that have one of the given features, interfaces, languages and sizes [default: all]
  --list             Print the rows, and measure nothing
  --seconds <S>      Duration of each row, which has at least one operation [default: 0.2]
  --within <S>       Begin no row after this time [default: 900]
  --program <FILE>   A program \`clinch\` with the feature \`sql\`, for nodes and commands [default: this program]
  --modules <DIR>    A folder \`node_modules\` with rivetkit and ws [default: npm installs them below --dir]
  --dir <DIR>        Folder for packages, which are kept, and for data, which are removed [default: \`peers\` in the target folder]

Example:
  clinch-bench features --rows queue,kv-put,http,typescript,large`;
const ROW_MAX_MS = 30_000;
/** The most calls that warm the runner up. They must fit into the time of a row. */
const WARM_UP_CALLS = 1000;
const [LANGUAGES, SIZES] = [["rust", "typescript"], ["small", "large"]];
/** The rows that `clinch-bench views` measures on a cluster of its own, and its numbers of actors. */
const VIEWS = { feature: "views", rows: "feed,view,sink", actors: [1500, 9000], maxSeconds: 90 };
const HEAD = "| gap | feature | interface | language | size | CPU µs | floor | its CPU µs | ms | over the floor's |\n|---|---|---|---|---|---|---|---|---|---|";

/** @type {(number: number) => string} */
const shown = (number) => Number(number.toPrecision(3)).toLocaleString("en", { maximumFractionDigits: 3 });
/** @type {(...cells: string[]) => string} */
const line = (...cells) => `| ${cells.map((cell) => cell.replace(/[\s|]+/g, " ")).join(" | ")} |`;

/**
 * Keeps the rows that match in each column for which there is a word.
 * @template {Label} Row
 * @param {Row[]} rows
 * @param {string[]} words
 */
function choose(rows, words) {
	const columns = /** @type {const} */ (["feature", "via", "language", "size"]);
	const known = columns.map((column) => [...new Set(rows.map((row) => String(row[column])))]);
	const unknown = words.find((word) => !known.flat().includes(word));
	if (unknown !== undefined) throw new Error(`--rows has the unknown word "${unknown}". Choose from: ${known.flat().join(", ")}`);
	const asked = columns.filter((_, place) => known[place].some((word) => words.includes(word)));
	const chosen = rows.filter((row) => asked.every((column) => words.includes(row[column])));
	if (!chosen.length) throw new Error(`no row has all of ${words.join(", ")}: --list shows the rows`);
	return chosen;
}

/**
 * Repeats a job until it has taken `windowMs`.
 * @param {import("./table.mjs").Job} job
 * @param {Callers} callers
 * @param {number} windowMs
 * @returns {Promise<Cost>}
 */
async function repeat({ run, width = 1, before }, callers, windowMs) {
	const cpuUs = async () => (callers.language === "plain" ? callers.call("plain", "k", "cpu") : callers.bed.cpuUs());
	const sum = { cpuUs: 0, ms: 0, count: 0 };
	while (sum.ms < windowMs) {
		callers.signal.throwIfAborted();
		await before?.();
		const fitting = before || !sum.count ? 1 : Math.min(4 * sum.count, ((windowMs - sum.ms) / sum.ms) * sum.count);
		const [count, used, began] = [Math.ceil(fitting / width) * width, await cpuUs(), performance.now()];
		await run(count);
		sum.ms += performance.now() - began;
		sum.cpuUs += (await cpuUs()) - used;
		sum.count += count;
	}
	return { cpuUs: sum.cpuUs / sum.count, ms: sum.ms / sum.count };
}

/** @type {typeof repeat} Before it, the actors wake, the connections open, and the code is compiled. */
async function measure(job, callers, windowMs) {
	if (callers.via !== "command") await repeat(job, callers, windowMs / 2);
	return repeat(job, callers, windowMs);
}

class Session {
	/** @type {Gap[]} */
	gaps = [];
	/** @type {Map<string, Cost>} */
	#floors = new Map();
	/** @type {Promise<void> | undefined} */
	#runner;

	/**
	 * @param {Bed} bed
	 * @param {number} windowMs
	 */
	constructor(bed, windowMs) {
		this.bed = bed;
		this.windowMs = windowMs;
	}

	/** @type {(gap: number, ...cells: string[]) => void} */
	#add = (gap, ...cells) => {
		this.gaps.push({ gap, line: line(shown(gap), ...cells) });
		console.log(line(shown(gap), ...cells));
	};

	/**
	 * @template T
	 * @param {Label} row
	 * @param {(callers: Callers) => Promise<T>} work
	 * @returns {Promise<T>}
	 */
	async #with(row, work) {
		const end = new AbortController();
		setMaxListeners(0, end.signal);
		const timer = setTimeout(() => end.abort(new Error(`it is not done after ${ROW_MAX_MS / 1000} s`)), ROW_MAX_MS);
		/** @type {Promise<never>} */
		const late = new Promise((_, reject) => end.signal.addEventListener("abort", () => reject(end.signal.reason)));
		try {
			return await Promise.race([late, work(new Callers(this.bed, { ...row, signal: end.signal }))]);
		} finally {
			clearTimeout(timer);
			end.abort();
		}
	}

	/** Starts the runner, and gives its compiler work. */
	async #startRunner() {
		await this.bed.startRunner();
		const row = /** @type {const} */ ({ feature: "", via: "http", language: "typescript", size: "" });
		await this.#with(row, (c) => pool(Math.min(Math.ceil(this.windowMs * 5), WARM_UP_CALLS), 22, (job) => c.call("counter", `k${job % 22}`, "increment", 1)));
	}

	/**
	 * @param {Label} row
	 * @param {import("./table.mjs").Feature} feature
	 */
	async row(row, { sizes, unit, work, floor }) {
		if (row.language === "typescript") await (this.#runner ??= this.#startRunner());
		const size = sizes[SIZES.indexOf(row.size)];
		const own = await this.#with(row, async (c) => measure(await work(c, size), c, this.windowMs));
		// The plain server has neither commands nor QUIC.
		const plainVia = /** @type {const} */ ({ http: "http", command: "http", websocket: "websocket", "rust-client": "websocket" })[row.via];
		const below = floor.language ? { ...row, language: floor.language, via: plainVia } : row;
		const key = [floor.id ?? row.feature, below.via, below.language, size, unit].join();
		const least =
			this.#floors.get(key) ??
			(await this.#with(below, async (c) => {
				const measured = new Callers(this.bed, { ...row, signal: c.signal });
				return measure(await floor.work(c, size, measured), c, this.windowMs);
			}));
		this.#floors.set(key, least);
		const figures = [shown(own.cpuUs), floor.name, shown(least.cpuUs), shown(own.ms), shown(own.ms / least.ms)];
		this.#add(own.cpuUs / least.cpuUs, row.feature, row.via, row.language, `${shown(size)} ${unit}`, ...figures);
	}

	/**
	 * Takes over those ratios of `clinch-bench views` that have a target.
	 * @param {Label} row
	 */
	async views(row) {
		const actors = VIEWS.actors[SIZES.indexOf(row.size)];
		const options = { rows: VIEWS.rows, actors, rate: 1500, seconds: this.windowMs / 200, rounds: 1, within: VIEWS.maxSeconds, dir: this.bed.dir };
		const { child, next } = this.bed.talk("views", this.bed.bench, ["views", ...Object.entries(options).map(([name, value]) => `--${name}=${value}`)]);
		const failures = [];
		for (let text; (text = await next().catch((error) => void (child.exitCode && failures.push(error.message)))) !== undefined; ) {
			const [, what, own = "", floor, ratio, target] = text.split("|").map((cell) => cell.trim());
			if (own.startsWith("FAILED")) failures.push(`${what} ${own}`);
			if (!Number(ratio) || !target) continue;
			const gap = target.startsWith("at least") ? 1 / Number(ratio) : Number(ratio);
			this.#add(gap, `views, ${what}: ${own}`, row.via, row.language, `${shown(actors)} actors`, "", floor, "", "", "");
		}
		if (failures.length) throw new Error(failures[0]);
	}
}

/** @type {(name: string, text: string) => number} */
function milliseconds(name, text) {
	if (!(Number(text) > 0)) throw new Error(`--${name} is "${text}": give a number of seconds above 0`);
	return Number(text) * 1000;
}

/** Returns whether each row was measured. */
async function main() {
	const [text, flag] = /** @type {const} */ ([{ type: "string" }, { type: "boolean" }]);
	const options = { rows: text, seconds: text, within: text, program: text, modules: text, dir: text, list: flag, help: { ...flag, short: "h" } };
	const [bench, ...args] = process.argv.slice(2);
	const asked = parseArgs({ args, options }).values;
	if (asked.help) return console.log(HELP), true;
	const [windowMs, withinMs] = [milliseconds("seconds", asked.seconds ?? "0.2"), milliseconds("within", asked.within ?? "900")];
	/** @type {(Label & { of?: import("./table.mjs").Feature })[]} */
	const all = [
		...FEATURES.flatMap((of) =>
			(of.only ? [of.only] : LANGUAGES).flatMap((language) => of.via.flatMap((via) => SIZES.map((size) => ({ feature: of.name, via, language, size, of })))),
		),
		...SIZES.map((size) => /** @type {const} */ ({ feature: VIEWS.feature, via: "rust-client", language: "rust", size })),
	];
	const rows = choose(all, asked.rows?.split(",") ?? []);
	if (asked.list) return console.log(rows.map((row) => line(row.feature, row.via, row.language, row.size)).join("\n")), true;

	const dir = resolve(asked.dir ?? join(dirname(bench), "../peers"));
	mkdirSync(dir, { recursive: true });
	const modules = asked.modules ? resolve(asked.modules) : await install(dir);
	const bed = new Bed({ program: resolve(asked.program ?? bench), bench, dir });
	const [session, failed, deadline] = [new Session(bed, windowMs), /** @type {string[]} */ ([]), performance.now() + withinMs];
	let isStopped = false;
	for (const signal of ["SIGINT", "SIGTERM"]) process.on(signal, () => (isStopped = true));
	try {
		await bed.start(modules);
		console.log(HEAD);
		for (const [place, row] of rows.entries()) {
			if (isStopped || performance.now() > deadline) {
				failed.push(line("FAILED", `${rows.length - place} rows from ${row.feature} on`, isStopped ? "interrupted" : "the time of --within is over"));
				break;
			}
			await (row.of ? session.row(row, row.of) : session.views(row)).catch((error) => {
				failed.push(line("FAILED", row.feature, row.via, row.language, row.size, String(error.message).slice(0, 300)));
				console.log(failed.at(-1));
			});
		}
		const worst = session.gaps.sort((one, other) => other.gap - one.gap).map((gap) => gap.line);
		console.log(["", "The gaps, worst first:", "", HEAD, ...failed, ...worst].join("\n"));
	} finally {
		await bed.stop();
	}
	return !failed.length;
}

process.exitCode = await main().then(
	(isComplete) => (isComplete ? 0 : 1),
	(error) => (console.error(`clinch-bench: ${error.message}`), 1),
);
