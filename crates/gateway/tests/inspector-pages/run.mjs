// The inspector's pages in Chromium, against real nodes; and the linter and the type checker for their files.
//   node run.mjs [--slow] [WORD]       only cases with WORD in their names; --slow runs those of the soak in place of the others
// PROGRAM names the program (default: the debug build), CHROMIUM the browser (/usr/bin/chromium), PORT the first port (16560), PAGES the
// folder of the pages' files, and SHOTS a folder for screenshots. `overview.png` there is the picture of the README, docs/guide/inspector.png:
// make it on an idle machine, with --slow, an optimised program and LOAD_SECONDS=29.
// The last line is `N passed, N failed`; the exit status is 0 only without failures.
import { rmSync } from "node:fs";
import actors from "./cases/actors.mjs";
import code from "./cases/code.mjs";
import origins from "./cases/origins.mjs";
import failedWork from "./cases/failed.mjs";
import finding from "./cases/finding.mjs";
import overview, { slowOverview } from "./cases/overview.mjs";
import slow from "./cases/slow.mjs";
import tokens from "./cases/tokens.mjs";
import typescript from "./cases/typescript.mjs";
import views from "./cases/views.mjs";
import { launch } from "./lib/browser.mjs";
import { dir, guardedNode } from "./lib/nodes.mjs";
import { stopSharedRunner } from "./lib/runner.mjs";

const isSlow = process.argv[2] === "--slow";
const only = process.argv[isSlow ? 3 : 2] ?? "";
const cases = isSlow ? { ...finding, ...typescript, ...slow, ...slowOverview } : { ...code, ...actors, ...failedWork, ...tokens, ...origins, ...views, ...overview };
const stop = await guardedNode();
let passed = 0;
let failed = 0;
try {
	const browser = await launch();
	for (const [name, run] of Object.entries(cases).filter(([name]) => name.includes(only))) {
		const began = Date.now();
		try {
			await run(browser);
			passed++;
			console.log(`ok   ${name} (${Math.round((Date.now() - began) / 1000)} s)`);
		} catch (error) {
			failed++;
			// The totals of the gate repeat only the first line.
			console.log(`FAIL ${name}: ${`${error}`.replace(/\s+/g, " ").slice(0, 300)}\n  ${error?.stack ?? error}`);
			await Promise.all(browser.contexts().map((context) => context.close()));
		}
	}
	await browser.close();
} finally {
	await stopSharedRunner();
	await stop();
}
if (!failed) rmSync(dir, { recursive: true });
console.log(`${passed} passed, ${failed} failed`);
process.exit(failed ? 1 : 0);
