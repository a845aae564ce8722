// What an actor has and the inspector only shows: its schedules and its connections.

import { card, code, el, empty, faint, patch, pill } from "./dom.js";
import { ago, counted, duration, listed, numberOf, plain, time, whole } from "./format.js";

/** @typedef {import("./types.js").Part} Part */

/**
 * A list that scrolls if it is long.
 * @param {string} label
 * @param {import("./types.js").Child[]} items
 */
export const itemList = (label, items) => el("ul", { class: "items", tabindex: 0, "aria-label": label }, items.map((item) => el("li", {}, item)));

/** The built-in action that takes the name of a workflow and a command. */
const WORKFLOW_ACTION = "$workflow";

/** @param {any} schedule */
function scheduleOf({ name, action, args, dueMs, repeats, runs }) {
	const due = numberOf(dueMs);
	const timing = !repeats ? "once" : repeats.cron ? `${repeats.cron} (${repeats.zone})` : `every ${duration(numberOf(repeats.everyMs))}`;
	const isWake = action === WORKFLOW_ACTION && args?.[1] === "wake";
	const what = isWake ? el("span", {}, "Continue workflow ", code(plain(args[0]))) : code(`${action}(${args ? plain(args).slice(1, -1) : "…"})`);
	return [
		el("div", {}, what, el("b", {}, ago(Date.now() - due))),
		el("p", {}, [name, timing, runs > 0 && `fired ${counted(runs, "time")}`, `due ${time(due)}`].filter(Boolean).join(" · ")),
	];
}

/** @returns {Part} */
export function schedulesPart() {
	const [hint, place] = [el("span"), el("div")];
	return {
		card: card("Schedules", hint, place),
		update({ schedules }) {
			const next = listed(schedules?.next);
			patch(hint, next.length > 0 && (schedules.size > next.length ? `The next ${next.length} of ${whole(schedules.size)}` : whole(next.length)));
			if (!schedules) patch(place, empty("Not reported", "The runner or the owner of this actor does not list schedules."));
			else patch(place, next.length ? itemList("Due next", next.map(scheduleOf)) : empty("Nothing is scheduled"));
		},
	};
}

/** @param {any} connection */
function connectionOf({ id, type, details }) {
	const pairs = [["Parameters", plain(details?.params)], ["State", plain(details?.state)], ["Listens to", listed(details?.subscriptions).join(", ")]];
	return [el("div", {}, code(plain(id)), type && pill(type)), ...pairs.filter(([, value]) => value).map(([name, value]) => el("p", {}, faint(name), " ", code(value)))];
}

/** @returns {Part} */
export function connectionsPart() {
	const [hint, place] = [el("span"), el("div")];
	return {
		card: card("Connections", hint, place),
		update({ connections }) {
			const all = listed(connections);
			patch(hint, all.length > 0 && whole(all.length));
			patch(place, all.length ? itemList("Clients", all.map(connectionOf)) : empty("No client is connected"));
		},
	};
}
