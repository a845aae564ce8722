// Problems with their next steps: those of the cluster, and the warnings about an actor or a type.

import { code, el, pill } from "./dom.js";
import { counted, listed, plain } from "./format.js";

/** @typedef {import("./types.js").Problem} Problem */

const LEVELS = { critical: "Critical", warning: "Warning", notice: "Note" };

/**
 * A sentence of the gateway, in which commands stand between backticks.
 * @param {string} text
 */
function sentence(text) {
	const whole = text.replace(/^./, (first) => first.toUpperCase()).replace(/\.?$/, ".");
	return whole.split("`").map((part, at) => (at % 2 ? code(part) : part));
}

/**
 * @param {string} label
 * @param {Problem[]} problems
 */
export function problemList(label, problems) {
	const items = problems.map(({ level, found, next }) =>
		el("li", { class: level }, pill(LEVELS[level], level), el("div", {}, el("strong", {}, sentence(found)), next !== "" && el("p", {}, sentence(next)))));
	return items.length > 0 && el("section", { "aria-label": label }, el("ul", { class: "problems" }, items));
}

/** @param {unknown} warnings Of a listing or a summary. */
export const warningList = (warnings) =>
	problemList("Warnings", listed(warnings).map((warning) => ({ level: "warning", found: plain(warning.code), next: warning.message ?? plain(warning) })));

/**
 * The health of the cluster in a word or two.
 * @param {Problem[]} problems
 */
export function verdict(problems) {
	const serious = problems.filter(({ level }) => level !== "notice");
	return serious.length ? pill(counted(serious.length, "problem"), serious[0].level) : pill("Healthy", "good");
}
