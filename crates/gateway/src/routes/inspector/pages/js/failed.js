// The failed sends, schedules and messages of an actor: lists them, and retries or drops one.

import { during, outcome, sure } from "./controls.js";
import { card, code, el, faint, patch } from "./dom.js";
import { listed, plain, time, whole } from "./format.js";
import { ask } from "./gateway.js";
import { itemList } from "./holdings.js";

/**
 * The routes need the admin token. With another one, the card stays hidden.
 * @param {string} id That of the actor.
 * @returns {import("./types.js").Part}
 */
export function failedPart(id) {
	const [hint, place, said] = [el("span"), el("div"), outcome()];
	const shown = card("Failed work", hint, place, said);
	shown.hidden = true;
	let [ids, isRefused] = ["", false];

	/**
	 * @param {any} send
	 * @param {"retry" | "drop"} change
	 * @param {string} label
	 * @param {string} question
	 */
	function button(send, change, label, question) {
		const it = el("button", { type: "button", class: change === "drop" && "danger" }, label);
		it.addEventListener("click", () => during(it, said, async () => {
			if (!(await sure(question, label))) return "";
			const { sends } = await ask(`cluster/sends/${change}?${new URLSearchParams({ id: send.id })}`, { method: "POST" });
			await update();
			if (listed(sends).length === 0) return "Nothing has changed: it is gone, or cannot be changed yet.";
			return change === "drop" ? "Dropped." : "It is tried again.";
		}));
		return it;
	}

	/** @param {any} send */
	const itemOf = (send) => [
		el("div", {}, code(plain(send.action)), faint(time(send.since))),
		el("p", {}, `${plain(send.cause)}: ${plain(send.message)}`),
		el("p", { class: "buttons" },
			button(send, "retry", "Retry", `Run ${plain(send.action)} again? What its last attempt has changed may happen twice.`),
			button(send, "drop", "Drop", `Drop ${plain(send.action)}? It is gone for ever.`)),
	];

	async function update() {
		if (isRefused) return;
		const page = await ask(`cluster/sends?${new URLSearchParams({ from: id, status: "failed" })}`).catch((error) => void (isRefused = error.status < 500));
		const sends = listed(page?.sends);
		const now = sends.map((send) => `${send.id} ${send.since}`).join();
		// New buttons would take the focus from the old ones.
		if (!page || now === ids) return;
		ids = now;
		shown.hidden = false;
		patch(hint, whole(sends.length));
		place.replaceChildren(...(sends.length ? [itemList("Failed", sends.map(itemOf))] : []));
	}
	return { card: shown, update };
}
