// What the pages do for a Rust actor, they do for a TypeScript actor.
import assert from "node:assert/strict";
import { open } from "../lib/browser.mjs";
import { ask } from "../lib/nodes.mjs";
import { NAMESPACE, hosted } from "../lib/runner.mjs";

const call = async (id, action, ...args) => (await ask("POST", `gateway/${id}/action/${action}`, { args })).body.output;
const statusOf = (page, status) => page.part("Workflows").getByRole("definition").getByText(status, { exact: true }).waitFor();

export default {
	async "a failed TypeScript run is listed from the store, and is no problem after its retry"(browser) {
		const id = await hosted("order", "declined");
		const overview = await open(browser, "#/overview");
		const problem = overview.part("Problems").getByRole("listitem").filter({ hasText: `namespace ${NAMESPACE}: failed` });
		await problem.getByText("the card was declined").waitFor();
		await problem.getByRole("link", { name: "declined" }).waitFor();
		await overview.isSound("failed-run-overview");

		const page = await open(browser, await problem.getByRole("link", { name: "List the runs" }).getAttribute("href"));
		await page.row("the card was declined").waitFor();
		await page.sees("Read at");
		await page.isSound("runs");
		await page.row("the card was declined").getByRole("link").click();
		await statusOf(page, "failed");
		await page.isSound("typescript-run");
		await call(id, "repair");
		await page.confirm("Workflows", "Retry", "Continue run at charge? Finished steps do not run again.");
		await statusOf(page, "done");
		assert.equal(await call(id, "reserved"), 1);
		await overview.part("Problems").getByText("declined").first().waitFor({ state: "detached" });
		await Promise.all([page.close(), overview.close()]);
	},

	async "a TypeScript run is cancelled and continued"(browser) {
		const page = await open(browser, `#/actor/${await hosted("order", "waiting")}`);
		await page.row("cool off").waitFor();
		await page.confirm("Workflows", "Cancel the run", "Its steps are not undone");
		await statusOf(page, "cancelled");
		await page.confirm("Workflows", "Retry", "Continue run where it has stopped?");
		await statusOf(page, "running");
		await page.close();
	},

	async "the page of a paused TypeScript actor names the commands that change it"(browser) {
		const id = await hosted("ledger", "paused");
		await call(id, "add", 1);
		assert.equal((await ask("POST", `actors/${id}/pause?namespace=${NAMESPACE}`)).status, 200);
		const page = await open(browser, `#/actor/${id}`);
		const [state, database] = [page.part("State"), page.part("Database")];
		await state.getByLabel("State").fill('{"total":2}');
		await state.getByRole("button", { name: "Save" }).click();
		await page.sees(`clinch actors state ${id} --replace FILE`);
		await database.getByLabel("Allow changes").check();
		await database.getByLabel("SQL").fill("DELETE FROM lines");
		await database.getByRole("button", { name: "Run" }).click();
		await page.sees(`clinch actors sql ${id} --write STATEMENT`);
		await page.close();
		assert.equal((await ask("POST", `actors/${id}/resume?namespace=${NAMESPACE}`)).status, 200);
	},

	async "SQL that may write has SQLite's messages, its changes, all columns and all digits"(browser) {
		const page = await open(browser, `#/actor/${await hosted("ledger", "sql")}`);
		const database = page.part("Database");
		await database.getByLabel("Allow changes").check();
		async function run(sql, outcome, cells = []) {
			await database.getByLabel("SQL").fill(sql);
			await database.getByRole("button", { name: "Run", disabled: false }).click();
			await database.getByRole("status").filter({ hasText: outcome }).waitFor();
			assert.deepEqual(await database.getByRole("cell").allTextContents(), cells, sql);
		}
		await run("SELEC 1", 'sql.failed: near "SELEC": syntax error');
		await run("INSERT INTO lines VALUES (1, 'a;b'), (2, 'c');", /^2 rows changed\.$/);
		await run("INSERT INTO lines VALUES (1, 'again')", "sql.constraint: UNIQUE constraint failed: lines.id");
		await run("SELECT 1 AS n, 2 AS n, 9007199254740993 AS large", /^1 row\.$/, ["1", "2", "9007199254740993"]);
		await run("DELETE FROM lines; INSERT INTO missing VALUES (1)", "no such table: missing");
		await run("CREATE TABLE more (a)", /^0 rows changed\.$/);
		await run("DELETE FROM lines WHERE id = 2; SELECT note FROM lines WHERE note = 'a;b'", "1 row. 1 row changed.", ["a;b"]);
		await run("INSERT INTO lines VALUES (9007199254740993, 'd') RETURNING id, note AS id, x'01ff'", "1 row. 1 row changed.", ["9007199254740993", "d", "x'01ff'"]);
		await page.isSound("typescript-sql");
		await page.close();
	},

	async "the page of a TypeScript actor follows its calls, asks before a loss, and sees its destruction"(browser) {
		const id = await hosted("ledger", "books");
		const [page, other] = await Promise.all([open(browser, `#/actor/${id}`), open(browser, `#/actor/${id}`)]);
		const [state, queues] = [page.part("State"), page.part("Queues")];
		await state.waitFor();
		await call(id, "add", 7);
		await page.page.waitForFunction(() => document.querySelector("textarea[aria-label=State]").value.includes("7"));

		await state.getByLabel("State").fill('{"total":1}');
		await state.getByRole("button", { name: "Save" }).click();
		const dialog = page.page.getByRole("dialog").filter({ hasText: "is a Map" });
		assert.doesNotMatch(await dialog.textContent(), /force/);
		await dialog.getByRole("button", { name: "Replace" }).click();
		await page.sees("Saved.");
		assert.equal(await call(id, "add", 1), 2);

		await queues.getByText("Add or remove messages").click();
		await queues.getByLabel("Queue", { exact: true }).fill("entries");
		await queues.getByRole("button", { name: "Add" }).click();
		await queues.getByRole("listitem").waitFor();
		await page.confirm("Queues", "Empty", "Remove all messages");
		await queues.getByText("Emptied.").waitFor();

		await page.confirm("Destroy", "Destroy", "Destroy ledger books?");
		for (const each of [page, other]) await each.sees("The actor ledger books has been destroyed.");
		await page.isSound("destroyed");
		await Promise.all([page.close(), other.close()]);
	},
};
