// An operator finds an actor, by what was typed or from a problem, and stays in the namespace.
import { open, signIn } from "../lib/browser.mjs";
import { ADMIN, ask, made } from "../lib/nodes.mjs";

async function find(page, fields) {
	for (const [label, text] of Object.entries(fields)) await page.part("Find").getByLabel(label).fill(text);
	await page.part("Find").getByRole("button", { name: "Find" }).click();
}

const link = (page, name) => page.page.getByRole("link", { name, exact: true });

export default {
	async "keys with slashes, keys that look like ids, ids and new actors are found"(browser) {
		const HEX = "0123456789abcdef".repeat(2);
		const [id] = await Promise.all([made("counter", "acme\\/eu\\/42"), made("counter", "acme/eu/43"), made("counter", HEX)]);
		const page = await open(browser, "#/actors");
		await find(page, { "Key or id": "acme/eu/42" });
		await page.sees("1 actor on this page");
		await link(page, "acme\\/eu\\/42").waitFor();
		await find(page, { "Key or id": "", "Key prefix": "acme/eu" });
		await page.sees("2 actors on this page");
		await page.page.getByRole("button", { name: "Count all" }).click();
		await page.sees("Matches: 2 of");
		await find(page, { "Key or id": HEX });
		await link(page, HEX).waitFor();
		await page.part("Find").getByLabel("Type").selectOption("counter");
		await find(page, { "Key or id": id });
		await link(page, "acme\\/eu\\/42").waitFor();
		await find(page, { "Key or id": "late" });
		await page.sees("No actor has this key");
		await made("counter", "late");
		await find(page, {});
		await link(page, "late").waitFor();
		await page.sees("Read at");
		await page.close();
	},

	async "the typed namespace counts, and outlasts a reload"(browser) {
		await ask("POST", "namespaces", { name: "shop", display_name: "shop" });
		await ask("PUT", "actors?namespace=shop", { name: "counter", key: "of the shop" });
		const { token } = (await ask("POST", "cluster/tokens", { kind: "secret", namespace: "shop" })).body;
		for (const hash of ["#/overview", "#/actors?namespace=default&name=counter"]) {
			const page = await open(browser, hash, { token: "" });
			await page.page.getByLabel("Namespace").fill("shop");
			await signIn(page.page, token);
			await link(page, "of the shop").waitFor();
			await page.close();
		}
		const page = await open(browser, "#/actors");
		await find(page, { Namespace: "shop" });
		await link(page, "of the shop").click();
		await page.part("State").waitFor();
		await link(page, "Actors").click();
		await link(page, "of the shop").waitFor();
		await page.page.reload();
		await signIn(page.page, ADMIN);
		await link(page, "of the shop").waitFor();
		await page.close();
	},

	async "an internal error is a problem with a link and its cause, and backticks in a key stay text"(browser) {
		const key = "a`b`c";
		await ask("POST", `gateway/${await made("errors", key)}/action/internal`, { args: [] });
		const page = await open(browser, "#/overview");
		const problem = page.part("Problems").getByRole("listitem").filter({ hasText: `default/errors/${key}: ` });
		await problem.getByText("the database's password").waitFor();
		await page.isSound("problem");
		await problem.getByRole("link", { name: key }).click();
		await page.part("Exceptions").getByText("the database's password").waitFor();
		await page.isSound("exception");
		await page.close();
	},
};
