// Assertions and waiting, shared with the conformance cases.
import { eventually, withTimeout } from "../../../../gateway/tests/conformance/lib/harness.mjs";

export { assert, sleep, unique } from "../../../../gateway/tests/conformance/lib/harness.mjs";

/** How long anything may take on a busy machine. No test passes by waiting this long. */
export const PATIENCE_MS = 90_000;

/** Waits until `condition` returns a true value, and returns that. */
export const until = (what, condition, every = 100) => eventually(condition, { within: PATIENCE_MS, every, what });

/** Waits for a promise, but not for ever. */
export const soon = (what, promise) => withTimeout(promise, PATIENCE_MS, what);

/** Counts results, and prints them as the conformance cases do. */
export class Score {
	passed = 0;
	failed = 0;

	/** Returns whether `body` has passed. */
	async run(name, body) {
		const began = Date.now();
		try {
			const note = await body();
			this.passed++;
			console.log(`  ok ${name} (${Date.now() - began} ms${note ? `; ${note}` : ""})`);
			return true;
		} catch (error) {
			this.failed++;
			console.log(`FAIL ${name} (${Date.now() - began} ms)\n     ${error?.message ?? error}`);
			return false;
		}
	}

	exit() {
		console.log(`${this.passed} passed, ${this.failed} failed`);
		process.exit(this.failed === 0 && this.passed > 0 ? 0 : 1);
	}
}

/** Calls `work` for each item, `jobs` at a time. Its second argument is the number of the job. */
export async function inParallel(items, jobs, work) {
	const waiting = [...items].reverse();
	const job = async (_, number) => {
		while (waiting.length > 0) await work(waiting.pop(), number);
	};
	await Promise.all(Array.from({ length: jobs }, job));
}
