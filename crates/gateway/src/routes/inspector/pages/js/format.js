// Numbers, times and values as text.

import { visible } from "./dom.js";

/** Stands for a value that is not known. */
export const UNKNOWN = "–";

/** @param {number} value */
export const whole = (value) => Math.round(value).toLocaleString("en-US");

/**
 * `1 shard`, `2 shards`.
 * @param {number} count
 * @param {string} noun
 */
export const counted = (count, noun) => `${whole(count)} ${noun}${count === 1 ? "" : "s"}`;

/** @param {number | undefined} value A number for each second. */
export function rate(value) {
	if (value === undefined) return UNKNOWN;
	if (value === 0 || value >= 9.95) return whole(value);
	return value < 0.1 ? "< 0.1" : String(Number(value.toFixed(1)));
}

/**
 * `250 µs`, `3.2 ms`, `5 min`.
 * @param {number | undefined} ms
 */
export function duration(ms) {
	if (ms === undefined) return UNKNOWN;
	/** @type {[number, string][]} */
	const units = [[86_400_000, "d"], [3_600_000, "h"], [60_000, "min"], [1000, "s"], [1, "ms"]];
	const [size, unit] = units.find(([size]) => ms >= size) ?? [0.001, "µs"];
	const value = Math.max(ms, 0) / size;
	return value === 0 ? "0 ms" : `${value < 10 ? Number(value.toFixed(1)) : whole(value)} ${unit}`;
}

/** @param {number} ms How long ago it was. A negative time is in the future. */
export function ago(ms) {
	if (Math.abs(ms) < 2000) return "now";
	const span = duration(Math.round(Math.abs(ms) / 1000) * 1000);
	return ms > 0 ? `${span} ago` : `in ${span}`;
}

/**
 * The gateway writes a large integer as a marker and a text.
 * @param {unknown} value
 */
export const numberOf = (value) => Number(Array.isArray(value) ? value[1] : value);

/** @param {unknown} ms Since 1970. A schedule or a wait may end after the last day that `Date` knows. */
export function exactly(ms) {
	const date = new Date(numberOf(ms));
	if (Number.isNaN(date.getTime())) return numberOf(ms) > 0 ? "after the year 275000" : UNKNOWN;
	return date.toISOString().replace("T", " ").replace("Z", " UTC");
}

/** @param {unknown} ms */
export const time = (ms) => exactly(ms).replace(/\.\d+/, "");

/** @param {unknown} value */
export const pretty = (value) => visible(JSON.stringify(value, null, 2));

/** @param {unknown} value */
export const plain = (value) => (value === null || value === undefined ? "" : typeof value === "object" ? JSON.stringify(value) : String(value));

/**
 * @param {unknown} values
 * @returns {any[]}
 */
export const listed = (values) => (Array.isArray(values) ? values : []);

/** @param {string | undefined} name The name of a region. Empty in a cluster without regions. */
export const regionOf = (name) => (name === "0" ? "" : name);

/** @param {string | undefined} key The key of an actor. A single slash is the empty key. */
export const keyOf = (key) => (!key || key === "/" ? "(no key)" : key.trim() ? key : `"${key}"`);
