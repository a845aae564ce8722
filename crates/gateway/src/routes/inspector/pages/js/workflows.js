// The latest run of each workflow of an actor: its timeline, and the commands that fit its status.

import { during, outcome, sure } from "./controls.js";
import { bar, card, el, empty, facts, faint, numbers, optional, pill, table } from "./dom.js";
import { counted, duration, listed, plain, time } from "./format.js";
import { ask } from "./gateway.js";

/** @type {Record<string, string>} */
export const RUN_TONES = { done: "good", running: "notice", waiting: "notice", undoing: "warning", failed: "critical", parked: "critical" };
/** Steps that a question names. */
const NAMED_MAX = 20;

/**
 * The operations of a run, each with a bar from its beginning to its end.
 * @param {any} run
 */
function timeline(run) {
	const entries = listed(run.entries);
	const first = (run.omitted && entries[0]?.beganMs) || run.beganMs;
	const last = run.endedMs ?? Math.max(Date.now(), ...entries.map((entry) => entry.endedMs ?? entry.beganMs));
	const span = Math.max(last - first, 1);
	const rows = entries.map((entry) => {
		const took = (entry.endedMs ?? last) - entry.beganMs;
		const notes = [
			entry.kind,
			entry.attempts > 1 && `${entry.attempts} attempts`,
			entry.rounds !== null && `${entry.rounds} rounds`,
			entry.winner !== null && `branch ${entry.winner} won`,
			entry.timedOut && "timed out",
			entry.status === "waiting" && entry.untilMs !== null && `until ${time(entry.untilMs)}`,
			entry.value !== null && JSON.stringify(entry.value),
			entry.error,
		];
		// RivetKit records times only for steps and loops.
		const isTimed = entry.beganMs !== null;
		const track = isTimed && bar([[RUN_TONES[entry.status] ?? "waited", (entry.beganMs - first) / span, took / span]]);
		return [[entry.name, el("p", {}, notes.filter(Boolean).join(" · "))], pill(entry.status, RUN_TONES[entry.status]), track, isTimed && duration(took)];
	});
	return rows.length > 0 && table(`Timeline of ${run.name}`, [{ title: "Operation", class: "breaks" }, "Status", optional("Timeline", "track"), numbers("Took")], rows);
}

/** @type {(name: string, failed: string[]) => string} */
const continuing = (name, failed) => `Continue ${name} ${failed.length ? `at ${failed.join(", ")}` : "where it has stopped"}? Finished steps do not run again.`;

/**
 * The command that retries the run of a TypeScript actor, and the question before it.
 * @param {string} name
 * @param {any} plan Null unless the run has failed or was cancelled.
 * @returns {[string, string?]}
 */
function hostedRetryOf(name, plan) {
	if (!plan) throw new Error("There is nothing to retry.");
	if (plan.refusal) throw new Error(`The run cannot continue, because ${plan.refusal}. A TypeScript actor has one run, so start the work again in a new actor.`);
	return ["retry", `${continuing(name, plan.failed)} The actor stops for a moment.`];
}

/**
 * The command that retries the run of a Rust actor, and the question before it.
 * @param {string} name
 * @param {any} plan Null unless the run has failed.
 * @returns {[string, string?]}
 */
function retryOf(name, plan) {
	if (!plan) return ["resume"];
	const late = plan.mayRepeatCalls ? " The unfinished step began more than 24 hours ago, so its calls of actors take effect again." : "";
	if (!plan.whyNewRun) return ["resume", continuing(name, plan.failed) + late];
	const more = plan.repeated.length + plan.omitted - NAMED_MAX;
	const steps = plan.repeated.length ? ` These steps run again: ${plan.repeated.slice(0, NAMED_MAX).join(", ")}${more > 0 ? `, and ${more} more` : ""}.` : "";
	const lost = plan.messages ? ` It does not get the ${counted(plan.messages, "message")} that the failed run has taken.` : "";
	return ["restart", `${name} cannot continue: ${plan.whyNewRun}. Start a new run, with new automatic keys?${lost}${steps}`];
}

/**
 * @param {import("./types.js").Inspected} actor
 * @returns {import("./types.js").Part}
 */
export function workflowsPart({ path, managed, isRust, refresh }) {
	const [place, said] = [el("div", { class: "rows" }), outcome()];
	const shown = card("Workflows", "The latest run of each", place, said);
	/**
	 * @param {string} name Of the workflow.
	 * @param {string} command
	 */
	const send = (name, command) => ask(isRust ? `${path}/workflow/${command}` : managed("/workflow"), { method: "POST", body: JSON.stringify(isRust ? { name } : { command }) });
	/**
	 * @param {string} name Of the workflow.
	 * @param {string} command
	 * @param {string} label
	 * @param {string} [question]
	 */
	function button(name, command, label, question) {
		const made = el("button", { type: "button", class: question && "danger" }, label);
		made.addEventListener("click", () => during(made, said, async () => {
			const planned = async () => (command === "retry" ? (await send(name, "plan")).plan : null);
			const plan = await planned();
			const [sent, asked] = command === "retry" ? (isRust ? retryOf : hostedRetryOf)(name, plan) : [command, question];
			if (asked && !(await sure(asked, label))) return "";
			if (plan && JSON.stringify(await planned()) !== JSON.stringify(plan)) throw new Error("Nothing was changed, because the run has changed meanwhile. Look at it again.");
			const { changed } = await send(name, sent);
			await refresh();
			return changed ? "Accepted." : `There is nothing to ${command}.`;
		}));
		return made;
	}
	/** @param {any} run */
	function buttonsOf({ name, status, error }) {
		/** @param {...string} all */
		const is = (...all) => all.includes(status);
		const isOpen = is("failed") && !error?.startsWith("workflow.discarded");
		const discard = isOpen && button(name, "discard", "Discard", `Accept that ${name} has failed? The overview then stops warning of it.`);
		if (!isRust) {
			const cancel = `Cancel ${name}? Its steps are not undone, and the actor stops for a moment.`;
			return [is("failed", "cancelled") && button(name, "retry", "Retry"), is("running", "undoing") && button(name, "cancel", "Cancel the run", cancel), discard];
		}
		return [
			!is("done") && button(name, "retry", "Retry"),
			is("running", "parked") && button(name, "cancel", "Cancel the run", `Cancel ${name}, and undo its steps?`),
			is("parked", "undoing") && button(name, "discard", "Discard", `End ${name} without undoing its steps?`),
			discard,
		];
	}
	/** @param {any} run */
	function runOf(run) {
		return el("div", {},
			facts([
				["Workflow", [run.name, " ", isRust && faint(`version ${run.version}`)]], ["Status", pill(run.status, RUN_TONES[run.status])], ["Began", run.beganMs && time(run.beganMs)],
				["Parked", plain(run.parked)], ["Error", plain(run.error)], ["Not shown", run.omitted ? `${run.omitted} earlier operations` : ""],
			]),
			timeline(run),
			el("div", { class: "buttons" }, buttonsOf(run)));
	}
	return {
		card: shown,
		update({ isWorkflowEnabled, workflowHistory, workflowRuns }) {
			// The history of a TypeScript actor has the shape of RivetKit, so the gateway adds its runs.
			const all = workflowRuns ?? workflowHistory;
			shown.hidden = !isWorkflowEnabled || !Array.isArray(all);
			const focused = place.contains(document.activeElement) && document.activeElement?.textContent;
			const runs = listed(all).map(runOf);
			place.replaceChildren(...(runs.length ? runs : [empty("No workflow runs")]));
			[...place.querySelectorAll("button")].find((each) => each.textContent === focused)?.focus();
		},
	};
}
