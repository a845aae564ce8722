// Keeps a page current while it is shown and its tab is visible, and says how current it is.

import { el, faint, patch } from "./dom.js";
import { time } from "./format.js";
import { isAboutToken, messageOf } from "./gateway.js";

/** How long a page waits for an answer before it says that it is not live. */
const LATE_MS = 5000;

/** @param {number} ms */
export const readAt = (ms) => faint(`Read at ${time(ms).slice("2000-01-01 ".length)}`);

/**
 * The end of the heading of a page that is read once.
 * @param {() => unknown} reload
 */
export const readOnce = (reload) => el("span", { class: "end" }, readAt(Date.now()), el("button", { type: "button", click: reload }, "Refresh"));

/**
 * Runs `step` again and again, never twice at the same time.
 * @param {number} everyMs From the beginning of one step to that of the next.
 * @param {AbortSignal} signal Ends it.
 * @param {() => Promise<void>} step Must not throw.
 */
export async function repeat(everyMs, signal, step) {
	let took = 0;
	for (;;) {
		await new Promise((resolve) => setTimeout(resolve, Math.max(everyMs - took, everyMs / 10)));
		if (signal.aborted) return;
		const began = performance.now();
		if (!document.hidden) await step();
		took = performance.now() - began;
	}
}

/**
 * Keeps a page live. While `step` fails or is late, `trouble` says so and `mark` is hidden. A token that is refused ends the page.
 * @param {number} everyMs
 * @param {import("./types.js").Route} route
 * @param {() => Promise<unknown>} step Reads the data, and shows them.
 */
export function live(everyMs, { signal, reload }, step) {
	const [mark, trouble] = [el("span", { class: "live" }, "Live"), el("div")];
	let answered = Date.now();
	/** @param {string} [why] */
	function say(why) {
		mark.hidden = Boolean(why);
		patch(trouble, why && el("p", { role: "alert", class: "refusal" }, `This page is from ${time(answered)}. It keeps asking. ${why}`));
	}
	repeat(everyMs, signal, async () => {
		const late = setTimeout(say, LATE_MS, "The answer is late.");
		try {
			await step();
			answered = Date.now();
			say();
		} catch (error) {
			if (isAboutToken(error) && !signal.aborted) await reload();
			else say(messageOf(error));
		}
		clearTimeout(late);
	});
	return { mark, trouble };
}
