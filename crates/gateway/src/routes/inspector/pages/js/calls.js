// The calls of a TypeScript actor: those that run, and those that have ended.

import { bar, card, el, empty, faint, numbers, patch, pill, table } from "./dom.js";
import { callee } from "./exceptions.js";
import { ago, duration, listed } from "./format.js";

/** Ended calls that have a row. */
const ROWS = 12;
/** A call that has run for this time is stuck. */
const STUCK_MS = 10_000;

/** @param {any[]} running */
function runningRows(running) {
	const rows = running.map(({ what, ranMs, waitsFor }) => [
		[what, ranMs >= STUCK_MS && [" ", pill("stuck", "warning")]],
		waitsFor.length > 0 ? listed(waitsFor).map((one) => el("div", {}, callee(one))) : "",
		duration(ranMs),
	]);
	return table("Running calls", [{ title: "Call", class: "breaks" }, { title: "Waits for", class: "breaks" }, numbers("Has run for")], rows);
}

/** @param {any[]} ended The newest is first. */
function endedRows(ended) {
	const longest = Math.max(...ended.map(({ tookUs }) => tookUs), 1);
	const rows = ended.map(({ what, agoMs, tookUs, error }) =>
		[[what, error && [" ", pill(error, "critical")]], faint(ago(agoMs)), bar([["ran", 0, tookUs / longest]]), duration(tookUs / 1000)]);
	return table("Calls", [{ title: "Call", class: "breaks" }, "Began", { title: "Duration", class: "track" }, numbers("Took")], rows);
}

export function callsPart() {
	const [now, recent] = [el("div"), el("div")];
	const cards = { running: card("Running now", "", now), ended: card("Recent calls", "", recent) };
	cards.running.hidden = true;

	/** @param {any} calls The response of `/inspector/calls`. */
	function show({ running, ended }) {
		cards.running.hidden = running.length === 0;
		patch(now, runningRows(running));
		patch(recent, ended.length ? endedRows(ended.slice(0, ROWS)) : empty("No recent calls", "Each node remembers the latest calls that have passed it. New ones appear here."));
	}
	return { ...cards, show };
}
