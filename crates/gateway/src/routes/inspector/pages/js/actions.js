// Calls an action of an actor.

import { editor, form, outcome } from "./controls.js";
import { card, el, empty } from "./dom.js";
import { listed, pretty } from "./format.js";
import { ask } from "./gateway.js";

/**
 * @param {import("./types.js").Inspected} actor
 * @returns {import("./types.js").Part}
 */
export function actionsPart({ path, refresh }) {
	const [name, args] = [el("select", { name: "action", "aria-label": "Action" }), editor("Arguments", 2, "[]")];
	const [button, said] = [el("button", { class: "primary" }, "Call"), outcome()];
	const answer = el("pre", { role: "log", "aria-label": "Answer", tabindex: 0 });
	async function call() {
		answer.textContent = "";
		if (!Array.isArray(JSON.parse(args.value))) throw new Error("Arguments are a JSON array.");
		try {
			answer.textContent = pretty((await ask(`${path}/action/${encodeURIComponent(name.value)}`, { method: "POST", body: `{"args":${args.value}}` })).output);
		} finally {
			await refresh();
		}
	}
	const fields = form(button, said, call, el("label", {}, "Action", name), el("label", {}, "Arguments, a JSON array", args), el("div", { class: "buttons" }, button, said));
	const none = empty("No actions");
	return {
		card: card("Actions", "Without the permission hooks", none, fields, answer),
		update({ rpcs }) {
			if (!name.options.length) name.append(...listed(rpcs).map((each) => el("option", { value: each }, each)));
			none.hidden = !(fields.hidden = !name.options.length);
		},
	};
}
