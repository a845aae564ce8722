// The overview, on clusters of several nodes.
import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { join } from "node:path";
import { open, shots } from "../lib/browser.mjs";
import { call, load, populate } from "../lib/load.mjs";
import { dir, program, withCluster } from "../lib/nodes.mjs";

/** The seconds of load that the screenshot shows. With 29, they fill its charts. */
const SHOWN = Number(process.env.LOAD_SECONDS ?? 5);

const total = (page, name) => page.part("Totals").locator("div").filter({ hasText: name }).first();

export default {
	async "the overview of an empty cluster names its types"(browser) {
		await withCluster("empty", [], async (at) => {
			const page = await open(browser, "", { token: "", at });
			await page.part("Actors by type").getByText("No actors yet").waitFor();
			await page.part("Actors by type").getByText(/The types are .*chatRoom/).waitFor();
			await page.isSound("empty-overview");
			await page.close();
		});
	},

	async "moves, a split and the last backup are shown"(browser) {
		const page = await open(browser, "#/cluster");
		await page.sees("Cluster pages");
		// A real move or split of so few actors ends between two updates. So the response is changed on its way.
		await page.page.route("**/cluster/overview", async (route) => {
			const overview = await (await route.fetch()).json();
			const { cluster } = overview;
			cluster.nodes.push({ ...cluster.nodes[0], id: 2 });
			cluster.regions[0].nodes.push(2);
			overview.nodes.push({ ...overview.nodes[0], id: 2 });
			Object.assign(cluster.shards[0], { voters: [1], replicas: [2] });
			await route.fulfill({ json: { ...overview, cluster: { ...cluster, split: { from: 1, to: 2 }, backup: { at: overview.at - 3 * 3_600_000 } } } });
		});
		await page.page.getByRole("link", { name: "Overview" }).click();
		await page.sees("Shard 0 moves: node 1 → 2");
		await page.sees("Shard 1 splits: half → shard 2");
		await page.page.getByRole("img", { name: "Shard 0: being copied to this node" }).waitFor();
		await total(page, "Last backup").getByText("3 h ago").waitFor();
		await page.page.getByRole("button", { name: "Pause" }).click();
		await page.isSound("moves");
		await page.page.unrouteAll({ behavior: "ignoreErrors" });
		await page.close();
	},
};

export const slowOverview = {
	async "the overview shows a cluster under load, and a killed node as missing"(browser) {
		await withCluster("three", ["--shards", "9"], async (at, pids) => {
			await populate(at);
			execFileSync(program, ["backup", "--to", join(dir, "backup"), "--gateway", at], { stdio: "ignore" });
			const stop = load(at);
			try {
				const page = await open(browser, "", { token: "", at });
				await total(page, "Actors").getByText("373", { exact: true }).waitFor();
				await page.part("Actors by type").getByRole("row").filter({ hasText: "counter" }).getByRole("cell", { name: "250", exact: true }).first().waitFor();
				await page.part("Calls").getByText(/^[1-9][\d,.]* a second$/).waitFor();
				await page.part("Latency").getByText(/^[\d.]+ .?s p99$/).waitFor();
				await page.part("Recent failures").getByText("Username is too short").waitFor();
				const hottest = page.part("Hottest actors").getByRole("link", { name: "page-views" });
				await hottest.waitFor();
				await total(page, "Last backup").getByText(/ ago$/).waitFor();
				await page.sees("Healthy");
				await total(page, "Nodes").getByText("all reachable").waitFor();
				await page.page.waitForFunction((ms) => performance.now() > ms, SHOWN * 1000, { polling: 200, timeout: 0 });
				// On a busy machine, a shard may be late for a report.
				await total(page, "Actors").getByText("373", { exact: true }).waitFor();
				await page.page.screenshot({ path: join(shots, "overview.png"), fullPage: true, clip: { x: 0, y: 0, width: 1280, height: 934 } });

				// The keyboard's place survives the updates.
				const type = page.part("Actors by type").getByRole("link", { name: "kvStore" });
				await type.focus();
				await page.isSound("overview");
				assert.equal(await page.page.evaluate(() => document.activeElement.textContent), "kvStore");

				const tables = await open(browser, "#/cluster", { token: "", at });
				const stateOfThird = tables.part("Nodes").getByRole("row").nth(3).locator(".pill");
				await stateOfThird.getByText("up", { exact: true }).waitFor();

				process.kill(pids[2], "SIGKILL");
				const third = page.part("Nodes and shards").getByRole("listitem").filter({ hasText: "Node 3" });
				await third.getByText("Its numbers are missing").waitFor();
				await page.part("Calls").getByText("without node 3").waitFor();
				await page.part("Problems").getByRole("listitem").filter({ hasText: "Node 3" }).locator("code").first().waitFor();
				await total(page, "Nodes").getByText("2 of 3").waitFor();
				await page.part("Nodes and shards").getByText(/owns [4-9] shards/).first().waitFor();
				await total(page, "Actors").getByText("373", { exact: true }).waitFor();
				await page.sees(/Shard \d has a new owner: node 3 → [12]/);
				await page.isSound("missing-node");
				await stateOfThird.getByText(/unreachable|down/).waitFor();
				await tables.page.context().setOffline(true);
				await tables.page.getByRole("alert").filter({ hasText: "This page is from" }).waitFor();
				await tables.isSound("cluster-with-dead-node");
				await tables.close();

				await page.page.context().setOffline(true);
				await page.page.getByRole("alert").filter({ hasText: "These numbers are from" }).waitFor();
				await page.page.context().setOffline(false);
				await page.page.getByRole("alert").waitFor({ state: "detached" });
				await type.press("Enter");
				await page.part("Actors kvStore").waitFor();
				await page.close();
			} finally {
				await stop();
			}
		});
	},

	async "regions are shown for nodes, shards and actors, and so is a split"(browser) {
		await withCluster("regions", ["--regions", "eu:1,us:1"], async (first) => {
			const at = first.replace(/\d+$/, (port) => Number(port) + 1);
			assert.equal(await call(at, "counter", "lobby", "increment", [1]), 200);
			const page = await open(browser, "", { token: "", at });
			await page.part("Nodes and shards").getByRole("heading", { name: "us 1 node" }).waitFor();
			await total(page, "Actors").getByText("1", { exact: true }).waitFor();
			const tables = await open(browser, "#/cluster", { token: "", at });
			const shards = Number.parseInt(await tables.part("Shards").getByText(/^\d+ shards$/).textContent());
			const split = await fetch(`${first}/cluster/shards/0/split`, { method: "POST" });
			assert.ok(split.ok, await split.text());
			await page.sees(/Shard \d+ is new/);
			await tables.part("Shards").getByText(`${shards + 1} shards`).waitFor();
			await tables.isSound("regions-after-split");
			await tables.close();
			await page.page.getByRole("link", { name: "Cluster" }).click();
			const us = (part) => page.part(part).getByText("us", { exact: true }).first().waitFor();
			await Promise.all(["Regions", "Nodes", "Shards"].map(us));
			await page.page.getByRole("link", { name: "Actors" }).click();
			await us("All actors");
			await page.page.getByRole("link", { name: "lobby" }).click();
			await us("Facts");
			await page.close();
		});
	},
};
