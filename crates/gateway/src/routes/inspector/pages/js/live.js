// Repeats a request while its page is shown and its tab is visible.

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
