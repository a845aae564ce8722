// The queues of an actor: lists their messages, adds one, and empties them.

import { during, editor, form, outcome, sure } from "./controls.js";
import { card, code, el, empty, faint, patch } from "./dom.js";
import { ago, listed, plain, whole } from "./format.js";
import { ask } from "./gateway.js";
import { itemList } from "./holdings.js";

/**
 * @param {import("./types.js").Inspected} actor
 * @returns {import("./types.js").Part}
 */
export function queuesPart({ path, refresh }) {
	const [hint, place, said] = [el("span"), el("div"), outcome()];
	const [name, body, add] = [el("input", { name: "queue", required: true, autocapitalize: "off" }), editor("Message", 2, "null"), el("button", {}, "Add")];
	const clear = el("button", { type: "button", class: "danger" }, "Empty the queues");
	async function push() {
		JSON.parse(body.value);
		const { id } = await ask(`${path}/queue`, { method: "POST", body: `{"name":${JSON.stringify(name.value)},"body":${body.value}}` });
		await refresh();
		return `Message ${id} added.`;
	}
	clear.addEventListener("click", () => during(clear, said, async () => {
		if (!(await sure("Remove all messages from the queues of this actor, except those that are being processed?", "Empty"))) return "";
		const { removed } = await ask(`${path}/queue`, { method: "DELETE" });
		await refresh();
		// A runner does not count them.
		return removed === undefined ? "Emptied." : `${removed} removed.`;
	}));
	const fields = form(add, said, push, el("label", {}, "Queue", name), el("label", {}, "Message, JSON", body), el("div", { class: "buttons" }, add, clear, said));
	return {
		card: card("Queues", hint, place, el("details", {}, el("summary", {}, "Add or remove messages"), fields)),
		update({ queue, queueSize }) {
			const { size = queueSize ?? 0, maxSize, truncated, messages } = queue ?? {};
			const items = listed(messages).map((message) => el("div", {}, el("span", {}, code(plain(message.name)), " ", faint(`message ${plain(message.id)}`)), faint(ago(Date.now() - message.createdAtMs))));
			patch(hint, `${whole(size)}${maxSize ? ` of at most ${whole(maxSize)}` : ""} messages${truncated ? `, the first ${items.length} are shown` : ""}`);
			patch(place, items.length ? itemList("Waiting", items) : !size && empty("No queued messages"));
		},
	};
}
