// The state of an actor: shows it, and replaces it as a whole. A refresh does not overwrite what the user has edited.

import { during, editor, outcome, sure } from "./controls.js";
import { card, el } from "./dom.js";
import { pretty } from "./format.js";
import { ask } from "./gateway.js";

/**
 * @param {import("./types.js").Inspected} actor
 * @returns {import("./types.js").Part}
 */
export function statePart({ path, refresh }) {
	const [text, said] = [editor("State", 4), outcome()];
	const [save, discard] = [el("button", { type: "button" }, "Save"), el("button", { type: "button", class: "quiet", hidden: true }, "Discard the edit")];
	/** The text that was last read from the actor. */
	let known = "";
	let hadState = true;
	text.addEventListener("input", () => (discard.hidden = text.value === known));
	discard.addEventListener("click", () => during(discard, said, async () => {
		text.value = known;
		text.focus();
		await refresh();
	}));
	save.addEventListener("click", () => during(save, said, async () => {
		JSON.parse(text.value);
		const now = pretty((await ask(`${path}/state`)).state);
		if (now !== known && !(await sure(`The state has changed since it was shown here. It is now\n${now}\nReplace it anyway?`, "Replace"))) return "Not saved.";
		await ask(`${path}/state`, { method: "PATCH", body: `{"state":${text.value}}` });
		known = text.value;
		await refresh();
		return "Saved.";
	}));
	return {
		card: card("State", "JSON. Saving replaces all of it", text, el("div", { class: "buttons" }, save, discard, said)),
		update(summary) {
			const hasState = summary.isStateEnabled === true;
			if (text.value === known) {
				known = pretty(summary.state);
				// Setting the value moves the caret.
				if (text.value !== known) text.value = known;
				text.rows = Math.min(Math.max(known.split("\n").length, 4), 18);
				discard.hidden = true;
			}
			text.hidden = save.hidden = !hasState;
			if (!hasState) said.textContent = summary.crash ? "Not known as long as it cannot be woken." : "This actor has no state.";
			else if (!hadState) said.textContent = "";
			hadState = hasState;
		},
	};
}
