// The card "Failed work", with the schedules of a TypeScript actor.
import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import { fileURLToPath } from "node:url";
import { open } from "../lib/browser.mjs";
import { program, until, withCluster } from "../lib/nodes.mjs";

const MAILER = fileURLToPath(new URL("../lib/mailer.mjs", import.meta.url));
const MARKUP = "<img src=x onerror=window.broken=1>";

async function retriesAndDrops(browser, at) {
	const ask = async (method, path, body) => (await fetch(`${at}/${path}`, { method, body: body && JSON.stringify(body) })).json();
	await until("the runner does not connect", async () => (await ask("GET", "runners")).runners.some(({ durable }) => durable));
	const { actor_id: id } = (await ask("PUT", "actors?namespace=default", { name: "mailer", key: "news", runner_name_selector: "default" })).actor;
	const call = async (action, ...args) => (await ask("POST", `gateway/${id}/action/${action}`, { args })).output;
	const page = await open(browser, `#/actor/${id}`, { token: "", at });
	const failed = page.part("Failed work");
	const item = (text) => failed.getByRole("listitem").filter({ hasText: text });
	await page.part("Actions").waitFor();
	assert.equal(await failed.count(), 0, "the card is shown without failed work");

	await call("plan", "welcome", "the mail server has refused the address");
	await call("plan", "remind", MARKUP);
	await item("welcome").getByText("attempt 1 had changed something: Error: the mail server has refused the address").waitFor();
	await item("remind").getByText(MARKUP).waitFor();
	await page.isSound("failed-work");

	const press = async (action, label, question, outcome) => {
		await item(action).getByRole("button", { name: label }).click();
		await page.page.getByRole("dialog").filter({ hasText: question }).getByRole("button", { name: label }).click();
		await failed.getByText(outcome).waitFor();
		await item(action).waitFor({ state: "detached" });
	};
	await press("remind", "Drop", "Drop remind?", "Dropped.");
	await press("welcome", "Retry", "Run welcome again?", "It is tried again.");
	await until("the retry does not run", async () => (await call("attempts")).length > 2);
	assert.deepEqual(await call("attempts"), ["remind", "welcome", "welcome"]);
	await page.close();
}

export default {
	"failed work is listed, retried and dropped": (browser) => withCluster("failed", ["--nodes", "1"], async (at) => {
		const runner = spawn(program, ["runner", "--endpoint", at, "--", process.execPath, MAILER], { stdio: "ignore" });
		await retriesAndDrops(browser, at).finally(() => runner.kill("SIGKILL"));
	}),
};
