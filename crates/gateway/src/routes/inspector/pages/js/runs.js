// The stored runs of workflows: their page, and those that are problems of the cluster. Reading them wakes no actor.

import { go } from "./controls.js";
import { card, el, empty, faint, heading, optional, pill, table } from "./dom.js";
import { counted, time } from "./format.js";
import { messageOf, queryOf } from "./gateway.js";
import { linkTo } from "./keys.js";
import { readOnce } from "./live.js";
import { namespaces } from "./namespaces.js";
import { page } from "./search.js";
import { RUN_TONES } from "./workflows.js";

/** @typedef {import("./types.js").Problem} Problem */

/** The statuses of the runs that wait for an operator. */
const STOPPED = "failed,parked";
/** Each choice of the page: its statuses, and its name. */
const CHOICES = [[STOPPED, "Failed or parked"], ["running,undoing", "Under way"], ["cancelled", "Cancelled"], ["done", "Done"]];
/** Runs after which a page ends, and runs that a problem names. */
const [PAGE, NAMED] = [100, 3];

/**
 * The next runs with these statuses, each with its actor. An actor whose runs cannot be read counts as one.
 * @param {string} namespace
 * @param {string} status
 * @param {string} cursor
 * @param {AbortSignal} signal
 */
async function nextRuns(namespace, status, cursor, signal) {
	/** @type {any[]} */
	const runs = [];
	do {
		const found = await page({ namespace, name: "", prefix: "", where: "" }, cursor, { workflows: { status: status.split(",") }, limit: PAGE }, signal);
		for (const { actor_id: id, name, key, error, workflows = [{ status: "unreadable", error }] } of [...found.actors, ...found.unreadable]) {
			runs.push(...workflows.map((/** @type {any} */ run) => ({ ...run, actor: { id, namespace, name, key } })));
		}
		cursor = found.cursor;
	} while (cursor && runs.length < PAGE);
	return { runs, cursor };
}

/**
 * What the overview says of a run. One that was discarded, or that its own code has refused with `Error::user` or a `UserError`, is no incident.
 * @param {any} run
 * @returns {[Problem["level"], string]}
 */
function findingOf({ status, error }) {
	if (status === "unreadable") return ["notice", "could not be read"];
	if (status === "parked") return ["warning", "parked"];
	if (error?.startsWith("workflow.discarded")) return ["notice", "discarded"];
	return error?.startsWith("user.") ? ["notice", "refused by the application"] : ["warning", "failed"];
}

/**
 * @param {string} namespace
 * @param {AbortSignal} signal
 * @returns {Promise<Problem[]>}
 */
async function problemsIn(namespace, signal) {
	/** @type {Map<string, { level: Problem["level"], count: number, actors: import("./types.js").Subject[] }>} */
	const kinds = new Map();
	let next = { runs: /** @type {any[]} */ ([]), cursor: "" };
	do {
		next = await nextRuns(namespace, STOPPED, next.cursor, signal);
		for (const run of next.runs) {
			const [level, word] = findingOf(run);
			const kind = kinds.get(word) ?? { level, count: 0, actors: [] };
			kinds.set(word, kind);
			if (kind.count++ < NAMED && level !== "notice") kind.actors.push({ ...run.actor, cause: `${run.workflow}: ${run.error ?? run.status}` });
		}
	} while (next.cursor);
	const more = { href: `#/runs?${queryOf({ namespace })}`, label: "List the runs" };
	return Array.from(kinds, ([word, { level, count, actors }]) => ({ level, found: `${counted(count, "workflow run")} in namespace ${namespace}: ${word}`, actors, more }));
}

/**
 * Reads the runs of all namespaces.
 * @param {AbortSignal} signal
 * @returns {Promise<Problem[]>}
 */
export async function runProblems(signal) {
	/** @type {(what: string) => (error: unknown) => Problem[]} */
	const unread = (what) => (error) => [{ level: "warning", found: `${what} cannot be read`, detail: messageOf(error) }];
	/** @param {string[]} names One after the other, which bounds the load. */
	async function inEach(names) {
		const all = [];
		for (const name of names) all.push(...(await problemsIn(name, signal).catch(unread(`the workflow runs of namespace ${name}`))));
		return all;
	}
	return namespaces().then(inEach, unread("the workflow runs"));
}

/** @param {import("./types.js").Route} route */
export async function runsPage({ query, namespace, signal, reload }) {
	const [status, cursor] = [query.get("status") ?? STOPPED, query.get("cursor") ?? ""];
	const next = await nextRuns(namespace, status, cursor, signal);
	const space = el("input", { name: "namespace", value: namespace, required: true, autocapitalize: "off", autocomplete: "off" });
	const choice = el("select", { name: "status" }, CHOICES.map(([value, label]) => el("option", { value, selected: value === status }, label)));
	/** @param {Event} event */
	const submit = (event) => {
		event.preventDefault();
		go(`#/runs?${queryOf({ namespace: space.value.trim(), status: choice.value })}`);
	};
	const filter = el("form", { class: "filter", submit }, el("label", {}, "Namespace", space), el("label", {}, "Status", choice), el("button", { class: "primary" }, "Find"));
	const rows = next.runs.map((run) => [linkTo(run.actor), run.actor.name, run.workflow, pill(run.status, RUN_TONES[run.status]), run.error, run.began_ms && faint(time(run.began_ms))]);
	const heads = [{ title: "Key", class: "breaks" }, "Type", "Workflow", "Status", { title: "Error", class: "breaks" }, optional("Began")];
	/** @type {(label: string, cursor: string) => HTMLElement} */
	const link = (label, cursor) => el("a", { class: "button", href: `#/runs?${queryOf({ namespace, status, cursor })}` }, label);
	const paging = el("div", { class: "buttons paging" }, cursor && link("First page", ""), next.cursor && link("Next page", next.cursor));
	return [
		heading("Runs", readOnce(reload)),
		el("div", { class: "rows" },
			el("section", { class: "card", "aria-label": "Find" }, filter),
			card("Runs", "The latest run of each workflow, as it is stored", rows.length ? table("Runs", heads, rows) : empty(cursor ? "No more runs" : "No such runs"), paging)),
	];
}
