// The page of one actor: its facts, and a card for each thing that it has.

import { actionsPart } from "./actions.js";
import { statusPill } from "./actors.js";
import { callsPart } from "./calls.js";
import { during, orForced, outcome, sure } from "./controls.js";
import { databasePart } from "./database.js";
import { card, code, el, facts, faint, heading, patch } from "./dom.js";
import { exceptionsPart, failuresOf } from "./exceptions.js";
import { failedPart } from "./failed.js";
import { counted, keyOf, listed, numberOf, regionOf, time } from "./format.js";
import { ask, hasCode, queryOf } from "./gateway.js";
import { connectionsPart, schedulesPart } from "./holdings.js";
import { live, readAt } from "./live.js";
import { describe, locate } from "./namespaces.js";
import { problemList, warningList } from "./problems.js";
import { queuesPart } from "./queues.js";
import { statePart } from "./state.js";
import { turnsPart } from "./turns.js";
import { workflowsPart } from "./workflows.js";

const EVERY_MS = 2000;
/** How long a TypeScript actor is read again after a sign of work. */
const WATCH_MS = 10_000;
/** For a TypeScript actor that cannot start. */
const SKIP_HOOK = { advice: / So its `onDestroy` cannot run: .*$/, question: "So its onDestroy cannot run. Destroy it without that hook?", label: "Destroy" };

/**
 * @param {import("./types.js").Inspected} actor
 * @param {string} label
 * @param {() => void} destroyed
 */
function endCard({ managed }, label, destroyed) {
	const [button, said] = [el("button", { type: "button", class: "danger" }, "Destroy this actor"), outcome()];
	button.addEventListener("click", () => during(button, said, async () => {
		if (!(await sure(`Destroy ${label}? Its state, its KV entries, schedules and messages are gone for ever.`, "Destroy"))) return;
		if (await orForced((isForced) => ask(managed("", isForced ? { "skip-hook": "true" } : {}), { method: "DELETE" }), SKIP_HOOK)) destroyed();
	}));
	return card("Destroy", "This cannot be undone", el("div", { class: "buttons" }, button, said));
}

/** @param {any} crash Why the actor cannot be woken, or its `run` hook fails. */
function crashOf(crash) {
	if (!crash) return false;
	const found = `this actor has failed to start or to run ${counted(crash.failures, "time")}, last with ${crash.group}.${crash.code}`;
	const next = "if its state cannot be read, replace the state, or run the earlier code";
	return problemList("Crash", [{ level: "critical", found, next }]);
}

/** @param {any} summary Of a TypeScript actor, it says what could not be asked or read. */
function storedOf({ notWoken, notRead }) {
	if (notWoken) return problemList("Not running", [{ level: "warning", found: notWoken, next: "this page shows its stored data. Actions and changes need a runner. If it is paused, `clinch actors state ID --replace FILE` and `clinch actors sql ID --write STATEMENT` change it" }]);
	return Boolean(notRead) && problemList("Not read", [{ level: "warning", found: notRead, next: "its schedules and its workflow are not shown" }]);
}

/** @param {import("./types.js").Route} route */
export async function actorPage(route) {
	const [id = ""] = route.parts;
	const path = `gateway/${encodeURIComponent(id)}/inspector`;
	const [first, located] = await Promise.all([ask(`${path}/summary`), locate(id, route.namespace).catch(() => undefined)]);
	let info = located ?? {};
	const { namespace = route.namespace } = info;
	const label = info.name ? `${info.name} ${keyOf(info.key)}` : id;
	const list = `#/actors?${queryOf({ namespace, name: info.name })}`;
	// The summary of a TypeScript actor has no status.
	const isRust = first.status !== undefined;
	let [last, watchedUntil, lastCall, isBehind] = [first, 0, 0, false];
	const [status, notes, read, page] = [el("span"), el("div", { class: "rows" }), el("span"), el("div")];

	/** @type {import("./types.js").Inspected} */
	const actor = {
		path,
		isRust,
		command: (verb, rest) => `clinch actors ${verb} ${info.actor_id ?? "ID"} ${rest}`,
		managed: (what, query) => `actors/${encodeURIComponent(id)}${what}?${queryOf({ namespace, ...query })}`,
		async refresh() {
			watchedUntil = Date.now() + WATCH_MS;
			await show(await ask(`${path}/summary`));
		},
	};
	const [turns, calls, exceptions, failed] = [turnsPart(actor), callsPart(), exceptionsPart(), failedPart(id)];
	const wide = [workflowsPart(actor), statePart(actor), ...(first.isDatabaseEnabled ? [databasePart(actor)] : []), ...(isRust ? [turns] : [])];
	const timed = [schedulesPart(), queuesPart(actor)];
	const narrow = [failed, actionsPart(actor), ...timed, connectionsPart()];

	/** @param {any} summary */
	async function show(summary) {
		last = summary;
		turns.card.hidden = Boolean(summary.notWoken);
		patch(read, readAt(Date.now()));
		showStatus(summary.status ?? info.status);
		// The cards of a TypeScript actor's calls say more than its warnings.
		patch(notes, isRust && crashOf(summary.crash), storedOf(summary), isRust && warningList(summary.warnings));
		await Promise.all([...wide, ...narrow].map((part) => part.update(summary)));
	}
	/** @param {string | undefined} now */
	const showStatus = (now) => patch(status, (!last.notWoken || info.crash) && statusPill(now));

	/** Reads the failures and calls, which wakes no actor. Returns whether they tell of new work. */
	async function readWork() {
		if (isRust) {
			exceptions.show((await failuresOf({ id, namespace })).map((failure) => ({ ...failure, what: failure.action, agoMs: failure.ageMs })));
			return (await turns.read()) || listed(last.warnings).some((warning) => warning.code === "turn-running");
		}
		const now = await ask(`${path}/calls`);
		calls.show(now);
		exceptions.show(now.failures);
		const before = lastCall;
		lastCall = Math.max(before, ...[...now.ended, ...now.failures].map((call) => Date.now() - call.agoMs));
		return now.running.length > 0 || lastCall > before + EVERY_MS / 4;
	}

	// Reading the summary wakes the actor. So that is done only after a sign of work, and an open page lets the actor sleep.
	async function follow() {
		// The inspector token of an actor opens that actor, but not the list.
		const now = info.name ? await describe(id, namespace) : info;
		if (!now) return destroyed();
		info = now;
		if (info.name) showStatus(info.status);
		const isDue = !isRust && numberOf(last.schedules?.next?.[0]?.dueMs) < Date.now();
		isBehind = (await readWork()) || isBehind || (isDue && info.status === "running");
		if (isBehind) return actor.refresh().then(() => void (isBehind = false));
		if (!isRust && info.status === "running" && Date.now() < watchedUntil) return show(await ask(`${path}/summary`));
		await Promise.all([failed, ...timed].map((part) => part.update(last)));
	}

	const alive = new AbortController();
	function destroyed() {
		alive.abort();
		page.replaceChildren(el("div", { class: "card alone" },
			el("h1", {}, "Destroyed"), el("p", { role: "status" }, `The actor ${label} has been destroyed.`), el("a", { href: list }, "List the actors")));
	}
	/** @param {unknown} error */
	const unlessGone = (error) => (hasCode(error, "actor.not_found") ? destroyed() : Promise.reject(error));

	watchedUntil = Date.now() + WATCH_MS;
	await readWork().catch(() => {});
	// The summary must not be older than the turns that the page has seen.
	await show(isRust ? await ask(`${path}/summary`) : first);
	const { mark, trouble } = live(EVERY_MS, { ...route, signal: AbortSignal.any([route.signal, alive.signal]) }, () => follow().catch(unlessGone));
	const [refresh, said] = [el("button", { type: "button" }, "Refresh"), outcome()];
	refresh.addEventListener("click", () => during(refresh, said, () => actor.refresh().catch(unlessGone)));
	page.append(
		heading(info.name ? [faint(info.name), " ", keyOf(info.key)] : id, status, el("span", { class: "end" }, said, mark, read, refresh)),
		trouble,
		el("div", { class: "rows" },
			notes,
			el("section", { class: "card", "aria-label": "Facts" }, facts([
				["Type", info.name && el("a", { href: list }, info.name)], ["Namespace", info.namespace], ["Region", regionOf(info.datacenter)],
				["Created", info.create_ts && time(info.create_ts)], ["Id", code(id)],
			])),
			el("div", { class: "sides top" },
				el("div", { class: "rows" }, !isRust && calls.running, exceptions.card, wide.map((part) => part.card), !isRust && calls.ended),
				el("div", { class: "rows" }, narrow.map((part) => part.card), endCard(actor, label, destroyed)))));
	return [page];
}
