// The calls of a TypeScript actor: those that run, its exceptions, and those that have ended. Reading them does not wake the actor.

import { bar, card, code, el, empty, faint, numbers, patch, pill, table } from "./dom.js";
import { ago, counted, duration, listed } from "./format.js";
import { ask, messageOf } from "./gateway.js";

/** Ended calls that have a row. */
const ROWS = 12;
/** A call that has run for this time is stuck. */
const STUCK_MS = 10_000;

/** @param {string} text The name of an action stands between backticks. */
const callee = (text) => text.split("`").map((part, at) => (at % 2 ? code(part) : part));

/** @param {any[]} running */
function runningRows(running) {
	const rows = running.map(({ what, ranMs, waitsFor }) => [
		[what, ranMs >= STUCK_MS && [" ", pill("stuck", "warning")]],
		waitsFor.length > 0 ? listed(waitsFor).map((one) => el("div", {}, callee(one))) : "",
		duration(ranMs),
	]);
	return table("Running calls", [{ title: "Call", class: "breaks" }, { title: "Waits for", class: "breaks" }, numbers("Has run for")], rows);
}

/** @param {any} failure */
function failureOf({ kind, what, agoMs, error, cause, stack, called }) {
	return el("li", {},
		el("div", {}, el("span", {}, code(what), " ", kind !== "call" && [pill(kind), " "], pill(error, "critical")), faint(ago(agoMs))),
		called && el("p", {}, "After it called ", callee(called)),
		el("pre", {}, cause.replaceAll("; caused by: ", "\ncaused by: ")),
		stack && el("details", {}, el("summary", {}, "Stack"), el("pre", { tabindex: 0 }, stack)));
}

/** @param {any[]} ended The newest is first. */
function endedRows(ended) {
	const longest = Math.max(...ended.map(({ tookUs }) => tookUs), 1);
	const rows = ended.map(({ what, agoMs, tookUs, error }) =>
		[[what, error && [" ", pill(error, "critical")]], faint(ago(agoMs)), bar([["ran", 0, tookUs / longest]]), duration(tookUs / 1000)]);
	return table("Calls", [{ title: "Call", class: "breaks" }, "Began", { title: "Duration", class: "track" }, numbers("Took")], rows);
}

/** @param {import("./types.js").Inspected} actor */
export function callsPart({ path }) {
	const [now, thrown, recent, hint] = [el("div"), el("div"), el("div"), el("span")];
	const cards = { running: card("Running now", "", now), failures: card("Exceptions", hint, thrown), ended: card("Recent calls", "", recent) };
	cards.running.hidden = cards.failures.hidden = true;

	/** @param {any} calls */
	function show({ running, failures, ended }) {
		[cards.running.hidden, cards.failures.hidden] = [running.length === 0, failures.length === 0];
		patch(now, runningRows(running));
		patch(hint, failures.length > 1 && `The last ${counted(failures.length, "failure")}`);
		patch(thrown, el("ul", { class: "items", tabindex: 0, "aria-label": "Exceptions, the newest first" }, listed(failures).map(failureOf)));
		patch(recent, ended.length ? endedRows(ended.slice(0, ROWS)) : empty("No recent calls", "Each node remembers the latest calls that have passed it. New ones appear here."));
	}
	return { ...cards, read: () => ask(`${path}/calls`).then(show, (error) => patch(recent, empty("The calls cannot be read", messageOf(error)))) };
}
