// Makes elements. Strings become text, never markup. The policy of the pages forbids `style` attributes, so sizes that depend on data
// are drawn in SVG.

/** @typedef {import("./types.js").Child} Child */
/** @typedef {Record<string, string | number | boolean | undefined | ((event: any) => void)>} Attributes */

// A browser only compares this name, and loads nothing from it.
const SVG = "http://www.w3.org/2000/svg";

/**
 * Shows the marks that change the direction of text as escapes, so that a key cannot pass for another one. JSON keeps its meaning.
 * @param {unknown} text
 */
export const visible = (text) => String(text).replace(/\p{Bidi_Control}/gu, (mark) => `\\u${mark.charCodeAt(0).toString(16).padStart(4, "0")}`);

/**
 * @template {Element} T
 * @param {T} made
 * @param {Attributes} attributes A function listens to the event of that name.
 * @param {Child[]} children
 */
function filled(made, attributes, children) {
	for (const [name, value] of Object.entries(attributes)) {
		if (typeof value === "function") made.addEventListener(name, value);
		else if (value !== false && value !== undefined) made.setAttribute(name, value === true ? "" : name === "title" ? visible(value) : String(value));
	}
	for (const child of children.flat(3)) {
		if (child !== false && child !== null && child !== undefined) made.append(child instanceof Node ? child : visible(child));
	}
	return made;
}

/**
 * @template {keyof HTMLElementTagNameMap} Tag
 * @param {Tag} tag
 * @param {Attributes} [attributes]
 * @param {...Child} children
 */
export const el = (tag, attributes = {}, ...children) => filled(document.createElement(tag), attributes, children);

/**
 * @param {string} tag
 * @param {Attributes} [attributes]
 * @param {...Child} children
 */
export const svg = (tag, attributes = {}, ...children) => filled(document.createElementNS(SVG, tag), attributes, children);

/**
 * An element of `index.html`.
 * @param {string} selector
 */
export const one = (selector) => /** @type {HTMLElement} */ (document.querySelector(selector));

/**
 * Gives an element new children, and changes only what differs. So focus, selection, scroll position and open details survive a live update.
 * The children must have no listeners.
 * @param {Element} place
 * @param {...Child} children
 */
export function patch(place, ...children) {
	adopt(place, el("div", {}, ...children));
}

/**
 * @param {Element} shown
 * @param {Element} wanted
 */
function adopt(shown, wanted) {
	const [before, after] = [[...shown.childNodes], [...wanted.childNodes]];
	before.slice(after.length).forEach((old) => old.remove());
	after.forEach((next, at) => {
		const old = before[at];
		if (!old) shown.append(next);
		else if (old.nodeName !== next.nodeName) old.replaceWith(next);
		else if (old instanceof Element && next instanceof Element) {
			for (const name of old.getAttributeNames()) if (!next.hasAttribute(name) && name !== "open") old.removeAttribute(name);
			for (const { name, value } of next.attributes) if (old.getAttribute(name) !== value) old.setAttribute(name, value);
			adopt(old, next);
		} else if (old.nodeValue !== next.nodeValue) old.nodeValue = next.nodeValue;
	});
}

/**
 * The head of a page.
 * @param {Child} title
 * @param {...Child} beside
 */
export const heading = (title, ...beside) => el("div", { class: "heading" }, el("h1", {}, title), ...beside);

/**
 * @param {string} title
 * @param {Child} hint
 * @param {...Child} children
 */
export const card = (title, hint, ...children) =>
	el("section", { class: "card", "aria-label": title }, el("div", { class: "head" }, el("h2", {}, title), el("span", { class: "hint" }, hint)), ...children);

/**
 * @param {string} title
 * @param {...Child} hint What the user can do about it.
 */
export const empty = (title, ...hint) => el("div", { class: "empty" }, el("strong", {}, title), hint.length > 0 && el("p", {}, ...hint));

/**
 * @param {Child} text
 * @param {string} [tone] `good`, `warning`, `critical` or `notice`.
 */
export const pill = (text, tone = "") => el("span", { class: `pill ${tone}` }, text);

/** @param {Child} text */
export const code = (text) => el("code", {}, text);

/** @param {...Child} text */
export const faint = (...text) => el("span", { class: "faint" }, ...text);

/**
 * A table without the columns that are empty in every row.
 * @param {string} label
 * @param {(string | { title: string, class: string })[]} heads
 * @param {Child[][]} rows
 */
export function table(label, heads, rows) {
	const columns = heads
		.map((head, at) => ({ at, ...(typeof head === "string" ? { title: head, class: undefined } : head) }))
		.filter(({ at }) => rows.some((row) => (row[at] ?? "") !== ""));
	const head = el("tr", {}, columns.map((column) => el("th", { scope: "col", class: column.class }, column.title)));
	const body = rows.map((row) => el("tr", {}, columns.map((column) => el("td", { class: column.class }, row[column.at]))));
	// It may scroll sideways, which needs the focus on a keyboard.
	const frame = { class: "scroll", tabindex: 0, role: "group", "aria-label": `Table: ${label}` };
	return el("div", frame, el("table", {}, el("thead", {}, head), el("tbody", {}, body)));
}

/**
 * The head of a column of numbers.
 * @param {string} title
 */
export const numbers = (title) => ({ title, class: "number" });

/**
 * The head of a column that a phone leaves out.
 * @param {string} title
 * @param {string} [more] Further classes.
 */
export const optional = (title, more = "") => ({ title, class: `optional ${more}` });

/**
 * Names with their values, except those without one.
 * @param {[string, Child][]} pairs
 */
export const facts = (pairs) =>
	el("dl", { class: "facts" }, pairs.filter(([, value]) => (value ?? "") !== "").map(([name, value]) => el("div", {}, el("dt", {}, name), el("dd", {}, value))));

/**
 * A horizontal bar of segments.
 * @param {[string, number, number][]} segments The class, the beginning and the length of each, as parts of the whole.
 */
export function bar(segments) {
	/** @param {number} part */
	const percent = (part) => `${(100 * Math.min(Math.max(part, 0), 1)).toFixed(2)}%`;
	const shown = segments.map(([name, from, length]) => svg("rect", { class: name, x: percent(Math.min(from, 0.99)), width: percent(Math.max(length, 0.01)), height: "100%" }));
	return svg("svg", { class: "bar", "aria-hidden": "true" }, shown);
}
