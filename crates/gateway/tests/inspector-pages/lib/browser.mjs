// The browser, and a page of the inspector in it.
import assert from "node:assert/strict";
import { join } from "node:path";
import axe from "axe-core";
import { chromium } from "playwright-core";
import { ADMIN, PATIENCE_MS, dir, gateway } from "./nodes.mjs";

/** A name of this machine that the browser takes for another machine, as it does the names below it. */
export const REMOTE = "gateway.test";
export const shots = process.env.SHOTS ?? dir;
const [WIDE, PHONE] = [1280, 390];

export const launch = () =>
	chromium.launch({
		executablePath: process.env.CHROMIUM || "/usr/bin/chromium",
		args: ["--disable-gpu", "--no-first-run", "--disable-background-networking", "--no-proxy-server", `--host-resolver-rules=MAP ${REMOTE} 127.0.0.1, MAP *.${REMOTE} 127.0.0.1`],
	});

export async function signIn(page, token) {
	await page.getByLabel("Token").fill(token);
	await page.getByRole("button", { name: "Use" }).click();
}

/**
 * Checks a page in the dark theme at the width of a phone, and in the light theme at that of a desktop: axe-core finds nothing serious,
 * and the page does not scroll sideways. Leaves a screenshot of each.
 */
async function isSound(page, name) {
	await page.evaluate(axe.source);
	for (const [colorScheme, width] of [["dark", PHONE], ["light", WIDE]]) {
		await page.emulateMedia({ colorScheme });
		await page.setViewportSize({ width, height: 900 });
		const { violations } = await page.evaluate(() => window.axe.run({ preload: false, resultTypes: ["violations"] }));
		const serious = violations.filter(({ impact }) => ["serious", "critical"].includes(impact));
		assert.deepEqual(serious.flatMap(({ id, nodes }) => nodes.map((node) => `${id}: ${node.html} ${node.failureSummary}`)), [], `${name}, ${colorScheme}`);
		const needed = await page.evaluate(() => document.scrollingElement.scrollWidth);
		assert.ok(needed <= width, `${name} is ${needed} wide in a window of ${width}`);
		await page.screenshot({ path: join(shots, `${name}-${colorScheme}.png`), fullPage: true, caret: "initial" });
	}
}

/** A page of a person who has entered this token. */
export async function open(browser, hash, { token = ADMIN, at = gateway } = {}) {
	const context = await browser.newContext({ viewport: { width: WIDE, height: 900 }, reducedMotion: "reduce" });
	context.setDefaultTimeout(PATIENCE_MS);
	const page = await context.newPage();
	const problems = [];
	page.on("pageerror", (error) => problems.push(error.message));
	await page.addInitScript(() => {
		window.violations = [];
		document.addEventListener("securitypolicyviolation", (event) => window.violations.push(event.violatedDirective));
	});
	await page.goto(`${at}/inspector/ui/${hash}`);
	if (token) await signIn(page, token);
	const part = (name) => page.getByRole("region", { name, exact: true });
	return {
		page,
		part,
		row: (text) => page.getByRole("row").filter({ hasText: text }),
		sees: (text) => page.getByText(text).first().waitFor(),
		answered: (text) => part("Actions").getByLabel("Answer").filter({ hasText: text }).waitFor(),
		/** Presses a button of a card, and confirms the question. */
		async confirm(card, label, question) {
			await part(card).getByRole("button", { name: label }).click();
			await page.getByRole("dialog").filter({ hasText: question }).getByRole("button", { name: label }).click();
		},
		isSound: (name) => isSound(page, name),
		async close() {
			assert.deepEqual(problems, [], "errors of the page");
			assert.deepEqual(await page.evaluate(() => window.violations), [], "what the policy had to stop");
			assert.equal(await page.evaluate(() => window.broken), undefined, "a text was run");
			await context.close();
		},
	};
}
