// Why actors have failed. The nodes remember the causes for a quarter of an hour.

import { card, code, el, faint, patch, pill } from "./dom.js";
import { ago, counted, listed } from "./format.js";
import { ask, queryOf } from "./gateway.js";

/** @param {string} text A call of another actor, which begins with the name of its action between backticks. Its key may have some, too. */
export function callee(text) {
	const [, action, rest] = /^`([^`]*)`( of .*)$/s.exec(text) ?? [];
	return action ? [code(action), rest] : text;
}

/** @param {string} cause */
export const causeBlock = (cause) => el("pre", { tabindex: 0 }, cause.replaceAll("; caused by: ", "\ncaused by: "));

/**
 * The failures of an actor, the latest first. They need a secret token, and a page works without them.
 * @param {{ id: string, namespace?: string }} actor
 * @returns {Promise<any[]>}
 */
export const failuresOf = ({ id, namespace }) => ask(`actors/${encodeURIComponent(id)}/failures?${queryOf({ namespace })}`).then((found) => listed(found.failures), () => []);

/** @param {any} failure */
function itemOf({ kind, what, agoMs, error, cause, stack, called, count }) {
	return el("li", {},
		el("div", {}, el("span", {}, code(what), " ", kind !== "call" && [pill(kind), " "], pill(error, "critical")), faint(count > 1 && `${counted(count, "time")}, last `, ago(agoMs))),
		called && el("p", {}, "After it called ", callee(called)),
		causeBlock(cause),
		stack && el("details", {}, el("summary", {}, "Stack"), el("pre", { tabindex: 0 }, stack)));
}

/** The card of an actor's page. It is hidden while there are none. */
export function exceptionsPart() {
	const [hint, place] = [el("span"), el("div")];
	const shown = card("Exceptions", hint, place);
	shown.hidden = true;
	return {
		card: shown,
		/** @param {any[]} failures The newest is first. */
		show(failures) {
			shown.hidden = failures.length === 0;
			patch(hint, failures.length > 1 && `The last ${counted(failures.length, "failure")}`);
			patch(place, el("ul", { class: "items", tabindex: 0, "aria-label": "Exceptions, the newest first" }, failures.map(itemOf)));
		},
	};
}
