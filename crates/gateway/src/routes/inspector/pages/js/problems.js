// Problems with their next steps: those of the cluster, and the warnings about an actor or a type.

import { code, el, faint, pill } from "./dom.js";
import { causeBlock } from "./exceptions.js";
import { counted, listed, plain } from "./format.js";
import { linkTo } from "./keys.js";

/** @typedef {import("./types.js").Problem} Problem */

const LEVELS = { critical: "Critical", warning: "Warning", notice: "Note" };

/** @param {string} text */
const sentence = (text) => text.replace(/^./, (first) => first.toUpperCase()).replace(/\.?$/, ".");

/** @param {string} advice Commands stand between backticks. Other texts of a problem have keys and messages of users, and stay as they are. */
const withCommands = (advice) => sentence(advice).split("`").map((part, at) => (at % 2 ? code(part) : part));

/** @param {import("./types.js").Subject} actor */
const subjectOf = (actor) => el("div", {}, el("p", {}, faint(actor.name), " ", linkTo(actor)), actor.cause && causeBlock(actor.cause));

/**
 * @param {string} label
 * @param {Problem[]} problems
 */
export function problemList(label, problems) {
	const items = problems.map(({ level, found, detail, next, actors = [], more }) =>
		el("li", { class: level }, pill(LEVELS[level], level), el("div", {},
			el("strong", {}, sentence(found)), detail && el("p", {}, sentence(detail)), next && el("p", {}, withCommands(next)),
			actors.map(subjectOf), more && el("p", {}, el("a", { href: more.href }, more.label)))));
	return items.length > 0 && el("section", { "aria-label": label }, el("ul", { class: "problems" }, items));
}

/** @param {unknown} warnings Of a listing or a summary. */
export const warningList = (warnings) =>
	problemList("Warnings", listed(warnings).map((warning) => ({ level: "warning", found: plain(warning.code), detail: warning.message ?? plain(warning) })));

/** @param {Problem[]} problems */
export const bySeverity = (problems) => Object.keys(LEVELS).flatMap((level) => problems.filter((problem) => problem.level === level));

/**
 * The health of the cluster in a word or two.
 * @param {Problem[]} problems
 * @param {boolean} isComplete Whether all places that may have one were read.
 */
export function verdict(problems, isComplete) {
	const serious = problems.filter(({ level }) => level !== "notice");
	return serious.length ? pill(counted(serious.length, "problem"), serious[0].level) : isComplete ? pill("Healthy", "good") : pill("Reading the runs");
}
