// The cases of the soak: they wait for a stuck turn or a restart, or need the program of `node/examples/troubled.rs`.
import assert from "node:assert/strict";
import { dirname, join } from "node:path";
import { open } from "../lib/browser.mjs";
import { call } from "../lib/load.mjs";
import { program, withCluster } from "../lib/nodes.mjs";
import { startRunner } from "../lib/runner.mjs";

const withParcels = (name, use) => withCluster(name, ["--nodes", "1"], use, join(dirname(program), "examples/troubled"));
const problemOf = (page, text) => page.part("Problems").getByRole("listitem").filter({ hasText: text });
const statusOf = (page, status) => page.part("Workflows").getByRole("definition").getByText(status, { exact: true }).waitFor();

export default {
	"a failed Rust run continues at its step": (browser) => withParcels("continued", async (at) => {
		assert.equal(await call(at, "parcel", "late", "start", [false]), 200);
		const [overview, page] = await Promise.all(["#/overview", "#/runs"].map((hash) => open(browser, hash, { token: "", at })));
		await problemOf(overview, "default: failed").getByRole("link", { name: "late" }).waitFor();
		await page.page.getByRole("button", { name: "Refresh" }).click();
		await page.row("deliver").getByRole("link", { name: "late" }).click();
		await page.part("Exceptions").getByText("the carrier is closed").first().waitFor();
		await page.isSound("rust-run");
		await page.confirm("Workflows", "Discard", "Accept that deliver has failed?");
		await page.part("Workflows").getByText("discarded after it had failed").first().waitFor();
		await page.confirm("Workflows", "Retry", "Continue deliver at ship? Finished steps do not run again.");
		await statusOf(page, "done");
		assert.deepEqual(JSON.parse(await page.part("State").getByLabel("State").inputValue()), { labels: 1 });
		await page.isSound("continued");
		await problemOf(overview, "late").first().waitFor({ state: "detached" });
		await Promise.all([page.close(), overview.close()]);
	}),

	"a parked run is a problem until it is discarded": (browser) => withParcels("parked", async (at) => {
		assert.equal(await call(at, "parcel", "lost", "start", [true]), 200);
		const page = await open(browser, "#/overview", { token: "", at });
		await problemOf(page, "default: parked").getByText("the address has no street").waitFor();
		await problemOf(page, "default: parked").getByRole("link", { name: "lost" }).click();
		await statusOf(page, "parked");
		await page.isSound("parked");
		await page.confirm("Workflows", "Discard", "End deliver without undoing its steps?");
		await statusOf(page, "failed");
		await page.page.getByRole("link", { name: "Overview" }).click();
		await problemOf(page, "default: discarded").getByText("Note").waitFor();
		await page.sees("Healthy");
		await page.close();
	}),

	"a stuck turn is a problem with a link to its actor": (browser) => withParcels("stuck", async (at) => {
		call(at, "parcel", "heavy", "hang").catch(() => {});
		const page = await open(browser, "#/overview", { token: "", at });
		await problemOf(page, "is stuck").getByRole("link", { name: "heavy" }).click();
		await page.part("Warnings").getByText("`hang`").first().waitFor();
		await page.isSound("stuck");
		await page.close();
	}),

	async "a failed run is still a problem after a restart, and its actor is destroyed without a runner"(browser) {
		await withCluster("restarted", ["--nodes", "1"], async (at) => {
			const stop = await startRunner(at, "default");
			try {
				assert.equal(await call(at, "order", "old", "reserved"), 200);
				const page = await open(browser, "#/overview", { token: "", at });
				await problemOf(page, "default: failed").waitFor();
				await page.close();
			} finally {
				await stop();
			}
		});
		await withCluster("restarted", ["--nodes", "1"], async (at) => {
			const page = await open(browser, "#/overview", { token: "", at });
			await problemOf(page, "default: failed").getByText("the card was declined").waitFor();
			await problemOf(page, "default: failed").getByRole("link", { name: "old" }).click();
			await page.part("Not running").waitFor();
			await page.isSound("no-runner");
			await page.confirm("Destroy", "Destroy", "Destroy order old?");
			await page.page.getByRole("dialog").filter({ hasText: "Destroy it without that hook?" }).getByRole("button", { name: "Destroy" }).click({ timeout: 90_000 });
			await page.sees("has been destroyed");
			await page.close();
		});
	},
};
