// The first page: the cluster at a glance, anew each second.

import { Changes } from "./changes.js";
import { chartCard } from "./chart.js";
import { card, code, el, faint, heading, patch, pill } from "./dom.js";
import { failuresOf } from "./exceptions.js";
import { UNKNOWN, ago, counted, duration, rate, time, whole } from "./format.js";
import { ask, isAboutToken, messageOf } from "./gateway.js";
import { busiestList, failureList, hottestList, runnerList, slowestList, typeList } from "./lists.js";
import { readAt, repeat } from "./live.js";
import { clusterMap } from "./map.js";
import { bySeverity, problemList, verdict } from "./problems.js";
import { Series, average, nodeRates, quantile } from "./rates.js";
import { runProblems } from "./runs.js";

/** @typedef {import("./types.js").Overview} Overview */
/** @typedef {import("./types.js").Child} Child */
/** @typedef {import("./rates.js").Point} Point */

const EVERY_MS = 1000;
const TIMEOUT_MS = 5000;
/** The time between two searches of the stored runs: at least this, and so many times what the last one took. */
const [RUNS_EVERY_MS, RUNS_REST] = [3000, 10];
/** The time over which the figures above the charts are averaged. */
const FIGURES_MS = 3500;

/** It outlives the page, so the charts go on after a look at an actor. */
const series = new Series();

/** @param {import("./types.js").Subject} actor */
async function addCause(actor) {
	const failures = actor.kind ? await failuresOf(actor) : [];
	const isSame = (/** @type {any} */ failure) => failure.kind === actor.kind && failure.actor.key === actor.key && [failure.action, ""].includes(actor.action);
	actor.cause = failures.find(isSame)?.cause;
}

async function read() {
	/** @type {Overview} */
	const overview = await ask("cluster/overview", { signal: AbortSignal.timeout(TIMEOUT_MS) });
	await Promise.all(overview.problems.flatMap((problem) => problem.actors ?? []).map(addCause));
	return overview;
}

/** @returns {Promise<string[]>} The types that the node can run. The page works without them. */
const readTypes = () => ask("metadata", { signal: AbortSignal.timeout(TIMEOUT_MS) }).then((about) => Object.keys(about.actorNames ?? {}), () => []);

/**
 * @param {string} value
 * @param {string} name
 * @param {string} [tone] The colour of its line.
 */
const figure = (value, name, tone) => el("p", { class: tone && `key ${tone}` }, el("b", {}, value), " ", faint(name));

/** @param {number[]} endsUs The ends of the buckets of latencies. */
function chartCards(endsUs) {
	/** @param {Point[]} points */
	const mean = (points) => average(points.map((point) => point.all));
	return [
		chartCard({
			title: "Calls", least: 2, label: rate,
			lines: [{ tone: "first", of: (point) => point.all.calls, isFilled: true }],
			figures: (points) => figure(rate(mean(points)?.calls), "a second"),
		}),
		chartCard({
			title: "Latency", least: 1, label: duration,
			lines: [{ tone: "second", of: (point) => quantile(point.all, 0.99, endsUs) }, { tone: "third", of: (point) => quantile(point.all, 0.5, endsUs), isFilled: true }],
			figures: (points) => [figure(duration(quantile(mean(points), 0.5, endsUs)), "median", "third"), figure(duration(quantile(mean(points), 0.99, endsUs)), "p99", "second")],
		}),
		chartCard({
			title: "Errors", least: 2, label: rate,
			lines: [{ tone: "failed", of: (point) => point.all.errors, isFilled: true }],
			figures(points) {
				const rates = mean(points);
				const share = rates?.errors ? ` · ${rate((100 * rates.errors) / rates.calls)} % of the calls` : "";
				return figure(rate(rates?.errors), `a second${share}`);
			},
		}),
	];
}

/**
 * The number of shards whose actors are not all counted. The new shard of a split has none yet.
 * @param {Overview} overview
 */
function uncounted({ cluster, shards }) {
	const done = new Set(shards.filter((shard) => shard.counted).map((shard) => shard.id));
	return cluster.shards.filter(({ id }) => !done.has(id) && id !== cluster.split?.to).length;
}

/** @param {Overview} overview */
function totals(overview) {
	const { cluster, nodes, types, runners, at } = overview;
	/**
	 * @param {string} name
	 * @param {string} value
	 * @param {Child} more
	 */
	const total = (name, value, more) => el("div", {}, el("dt", {}, name), el("dd", {}, el("b", {}, value), " ", faint(more)));
	/** @param {number[]} all */
	const sum = (all) => all.reduce((a, b) => a + b, 0);
	const [open, actors] = [uncounted(overview), sum(types.map((type) => type.actors))];
	const silent = nodes.filter((node) => node.missing === "silent").length;
	const lost = cluster.shards.filter((shard) => !shard.available).length;
	/** @param {string} text */
	const bad = (text) => el("span", { class: "bad" }, text);
	return [
		total("Actors", !open ? whole(actors) : actors ? `≥ ${whole(actors)}` : UNKNOWN, open ? `${counted(open, "shard")} not counted yet` : `${whole(sum(types.map((type) => type.awake)))} awake`),
		total("Nodes", silent ? `${nodes.length - silent} of ${nodes.length}` : whole(nodes.length), silent ? bad(`${silent} missing`) : cluster.regions.length > 1 ? `in ${cluster.regions.length} regions` : "all reachable"),
		total("Shards", whole(cluster.shards.length), lost ? bad(`${lost} without an owner`) : cluster.split ? "one is being split" : "none without an owner"),
		total("Runners", whole(runners.length), runners.length ? `run ${counted(sum(runners.map((runner) => runner.actors)), "actor")}` : "for TypeScript actors"),
		cluster.backup ? total("Last backup", ago(Math.max(at - cluster.backup.at, 0)), time(cluster.backup.at)) : total("Last backup", "None", code("clinch backup --to TARGET")),
	];
}

/** @param {import("./types.js").Route} route */
export async function overviewPage({ signal, reload }) {
	const [first, served] = await Promise.all([read(), readTypes()]);
	let overview = first;
	/** @type {{ at: number, problems: import("./types.js").Problem[] } | undefined} The last search of the stored runs. */
	let runs;
	const changes = new Changes();
	const place = () => el("div");
	const [problems, map, types, hottest, failures, slowest, runners, busiest] = Array.from({ length: 8 }, place);
	const [health, runsRead, trouble, sums] = [el("span", { role: "status" }), el("span"), place(), el("dl")];
	const charts = chartCards(overview.bucketEndsUs);
	const body = el("div", { class: "rows" },
		problems,
		el("section", { class: "card totals", "aria-label": "Totals" }, sums),
		el("div", { class: "thirds" }, charts.map((chart) => chart.card)),
		card("Nodes and shards", "Each square is a replica of a shard", map),
		el("div", { class: "sides" }, card("Actors by type", "Rates of the last 10 s", types), card("Hottest actors", "Calls a second", hottest)),
		el("div", { class: "sides" }, card("Recent failures", "The last hour", failures), card("Slowest calls", "The last minute", slowest)),
		card("Busiest actors", "Share of a thread that their turns hold", busiest),
		card("Runners", "", runners));

	function draw() {
		series.add(overview);
		const latest = series.recent(FIGURES_MS);
		for (const chart of charts) chart.update({ points: series.points, latest, now: overview.at });
		const all = bySeverity([...overview.problems, ...(runs?.problems ?? [])]);
		patch(health, verdict(all, Boolean(runs)));
		patch(runsRead, runs && overview.at - runs.at > 2 * RUNS_EVERY_MS + TIMEOUT_MS && [faint("Runs: "), readAt(runs.at)]);
		patch(problems, problemList("Problems", all));
		patch(sums, totals(overview));
		patch(map, clusterMap(overview, nodeRates(latest), changes.after(overview)));
		patch(types, typeList(overview, series, uncounted(overview) === 0, served));
		patch(hottest, hottestList(overview));
		patch(failures, failureList(overview));
		patch(slowest, slowestList(overview));
		patch(busiest, busiestList(overview));
		patch(runners, runnerList(overview));
	}

	/** @param {unknown} error Undefined if the gateway has answered. */
	function connected(error) {
		body.classList.toggle("stale", error !== undefined);
		if (error === undefined) return patch(trouble);
		patch(health, pill("Not live", "critical"));
		patch(trouble, el("p", { role: "alert", class: "refusal" }, `These numbers are from ${time(overview.at)}. The page keeps asking. ${messageOf(error)}`));
	}

	let isPaused = false;
	const live = el("span", { class: "live" }, "Live");
	const pause = el("button", { type: "button" }, "Pause");
	pause.addEventListener("click", () => {
		isPaused = !isPaused;
		[pause.textContent, live.textContent, live.className] = isPaused ? ["Resume", `Paused at ${time(overview.at)}`, "faint"] : ["Pause", "Live", "live"];
	});
	let runsDue = 0;
	/** It looks at each actor, so a large cluster gets it less often. */
	async function readRuns() {
		const [began, at] = [performance.now(), overview.at];
		if (began < runsDue) return;
		runs = { at, problems: await runProblems(signal) };
		runsDue = began + Math.max(RUNS_EVERY_MS, RUNS_REST * (performance.now() - began));
	}
	draw();
	readRuns().then(() => repeat(EVERY_MS, signal, readRuns));
	repeat(EVERY_MS, signal, async () => {
		try {
			const next = await read();
			// The charts have no gap after a pause.
			series.add(next);
			if (isPaused) return;
			overview = next;
			draw();
			connected(undefined);
		} catch (error) {
			if (isAboutToken(error) && !signal.aborted) await reload();
			else connected(error);
		}
		live.hidden = body.classList.contains("stale");
	});
	return [heading(overview.cluster.name ? ["Overview ", faint(overview.cluster.name)] : "Overview", health, runsRead, el("span", { class: "end" }, live, pause)), trouble, body];
}
