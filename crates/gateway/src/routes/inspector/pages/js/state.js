// The state of an actor: shows it, and replaces it as a whole. A refresh does not overwrite what the user has edited.

import { during, editor, forget, orForced, outcome, sure } from "./controls.js";
import { card, el } from "./dom.js";
import { pretty } from "./format.js";
import { ask, namingIfPaused } from "./gateway.js";

/** For the state of a TypeScript actor with values that JSON cannot carry. */
const FORCE = { advice: / Change it in an action, or accept the loss with --force .*$/, question: "An action can change it without a loss. Replace it anyway?", label: "Replace" };

/**
 * @param {import("./types.js").Inspected} actor
 * @returns {import("./types.js").Part}
 */
export function statePart({ path, command, refresh }) {
	const [text, said] = [editor("State", 4), outcome()];
	const [save, discard] = [el("button", { type: "button" }, "Save"), el("button", { type: "button", class: "quiet", hidden: true }, "Discard the edit")];
	/** The text that was last read from the actor. */
	let known = "";
	let hadState = true;
	text.addEventListener("input", () => {
		discard.hidden = text.value === known;
		forget(said);
	});
	discard.addEventListener("click", () => during(discard, said, async () => {
		text.value = known;
		text.focus();
		await refresh();
	}));
	save.addEventListener("click", () => during(save, said, async () => {
		const edited = text.value;
		JSON.parse(edited);
		const now = pretty((await ask(`${path}/state`)).state);
		if (now !== known && !(await sure(`The state has changed since it was shown here. It is now\n${now}\nReplace it anyway?`, "Replace"))) return "Not saved.";
		const saved = orForced((isForced) => ask(`${path}/state${isForced ? "?force=true" : ""}`, { method: "PATCH", body: `{"state":${edited}}` }), FORCE);
		if (!(await saved.catch(namingIfPaused(command("state", "--replace FILE"))))) return "Not saved.";
		known = edited;
		await refresh();
		return text.value === known ? "Saved." : "";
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
