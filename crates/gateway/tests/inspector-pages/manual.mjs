// The built manual in Chromium, opened from its files as a user of the package does.
//   BOOK=target/book/html node manual.mjs
// CHROMIUM names the browser (/usr/bin/chromium). The last line is `N passed, N failed`; the exit status is 0 only without failures.
import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { pathToFileURL } from "node:url";
import { chromium } from "playwright-core";

assert.ok(process.env.BOOK, "set BOOK to the folder that `cargo xtask docs` has built");
const book = pathToFileURL(process.env.BOOK).href;
const browser = await chromium.launch({ executablePath: process.env.CHROMIUM || "/usr/bin/chromium", args: ["--disable-gpu"] });
const page = await browser.newPage();
page.setDefaultTimeout(120_000);
/** @type {string[]} */
const errors = [];
page.on("pageerror", (error) => errors.push(error.message));
let passed = 0;
let failed = 0;

/**
 * @param {string} name
 * @param {string} path The page to open first.
 * @param {() => Promise<void>} run
 */
async function check(name, path, run) {
	try {
		await page.goto(`${book}/${path}`);
		await run();
		assert.deepEqual(errors.splice(0), [], "errors of the page");
		passed++;
		console.log(`ok   ${name}`);
	} catch (error) {
		failed++;
		console.log(`FAIL ${name}\n  ${error}`);
	}
}

for (const [words, guide] of Object.entries({ "network partition": "regions", "certificate expiry": "access", idempotency: "idempotency" })) {
	await check(`search finds "${words}" among its first three results`, `index.html?search=${encodeURIComponent(words)}`, async () => {
		const results = page.locator("#mdbook-searchresults a");
		await results.first().waitFor();
		const first = await results.evaluateAll((links) => links.slice(0, 3).map((link) => link.getAttribute("href")));
		assert.ok(first.some((link) => link?.includes(`guide/${guide}.html`)), first.join(" "));
	});
}

for (const [path, count] of Object.entries({ "docs/ARCHITECTURE.html": 3, "docs/guide/setup.html": 1, "docs/guide/backups.html": 1, "docs/guide/regions.html": 1, "docs/guide/concepts.html": 2, "docs/guide/life.html": 1 })) {
	await check(`diagrams of ${path} are drawn`, path, async () => {
		await page.locator(".mermaid svg[aria-roledescription]").nth(count - 1).waitFor();
		assert.equal(await page.locator('.mermaid svg[aria-roledescription="error"]').count(), 0);
	});
}

await check("examples hide the lines that only their tests need", "docs/guide/actors.html", async () => {
	const example = page.locator("code.language-rust").first();
	assert.match((await example.textContent()) ?? "", /block_on/);
	assert.doesNotMatch(await example.innerText(), /block_on/);
});

await check("a merged page redirects, and keeps the anchor", "docs/guide/npm.html#platforms", async () => {
	await page.waitForURL(`${book}/docs/guide/developing.html#platforms`);
});

await check("llms.txt links to the Markdown of the pages", "llms.txt", async () => {
	const links = [...(await page.innerText("body")).matchAll(/\]\((.*)\)/g)].map((match) => match[1]);
	assert.ok(links.includes("docs/guide/actors.md"), links.join(" "));
	for (const link of links) assert.match(readFileSync(new URL(`${book}/${link}`), "utf8"), /^# /, link);
});

await browser.close();
console.log(`${passed} passed, ${failed} failed`);
process.exit(failed ? 1 : 0);
