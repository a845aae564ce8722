// The page of one actor: its facts, and a card for each thing that it has.

import { actionsPart } from "./actions.js";
import { statusPill } from "./actors.js";
import { callsPart } from "./calls.js";
import { during, outcome, sure } from "./controls.js";
import { databasePart } from "./database.js";
import { card, code, el, facts, faint, heading, patch } from "./dom.js";
import { failedPart } from "./failed.js";
import { counted, keyOf, listed, regionOf, time } from "./format.js";
import { ask, messageOf, session } from "./gateway.js";
import { connectionsPart, schedulesPart } from "./holdings.js";
import { repeat } from "./live.js";
import { problemList, warningList } from "./problems.js";
import { queuesPart } from "./queues.js";
import { statePart } from "./state.js";
import { turnsPart } from "./turns.js";
import { workflowsPart } from "./workflows.js";

const EVERY_MS = 2000;

/**
 * @param {string} path The address of the actor in the manager API.
 * @param {string} label
 * @param {() => Promise<void>} reload
 */
function endCard(path, label, reload) {
	const [button, said] = [el("button", { type: "button", class: "danger" }, "Destroy this actor"), outcome()];
	button.addEventListener("click", () => during(button, said, async () => {
		if (!(await sure(`Destroy ${label}? Its state, its KV entries, schedules and messages are gone for ever.`, "Destroy"))) return;
		await ask(path, { method: "DELETE" });
		await reload();
	}));
	return card("Destroy", "This cannot be undone", el("div", { class: "buttons" }, button, said));
}

/** @param {any} crash Why the actor cannot be woken, or its `run` hook fails. */
function crashOf(crash) {
	if (!crash) return false;
	const found = `this actor has failed to start or to run ${counted(crash.failures, "time")}, last with \`${crash.group}.${crash.code}\``;
	const next = "the log of its owner has the cause. If its state cannot be read, replace the state, or run the earlier code";
	return problemList("Crash", [{ level: "critical", found, next }]);
}

/** @param {any} summary Of a TypeScript actor, it says what could not be asked or read. */
function storedOf({ notWoken, notRead }) {
	if (notWoken) return problemList("Not running", [{ level: "warning", found: notWoken, next: "this page shows its stored data. Actions and changes need a runner" }]);
	return Boolean(notRead) && problemList("Not read", [{ level: "warning", found: notRead, next: "its schedules and its workflow are not shown" }]);
}

/** @param {import("./types.js").Route} route */
export async function actorPage({ parts: [id = ""], query, signal, reload }) {
	const path = `gateway/${encodeURIComponent(id)}/inspector`;
	const namespace = query.get("namespace") ?? session.namespace;
	// The inspector token of an actor opens that actor, but not the list.
	const describe = () => ask(`actors?${new URLSearchParams({ namespace, actor_ids: id })}`).then((found) => listed(found.actors)[0], () => undefined);
	const [first, described] = await Promise.all([ask(`${path}/summary`), describe()]);
	let info = described ?? {};
	const label = info.name ? `${info.name} ${keyOf(info.key)}` : id;
	// The summary of a TypeScript actor has no status.
	const isRust = first.status !== undefined;
	let last = first;
	const [status, notes, trouble] = [el("span"), el("div", { class: "rows" }), el("div")];

	/** @param {any} summary */
	async function show(summary) {
		last = summary;
		turns.card.hidden = Boolean(summary.notWoken);
		if (!isRust) info = (await describe()) ?? info;
		patch(status, (!summary.notWoken || info.crash) && statusPill(summary.status ?? info.status));
		// The cards of a TypeScript actor's calls say more than its warnings.
		patch(notes, isRust && crashOf(summary.crash), storedOf(summary), isRust && warningList(summary.warnings));
		const parts = [...wide, ...narrow].filter((part) => part !== turns || !summary.notWoken);
		await Promise.all([...parts.map((part) => part.update(summary)), calls?.read()]);
	}
	const actor = { path, refresh: async () => show(await ask(`${path}/summary`)) };
	const [turns, calls] = [turnsPart(actor), isRust ? undefined : callsPart(actor)];
	const wide = [workflowsPart(actor), statePart(actor), ...(first.isDatabaseEnabled ? [databasePart(actor)] : []), ...(isRust ? [turns] : [])];
	const timed = [schedulesPart(), queuesPart(actor)];
	const failed = failedPart(id);
	const narrow = [failed, actionsPart(actor), ...timed, connectionsPart()];
	await show(first);

	/** @param {() => Promise<unknown>} work */
	const reporting = (work) => work().then(() => patch(trouble), (error) => patch(trouble, el("p", { role: "alert", class: "refusal" }, `This page is not up to date. ${messageOf(error)}`)));
	// Reading its turns and its status does not wake a Rust actor, and reading the rest does. So an open page lets the actor sleep.
	async function follow() {
		const isBusy = listed(last.warnings).some((warning) => warning.code === "turn-running");
		if ((await turns.read()) || isBusy) return actor.refresh();
		for (const part of timed) part.update(last);
		const now = info.name && (await describe());
		if (now) patch(status, statusPill(now.status));
	}
	repeat(EVERY_MS, signal, calls?.read ?? (() => reporting(follow)));
	repeat(EVERY_MS, signal, async () => failed.update(last));
	const list = `#/actors?${new URLSearchParams({ namespace, name: info.name ?? "" })}`;
	return [
		heading(info.name ? [faint(info.name), " ", keyOf(info.key)] : id, status, el("button", { type: "button", class: "end", click: () => reporting(actor.refresh) }, "Refresh")),
		trouble,
		el("div", { class: "rows" },
			notes,
			el("section", { class: "card", "aria-label": "Facts" }, facts([
				["Type", info.name && el("a", { href: list }, info.name)], ["Namespace", info.namespace], ["Region", regionOf(info.datacenter)],
				["Created", info.create_ts && time(info.create_ts)], ["Id", code(id)],
			])),
			el("div", { class: "sides top" },
				el("div", { class: "rows" }, calls?.running, calls?.failures, wide.map((part) => part.card), calls?.ended),
				el("div", { class: "rows" }, narrow.map((part) => part.card), endCard(`actors/${encodeURIComponent(id)}?${new URLSearchParams({ namespace })}`, label, reload)))),
	];
}
