// The page of the views.
import assert from "node:assert/strict";
import { open } from "../lib/browser.mjs";
import { ask, made } from "../lib/nodes.mjs";

export default {
	async "the page of the views lists them, runs SQL, and shows keys as text"(browser) {
		const key = "viewed<img src=x onerror=window.broken=1>";
		await made("counter", key);
		const { page, part, row, sees, isSound, close } = await open(browser, "#/views");
		await sees("No views");
		assert.equal((await ask("PUT", "views/counts", { name: "counter", key_prefix: "viewed", fields: ["count"] })).status, 200);
		await row("counts").waitFor();
		const run = () => part("Query").getByRole("button", { name: "Run" }).click();
		await run();
		await row(key).waitFor();
		await sees("1 row.");
		await isSound("views");
		await page.getByLabel("SQL").fill("SELECT cuont FROM counts");
		await run();
		await sees("no such column: cuont");
		assert.equal((await ask("DELETE", "views/counts")).status, 200);
		await close();
	},
};
