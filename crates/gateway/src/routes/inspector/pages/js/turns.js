// The timeline of an actor's turns. An owner remembers few turns of a busy shard, so the page keeps those that it has seen.

import { bar, card, el, empty, faint, numbers, optional, patch, pill, svg, table } from "./dom.js";
import { ago, counted, duration, exactly, listed, plain } from "./format.js";
import { ask, messageOf } from "./gateway.js";

/**
 * Its times are milliseconds.
 * @typedef {{ name: string, cause: string, began: number, waited: number, ran: number, commit: number, error: string }} Turn
 */

/** Turns that are kept, and those that have a row. */
const [KEPT, ROWS] = [300, 12];
/** The action with which this page reads the workflows. */
const OWN = "$workflowRuns";
const PHASES = /** @type {const} */ ([["waited", "waited"], ["ran", "ran"], ["commit", "committed"]]);

/**
 * All spans in OTLP/JSON: the objects with a start time, at any depth.
 * @param {any} value
 * @returns {any[]}
 */
function spansIn(value) {
	if (value === null || typeof value !== "object") return [];
	return value.startTimeUnixNano === undefined ? Object.values(value).flatMap(spansIn) : [value];
}

/**
 * @param {any} span
 * @returns {Turn}
 */
function turnOf({ name, attributes, startTimeUnixNano: start, endTimeUnixNano: end, status }) {
	const values = new Map(listed(attributes).map(({ key, value }) => [key, Object.values(value ?? {})[0]]));
	/** @param {string} key */
	const ms = (key) => Number(values.get(key) ?? 0) / 1000;
	const ran = Number(BigInt(end ?? start) - BigInt(start)) / 1e6;
	const error = status?.code === 2 ? plain(status.message) || "failed" : "";
	return { name, cause: plain(values.get("clinch.cause")), began: Number(BigInt(start) / 1_000_000n), waited: ms("clinch.waited_us"), ran, commit: ms("clinch.commit_us"), error };
}

/** @param {Turn} turn */
const total = ({ waited, ran, commit }) => waited + ran + commit;

/**
 * Each turn as a stroke at its time. Its height is its duration.
 * @param {Turn[]} turns The oldest is first.
 */
function strip(turns) {
	const to = Math.max(Date.now(), ...turns.map((turn) => turn.began));
	const [span, longest] = [Math.max(to - turns[0].began, 1000), Math.max(...turns.map(total), 0.001)];
	const strokes = turns.map((turn) => {
		const x = `${(99.5 - (99 * (to - turn.began)) / span).toFixed(2)}%`;
		return svg("line", { class: turn.error ? "failed" : "first", x1: x, x2: x, y1: "100%", y2: `${(90 - (90 * total(turn)) / longest).toFixed(1)}%` });
	});
	return el("div", { class: "strip", "aria-hidden": "true" }, svg("svg", {}, strokes), el("div", { class: "times" }, faint(`${duration(span)} ago`), faint(`the longest took ${duration(longest)}`), faint("now")));
}

/** @param {Turn[]} turns The newest is first. */
function rows(turns) {
	const longest = Math.max(...turns.map(total), 0.001);
	const shown = turns.map((turn) => {
		const starts = { waited: 0, ran: turn.waited, commit: turn.waited + turn.ran };
		const phases = PHASES.filter(([phase]) => turn[phase] > 0);
		const track = el("div", { title: phases.map(([phase, word]) => `${word} ${duration(turn[phase])}`).join(", ") }, bar(phases.map(([phase]) => [phase, starts[phase] / longest, turn[phase] / longest])));
		return [[turn.name, turn.error && [" ", pill(turn.error, "critical")]], turn.cause && faint(turn.cause), el("span", { class: "faint", title: exactly(turn.began) }, ago(Date.now() - turn.began)), track, duration(total(turn))];
	});
	return table("Turns", [{ title: "Turn", class: "breaks" }, optional("Cause"), "Began", { title: "Phases", class: "track" }, numbers("Took")], shown);
}

/**
 * @param {import("./types.js").Inspected} actor
 * @returns {import("./types.js").Part & { read: () => Promise<boolean> }}
 */
export function turnsPart({ path }) {
	const [hint, place] = [el("span"), el("div")];
	/** @type {Map<string, Turn>} */
	let known = new Map();
	// Otherwise the page would wake an actor because it has fallen asleep.
	const newest = () => [...known].findLast(([, turn]) => !["on_sleep", "on_wake"].includes(turn.name))?.[0];
	/** @type {string | undefined} */
	let reported;

	async function load() {
		for (const span of spansIn((await ask(`${path}/traces`)).otlp)) if (span.name !== OWN) known.set(`${span.spanId} ${span.startTimeUnixNano}`, turnOf(span));
		known = new Map([...known].sort(([, a], [, b]) => a.began - b.began).slice(-KEPT));
		const turns = [...known.values()];
		const legend = el("ul", { class: "legend", "aria-label": "Phases of a turn" }, PHASES.map(([phase, word]) => el("li", { class: `key ${phase}` }, word)));
		patch(hint, turns.length > 0 && counted(turns.length, "turn"));
		patch(place, turns.length ? [strip(turns), rows(turns.slice(-ROWS).reverse()), legend] : empty("No recent turns", "An owner remembers the latest turns of its shard. New ones appear here."));
	}

	/** Reads the turns. Returns whether one is new since its last call. `update` does not count, because its summary is older than its turns. */
	async function read() {
		await load();
		const before = reported;
		reported = newest();
		return reported !== before;
	}

	return {
		card: card("Recent turns", hint, place),
		read,
		update: () => load().catch((error) => patch(place, empty("The turns cannot be read", messageOf(error)))),
	};
}
