// Small charts over time, in SVG. A chart has its latest values as text, and those under the pointer while there is one.

import { el, faint, patch, svg } from "./dom.js";
import { ago, duration } from "./format.js";
import { GAP_MS, KEPT_MS } from "./rates.js";

/** @typedef {import("./rates.js").Point} Point */
/** @typedef {import("./types.js").Child} Child */
/** @typedef {{ tone: string, of: (point: Point) => number | undefined, isFilled?: boolean }} Line */

const [WIDTH, HEIGHT] = [600, 100];
/** The time that a chart shows: the shortest of these that has all points. */
const SPANS_MS = [30_000, 60_000, 120_000, 180_000, KEPT_MS];

/**
 * The top of an axis. Its half is a round number, too.
 * @param {number} most
 */
function topFor(most) {
	const unit = 10 ** Math.floor(Math.log10(most));
	return unit * ([1, 2, 3, 4, 6, 8].find((factor) => factor * unit >= most) ?? 10);
}

/**
 * The shapes of a line. It is broken where a value is not known.
 * @param {Line} line
 * @param {Point[]} points
 * @param {(at: number) => number} x
 * @param {number} top
 */
function shapes({ tone, of, isFilled }, points, x, top) {
	/** @type {[string, string][][]} */
	const runs = [];
	let last = -Infinity;
	for (const point of points) {
		const value = of(point);
		if (value !== undefined && point.at - last > GAP_MS) runs.push([]);
		if (value !== undefined) runs.at(-1)?.push([x(point.at).toFixed(1), (HEIGHT * (1 - value / top)).toFixed(1)]);
		last = value === undefined ? -Infinity : point.at;
	}
	const areas = runs.map((run) => `M${run[0][0]},${HEIGHT}L${run.join("L")}V${HEIGHT}Z`);
	// With round ends, a single value is a dot.
	const lines = runs.map((run) => `M${run.join("L")}h0`);
	return [isFilled && svg("path", { class: `area ${tone}`, d: areas.join("") }), svg("path", { class: `line ${tone}`, d: lines.join("") })];
}

/** @param {Child[]} children */
const canvas = (...children) => svg("svg", { viewBox: `0 0 ${WIDTH} ${HEIGHT}`, preserveAspectRatio: "none", "aria-hidden": "true" }, ...children);

/**
 * A line of the size of a word, without axes.
 * @param {Point[]} points
 * @param {Line["of"]} of
 */
export function sparkline(points, of) {
	const [from, to] = [points[0]?.at ?? 0, points.at(-1)?.at ?? 0];
	const top = 1.1 * Math.max(1, ...points.map((point) => of(point) ?? 0));
	return el("div", { class: "spark" }, canvas(shapes({ tone: "first", of, isFilled: true }, points, (at) => (WIDTH * (at - from)) / Math.max(to - from, 1), top)));
}

/**
 * A card with a chart.
 * @param {object} chart
 * @param {string} chart.title
 * @param {Line[]} chart.lines
 * @param {number} chart.least The lowest top of its axis.
 * @param {(value: number) => string} chart.label Writes a value of the axis.
 * @param {(points: Point[]) => Child} chart.figures Writes the values of these points.
 */
export function chartCard({ title, lines, least, label, figures }) {
	const [hint, values, plot] = [el("span", { class: "hint" }), el("div", { class: "figures" }), el("div", { class: "plot" })];
	/** @type {{ points: Point[], latest: Point[], now: number }} */
	let shown = { points: [], latest: [], now: 0 };
	/** @type {number | undefined} The place of the pointer, as a part of the width. */
	let pointer;

	function draw() {
		const { points, latest, now } = shown;
		const span = SPANS_MS.find((ms) => ms >= now - (points[0]?.at ?? now)) ?? KEPT_MS;
		/** @param {number} at */
		const x = (at) => WIDTH * (1 - (now - at) / span);
		const top = topFor(Math.max(least, ...lines.flatMap(({ of }) => points.map((point) => of(point) ?? 0))));
		/** @param {Point} point */
		const distance = (point) => Math.abs(x(point.at) - WIDTH * (pointer ?? 0));
		const pointed = pointer === undefined ? undefined : points.toSorted((a, b) => distance(a) - distance(b))[0];
		const missing = (pointed ?? latest.at(-1))?.missing ?? [];
		const partial = points.map((point, at) => {
			const from = x(Math.max(points[at - 1]?.at ?? point.at, point.at - GAP_MS));
			return point.missing.length ? `M${from},0H${x(point.at)}V${HEIGHT}H${from}Z` : "";
		});
		patch(hint, pointed && `${ago(now - pointed.at)} `, missing.length > 0 && el("span", { class: "partly" }, `without ${missing.length > 1 ? "nodes" : "node"} ${missing.join(", ")}`));
		patch(values, figures(pointed ? [pointed] : latest));
		patch(plot,
			el("div", { class: "axis", "aria-hidden": "true" }, [label(top), label(top / 2), "0"].map((text) => el("span", {}, text))),
			canvas(
				svg("path", { class: "partial", d: partial.join("") }),
				svg("path", { class: "grid", d: [0, 0.5, 1].map((part) => `M0,${HEIGHT * part}H${WIDTH}`).join("") }),
				lines.flatMap((line) => shapes(line, points, x, top)),
				pointed && svg("path", { class: "cursor", d: `M${x(pointed.at)},0V${HEIGHT}` })),
			el("div", { class: "times", "aria-hidden": "true" }, faint(`${duration(span)} ago`), faint("now")));
	}

	plot.addEventListener("pointermove", (event) => {
		const { left, width } = (plot.querySelector("svg") ?? plot).getBoundingClientRect();
		pointer = (event.clientX - left) / width;
		draw();
	});
	plot.addEventListener("pointerleave", () => {
		pointer = undefined;
		draw();
	});
	return {
		card: el("section", { class: "card chart", "aria-label": title }, el("div", { class: "head" }, el("h2", {}, title), hint), values, plot),
		/** @param {typeof shown} next */
		update(next) {
			shown = next;
			draw();
		},
	};
}
