// The list of actors when it is filtered by state or key prefix. The gateway reads the stored actors, and wakes no actor.

import { code, el } from "./dom.js";
import { ask } from "./gateway.js";
import { prefixesOf } from "./keys.js";

/** @typedef {{ namespace: string, name: string, prefix: string, where: string }} Search */

/** Characters of a value in the list. */
const SHOWN_MAX = 80;

/** @param {string} where Conditions with "and" between them. In quotes, that word is text. */
const conditionsOf = (where) => where.split(/\s+and\s+(?=(?:[^"]*"[^"]*")*[^"]*$)/i).map((part) => part.trim()).filter(Boolean);

/** @param {string} where */
export const pathsOf = (where) => [...new Set(conditionsOf(where).map((condition) => /^(?:\\.|[^=!<>~])*/.exec(condition)?.[0].trim() ?? ""))];

/**
 * One page of `POST /actors/find`. The spellings of the prefix are searched one after the other, so a cursor begins with the number of one.
 * @param {Search} search
 * @param {string} cursor
 * @param {object} more Further members of the query.
 * @param {AbortSignal} signal
 */
export async function page({ namespace, name, prefix, where }, cursor, more, signal) {
	const [prefixes, at] = [prefixesOf(prefix), Number(cursor[0] ?? 0)];
	const body = JSON.stringify({ name: name || null, key_prefix: prefixes[at], where: conditionsOf(where), ...more });
	const found = await ask(`actors/find?${new URLSearchParams({ namespace, cursor: cursor.slice(1) })}`, { method: "POST", body, signal });
	const next = found.cursor ? `${at}${found.cursor}` : at + 1 < prefixes.length ? `${at + 1}` : "";
	// Each spelling looks at the same actors.
	return { ...found, cursor: next, searched: at ? 0 : found.searched };
}

/**
 * The next matches and unreadable actors, in the form of `GET /actors`.
 * @param {Search} search
 * @param {string} cursor
 * @param {number} limit
 * @param {AbortSignal} signal
 */
export async function matches(search, cursor, limit, signal) {
	/** @type {any[]} */
	const actors = [];
	do {
		const found = await page(search, cursor, { fields: pathsOf(search.where), limit: limit - actors.length }, signal);
		actors.push(...found.actors, ...found.unreadable);
		cursor = found.cursor;
	} while (cursor && actors.length < limit);
	return { actors, pagination: { cursor } };
}

/**
 * Says how many actors match in all.
 * @param {Search} search
 * @param {AbortSignal} signal
 */
export async function total(search, signal) {
	let [cursor, count, searched, unreadable] = ["", 0, 0, 0];
	do {
		const found = await page(search, cursor, { count: true }, signal);
		[cursor, count, searched, unreadable] = [found.cursor, count + found.count, searched + found.searched, unreadable + found.unreadable.length];
	} while (cursor);
	return `Matches: ${count.toLocaleString("en")} of ${searched.toLocaleString("en")}${unreadable ? `, unreadable: ${unreadable}` : ""}`;
}

/**
 * The cell for the value of a match.
 * @param {{ fields?: Record<string, unknown>, too_large?: string[] }} actor
 * @param {string} path
 */
export function valueAt({ fields = {}, too_large = [] }, path) {
	if (!Object.hasOwn(fields, path)) return too_large.includes(path) ? el("em", {}, "too large") : "";
	const text = JSON.stringify(fields[path]);
	return code(text.length > SHOWN_MAX ? `${text.slice(0, SHOWN_MAX)}…` : text);
}
