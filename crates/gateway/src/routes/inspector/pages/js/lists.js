// The lists of the overview: types, the hottest and the busiest actors, failures, the slowest calls, and runners.

import { sparkline } from "./chart.js";
import { bar, code, el, empty, faint, numbers, optional, pill, table } from "./dom.js";
import { UNKNOWN, ago, duration, rate, time, whole } from "./format.js";
import { linkTo } from "./keys.js";
import { average, quantile, typeId } from "./rates.js";

/** @typedef {import("./types.js").Overview} Overview */

/** The time over which the rates of a type are averaged, and that of its line. */
const [AVERAGE_MS, LINE_MS] = [10_000, 60_000];
/** Hot actors that are shown. */
const HOTTEST = 6;

/** @type {Record<string, string>} */
const RUNNER_TONES = { ready: "good", draining: "notice", silent: "critical" };

/** @param {{ name: string, what: string }} call */
const callOf = ({ name, what }) => (name || what ? [name || "other", " › ", what] : "Not served");

/**
 * @param {Overview} overview
 * @param {import("./rates.js").Series} series
 * @param {boolean} isExact Whether all shards have counted their actors.
 * @param {string[]} served The types that the node can run.
 */
export function typeList({ types, nodes, bucketEndsUs }, series, isExact, served) {
	const [recent, line] = [series.recent(AVERAGE_MS), series.recent(LINE_MS)];
	const called = nodes.flatMap((node) => node.types ?? []).filter((type) => recent.some((point) => point.types.has(typeId(type))));
	const stored = new Map(types.map((type) => [typeId(type), type]));
	const all = [...new Map([...called, ...types].map((type) => [typeId(type), type]))];
	if (!all.length) {
		const choice = served.length ? `The types are ${served.join(", ")}.` : "";
		return isExact ? empty("No actors yet", "An actor is created by its first call. Try ", code("clinch actors call TYPE KEY ACTION"), ". ", choice) : empty("No shard has reported its actors", choice);
	}
	// Not by their rates, or the rows would jump.
	all.sort(([a], [b]) => (stored.get(b)?.actors ?? 0) - (stored.get(a)?.actors ?? 0) || a.localeCompare(b));
	const rows = all.map(([id, { name, typescript }]) => {
		const { actors = 0, awake = 0, namespace = "default" } = stored.get(id) ?? {};
		const rates = average(recent.map((point) => point.types.get(id)));
		const errors = rates?.errors ? el("span", { class: "bad" }, rate(rates.errors)) : faint(rate(rates?.errors));
		const isKnown = name !== "" && (isExact || actors > 0);
		return [
			name ? [el("a", { href: `#/actors?${new URLSearchParams({ name, namespace })}` }, name), typescript && [" ", pill("TypeScript")]] : faint("other, or not served"),
			isKnown ? `${isExact ? "" : "≥ "}${whole(actors)}` : UNKNOWN,
			faint(isKnown ? whole(awake) : UNKNOWN),
			sparkline(line, (point) => point.types.get(id)?.calls ?? 0),
			rate(rates?.calls),
			duration(quantile(rates, 0.99, bucketEndsUs)),
			errors,
		];
	});
	return table("Actors by type", ["Type", numbers("Actors"), optional("Awake", "number"), optional("Last minute", "trend"), numbers("Calls/s"), optional("p99", "number"), numbers("Errors/s")], rows);
}

/** @param {Overview} overview */
export function hottestList({ hottest }) {
	if (!hottest.length) return empty("No calls", "No actor was called in the last ten seconds.");
	return el("ol", { class: "ranking" }, hottest.slice(0, HOTTEST).map(({ actor, rate: calls }) =>
		el("li", {}, el("span", { class: "what" }, faint(actor.name), " ", linkTo(actor)), el("b", {}, rate(calls)), bar([["first", 0, calls / hottest[0].rate]]))));
}

/** @param {Overview} overview */
export function busiestList({ busiest = [] }) {
	if (!busiest.length) return empty("No busy actor", "No actor has held a thread for more than 1 % of the last ten seconds.");
	return el("ol", { class: "ranking" }, busiest.map(({ actor, threads }) =>
		el("li", {}, el("span", { class: "what" }, faint(actor.name), " ", linkTo(actor)), el("b", {}, `${Math.round(threads * 100)} %`), bar([["second", 0, Math.min(threads, 1)]]))));
}

/** @param {Overview} overview */
export function slowestList({ slowest }) {
	if (!slowest.length) return empty("No calls", "No actor was called in the last minute.");
	return el("ol", { class: "ranking" }, slowest.map((call) =>
		el("li", {}, el("span", { class: "what" }, faint(callOf(call)), " ", call.actor && linkTo(call.actor)), el("b", {}, duration(call.tookUs / 1000)), bar([["second", 0, call.tookUs / Math.max(slowest[0].tookUs, 1)]]))));
}

/** @param {Overview} overview */
export function failureList({ failures, at }) {
	if (!failures.length) return empty("No failures", "No call, schedule or hook has failed in the last hour.");
	// Those of the last minute keep their order, so that the rows do not jump.
	const sorted = failures.toSorted((a, b) => Math.floor((at - a.at) / 60_000) - Math.floor((at - b.at) / 60_000) || `${a.name} ${a.what} ${a.code}`.localeCompare(`${b.name} ${b.what} ${b.code}`));
	return el("ul", { class: "failures", tabindex: 0, "aria-label": "Kinds of failures" }, sorted.map((failure) =>
		el("li", {},
			el("div", {}, el("code", { class: "bad" }, `${failure.group}.${failure.code}`), " ", faint(callOf(failure)), " ", failure.actor && linkTo(failure.actor), el("p", {}, failure.message)),
			el("div", { class: "number" }, el("b", {}, `${whole(failure.count)} ×`), el("p", { title: time(failure.at) }, ago(at - failure.at))))));
}

/** @param {Overview} overview */
export function runnerList({ runners }) {
	if (!runners.length) return empty("No runners", "Only TypeScript actors need one: ", code("clinch runner -- node server.mjs"));
	const rows = runners.map((runner) => [
		code(runner.key), [pill(runner.status, RUNNER_TONES[runner.status]), !runner.durable && [" ", pill("not durable", "warning")]],
		runner.namespace, runner.pool, runner.version, runner.node, whole(runner.actors),
	]);
	return table("Runners", ["Runner", "Status", optional("Namespace"), "Pool", optional("Version", "number"), optional("Node", "number"), numbers("Actors")], rows);
}
