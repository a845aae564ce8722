// Buttons and fields that change something: their progress, their result, and the question before a dangerous step.

import { el, one, visible } from "./dom.js";
import { messageOf } from "./gateway.js";

/** A place for the result of a button. */
export const outcome = () => el("output", { role: "status" });

/** @param {HTMLOutputElement} said Its result is not that of a later edit. */
export const forget = (said) => void (said.className = said.textContent = "");

/**
 * @param {string} label
 * @param {number} rows
 * @param {string} [text]
 */
export const editor = (label, rows, text) => el("textarea", { "aria-label": label, rows, spellcheck: "false", autocapitalize: "off" }, text);

/**
 * Runs the work of a button, unless it is running. The button is not disabled, because it would lose the focus.
 * @param {HTMLButtonElement} button
 * @param {HTMLOutputElement} said Gets the result or the error.
 * @param {() => Promise<string | void>} work
 */
export async function during(button, said, work) {
	if (button.ariaDisabled) return;
	button.ariaDisabled = "true";
	forget(said);
	try {
		said.textContent = visible((await work()) || "");
	} catch (error) {
		said.className = "bad";
		said.textContent = visible(messageOf(error));
	} finally {
		button.ariaDisabled = null;
	}
}

/**
 * A form that runs this work in place of being sent.
 * @param {HTMLButtonElement} button
 * @param {HTMLOutputElement} said
 * @param {() => Promise<string | void>} work
 * @param {...import("./types.js").Child} children
 */
export function form(button, said, work, ...children) {
	/** @param {Event} event */
	const submit = (event) => {
		event.preventDefault();
		during(button, said, work);
	};
	return el("form", { class: "stack", submit, input: () => forget(said) }, ...children);
}

/**
 * Shows the page with this address. If it is the present one, it is read again.
 * @param {string} hash
 */
export function go(hash) {
	if (location.hash === hash) dispatchEvent(new HashChangeEvent("hashchange"));
	else location.hash = hash;
}

/** Answers an open question with no. */
export const dismiss = () => /** @type {HTMLDialogElement} */ (one("#sure")).close("");

/**
 * Sends a request. If its refusal ends with advice about a flag of the command line, the user is asked instead, and it is sent with that flag.
 * @param {(isForced: boolean) => Promise<unknown>} send
 * @param {{ advice: RegExp, question: string, label: string }} force
 * @returns {Promise<boolean>} Whether it was done.
 */
export async function orForced(send, { advice, question, label }) {
	try {
		await send(false);
	} catch (error) {
		if (!advice.test(messageOf(error))) throw error;
		if (!(await sure(`${messageOf(error).replace(advice, "")}\n\n${question}`, label))) return false;
		await send(true);
	}
	return true;
}

/**
 * Asks the user to confirm.
 * @param {string} question
 * @param {string} label Of the button that confirms.
 * @returns {Promise<boolean>}
 */
export function sure(question, label) {
	const dialog = /** @type {HTMLDialogElement} */ (one("#sure"));
	// One question at a time, so that a click never confirms another question than the one that the user has read.
	if (dialog.open) return Promise.resolve(false);
	one("#question").textContent = visible(question);
	one("#yes").textContent = label;
	dialog.returnValue = "";
	dialog.showModal();
	return new Promise((resolve) => dialog.addEventListener("close", () => resolve(dialog.returnValue === "yes"), { once: true }));
}
