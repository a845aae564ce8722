// Buttons and fields that change something: their progress, their result, and the question before a dangerous step.

import { el, one, visible } from "./dom.js";
import { messageOf } from "./gateway.js";

/** A place for the result of a button. */
export const outcome = () => el("output", { role: "status" });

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
	said.className = said.textContent = "";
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
	return el("form", { class: "stack", submit }, ...children);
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
