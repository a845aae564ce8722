// The list of actors, the page of an actor, and that of the cluster: what a user sees and does there is compared with the routes.
import assert from "node:assert/strict";
import { open, signIn } from "../lib/browser.mjs";
import { ADMIN, PATIENCE_MS, PUBLISHABLE, ask, gateway, made, port } from "../lib/nodes.mjs";

/** What must never become markup. Runs if it does. */
const HOSTILE = "<img src=x onerror=window.broken=1><script>window.broken=1</script>";

const state = async (id) => (await ask("GET", `gateway/${id}/inspector/state`)).body.state;

/** Waits until a field shows another text. The page reads the state again after the answer of an action. */
async function changed(field, before) {
	const until = Date.now() + PATIENCE_MS;
	while ((await field.inputValue()) === before) {
		assert.ok(Date.now() < until, "the field stays as it is");
		await new Promise((resolve) => setTimeout(resolve, 20));
	}
}

async function call(page, action, args) {
	await page.part("Actions").getByLabel("Action", { exact: true }).selectOption(action);
	await page.part("Actions").getByLabel("Arguments").fill(args);
	await page.part("Actions").getByRole("button", { name: "Call" }).click();
}

export default {
	async "the timeline of a workflow that waits without end is shown, and its run is cancelled and retried"(browser) {
		const id = await made("purchase", "lamp");
		await ask("POST", `gateway/${id}/action/start`, { args: [Number.MAX_SAFE_INTEGER] });
		const reaches = async (state, last) => {
			const until = Date.now() + PATIENCE_MS;
			for (;;) {
				const { workflowState, history } = (await ask("GET", `gateway/${id}/inspector/workflow-history`)).body;
				if (workflowState === state && history[0].entries.at(-1)?.name === last) return;
				assert.ok(Date.now() < until, JSON.stringify(history));
				await new Promise((resolve) => setTimeout(resolve, 20));
			}
		};
		await reaches("running", "approval");
		const page = await open(browser, `#/actor/${id}`);
		const press = (label, question) => page.confirm("Workflows", label, question);
		await page.row("approval").filter({ hasText: "waiting" }).filter({ hasText: "until after the year 275000" }).waitFor();
		await page.part("Schedules").getByText("Continue workflow fulfil").waitFor();
		await page.page.getByText("No queued messages").waitFor();
		await press("Cancel the run", "undo its steps?");
		await reaches("cancelled", "release");
		await page.page.getByRole("button", { name: "Refresh" }).click();
		await page.row("release").filter({ hasText: "done" }).waitFor();
		await page.isSound("workflow");
		await press("Retry", "These steps run again: reserve, charge.");
		await reaches("running", "approval");
		await ask("POST", `gateway/${id}/inspector/workflow/discard`, { name: "fulfil" });
		await press("Retry", "Continue fulfil where it has stopped?");
		await reaches("running", "approval");

		// Another operator retries while the question is open.
		await page.sees("Accepted.");
		await ask("POST", `gateway/${id}/inspector/workflow/discard`, { name: "fulfil" });
		await page.part("Workflows").getByRole("button", { name: "Retry" }).click();
		await page.page.getByRole("dialog").waitFor();
		for (const command of ["restart", "discard"]) await ask("POST", `gateway/${id}/inspector/workflow/${command}`, { name: "fulfil" });
		await page.page.getByRole("dialog").getByRole("button", { name: "Retry" }).click();
		await page.sees("the run has changed meanwhile");
		await page.close();
	},

	async "the list is searched by state and key prefix, and a wrong condition can be corrected"(browser) {
		const ids = [];
		for (const count of [5, 150, 250, 900]) {
			ids.push(await made("counter", `sum-${count}`));
			await ask("POST", `gateway/${ids.at(-1)}/action/increment`, { args: [count] });
		}
		const page = await open(browser, "#/actors?name=counter&prefix=sum-&where=count");
		await page.page.getByText("needs one of the operators").waitFor();
		await page.part("Find").getByLabel("Where").fill("count>100 and count<900");
		await page.part("Find").getByRole("button", { name: "Find" }).click();
		await page.page.getByRole("button", { name: "Count all" }).click();
		await page.page.getByText("Matches: 2 of").waitFor();
		assert.deepEqual(await page.page.locator("tbody td:nth-child(3)").allTextContents(), ["150", "250"]);
		await page.isSound("search");
		await page.close();
		for (const id of ids) await ask("DELETE", `actors/${id}`);
	},

	async "an actor is found in the list, called, changed and destroyed"(browser) {
		const id = await made("counter", "first");
		await ask("POST", `gateway/${id}/action/increment`, { args: [3] });
		const page = await open(browser, "#/actors");
		await page.page.getByRole("link", { name: "first", exact: true }).click();
		const text = page.part("State").getByLabel("State");
		await page.sees("counter first");
		assert.deepEqual(JSON.parse(await text.inputValue()), await state(id));
		const before = await text.inputValue();

		await call(page, "increment", "[4]");
		await page.answered("7");
		await changed(text, before);
		assert.deepEqual(JSON.parse(await text.inputValue()), await state(id));
		await call(page, "increment", '{"by":1}');
		await page.sees("Arguments are a JSON array.");
		await call(page, "setCount", '["many"]');
		await page.part("Actions").getByText("actor.invalid_request").waitFor();
		assert.equal((await ask("POST", `gateway/${id}/action/getCount`, { args: [] })).body.output, 7);

		await text.fill((await text.inputValue()).replace("7", "40"));
		await page.part("State").getByRole("button", { name: "Save" }).click();
		await page.sees("Saved.");
		assert.equal((await ask("POST", `gateway/${id}/action/increment`, { args: [2] })).body.output, 42);
		await text.fill('{"count":');
		assert.equal(await page.page.getByText("Saved.").count(), 0);
		await page.part("State").getByRole("button", { name: "Save" }).click();
		await page.part("State").locator("output.bad").waitFor();

		const destroy = page.part("Destroy").getByRole("button", { name: "Destroy this actor" });
		await destroy.click();
		await page.sees("Destroy counter first?");
		await page.page.getByRole("button", { name: "Cancel" }).click();
		assert.equal((await ask("GET", `gateway/${id}/metadata`)).status, 200);
		await destroy.click();
		await page.page.goBack();
		await page.page.getByRole("dialog").waitFor({ state: "hidden" });
		await page.page.getByRole("link", { name: "first", exact: true }).click();
		await page.confirm("Destroy", "Destroy", "Destroy counter first?");
		await page.sees("The actor counter first has been destroyed.");
		assert.equal((await ask("GET", `gateway/${id}/metadata`)).status, 404);
		await page.page.goto(`${gateway}/inspector/ui/#/actors?name=counter&key=first`);
		await page.sees("No actor has this key");
		await page.close();
	},

	async "a state with a field that the code does not know is refused"(browser) {
		const id = await made("counter", "mistyped");
		const page = await open(browser, `#/actor/${id}`);
		const before = await state(id);
		await page.part("State").getByLabel("State").fill(JSON.stringify({ ...before, count: 5, cuont: 1 }));
		await page.part("State").getByRole("button", { name: "Save" }).click();
		await page.part("State").getByRole("status").getByText("has the field `cuont`").waitFor();
		assert.deepEqual(await state(id), before);
		await page.close();
	},

	async "a state that has changed meanwhile is replaced only by who insists"(browser) {
		const id = await made("counter", "meanwhile");
		const page = await open(browser, `#/actor/${id}`);
		const text = page.part("State").getByLabel("State");
		await text.fill((await text.inputValue()).replace("0", "10"));
		await ask("POST", `gateway/${id}/action/increment`, { args: [5] });
		const save = page.part("State").getByRole("button", { name: "Save" });
		await save.click();
		await page.sees("The state has changed since it was shown here.");
		await page.page.getByRole("button", { name: "Cancel" }).click();
		await page.sees("Not saved.");
		const count = async () => (await ask("POST", `gateway/${id}/action/getCount`, { args: [] })).body.output;
		assert.equal(await count(), 5);
		await save.click();
		await page.page.getByRole("button", { name: "Replace" }).click();
		await page.sees("Saved.");
		assert.equal(await count(), 10);
		await page.close();
	},

	async "what actors hold is shown and never becomes markup"(browser) {
		const id = await made("chatRoom", HOSTILE.replaceAll("/", "\\/"));
		const page = await open(browser, "#/actors?name=chatRoom");
		const said = await ask("POST", `gateway/${id}/action/sendMessage`, { args: [HOSTILE] });
		assert.equal(said.status, 200, JSON.stringify(said.body));
		await page.page.getByRole("link", { name: HOSTILE.replaceAll("/", "\\/") }).click();
		const text = page.part("State").getByLabel("State");
		assert.ok((await text.inputValue()).includes(HOSTILE), await text.inputValue());
		await page.part("Queues").getByText("Add or remove messages").click();
		await page.part("Queues").getByLabel("Queue", { exact: true }).fill(HOSTILE);
		await page.part("Queues").getByRole("button", { name: "Add" }).click();
		await page.part("Queues").getByRole("listitem").filter({ hasText: HOSTILE }).waitFor();
		const echo = await made("echo", "hostile");
		await page.page.evaluate((path) => (location.hash = path), `#/actor/${echo}`);
		await page.sees("echo hostile");
		await call(page, "echo", JSON.stringify([HOSTILE]));
		await page.answered(HOSTILE);
		await page.page.evaluate((path) => (location.hash = path), `#/actor/${await made("echo", "a\u202eb")}`);
		await page.sees("echo a\\u202eb");
		await call(page, "echo", JSON.stringify(["c\u202ed"]));
		await page.answered("c\\u202ed");
		await page.page.evaluate((path) => (location.hash = path), `#/actor/${encodeURIComponent(HOSTILE)}`);
		await page.page.getByRole("alert").waitFor();
		// The error of an unknown action quotes its name.
		await ask("POST", `gateway/${id}/action/${encodeURIComponent(HOSTILE)}`, { args: [] });
		await page.page.getByRole("link", { name: "Overview" }).click();
		await page.part("Recent failures").getByRole("listitem").filter({ hasText: HOSTILE }).getByRole("link", { name: "<img" }).waitFor();
		assert.equal(await page.page.locator("main img, main script").count(), 0);
		await page.page.evaluate((path) => (location.hash = path), `#/${HOSTILE}`);
		await page.sees("There is no page");
		assert.equal(await page.page.locator("main img, main script").count(), 0);
		assert.equal((await ask("GET", `gateway/${id}/metadata`)).status, 200);
		await page.close();
	},

	async "queues, connections, schedules and new turns of an actor are shown"(browser) {
		const id = await made("reminder", "busy");
		const page = await open(browser, `#/actor/${id}`);
		await page.part("Connections").getByText("No client is connected").waitFor();
		await page.page.evaluate(([url, token]) => new Promise((resolve, reject) => {
			window.socket = new WebSocket(url, ["rivet", "rivet_encoding.json", `rivet_token.${token}`]);
			window.socket.onmessage = resolve;
			window.socket.onclose = reject;
		}), [`${gateway.replace("http", "ws")}/gateway/${id}/connect`, PUBLISHABLE]);
		await page.page.getByRole("button", { name: "Refresh" }).click();
		await page.part("Connections").getByRole("listitem").filter({ hasText: "events" }).waitFor();

		const queues = page.part("Queues");
		await queues.getByText("Add or remove messages").click();
		await queues.getByLabel("Queue", { exact: true }).fill("letters");
		await queues.getByLabel("Message", { exact: true }).fill('{"to":"all"}');
		await queues.getByRole("button", { name: "Add" }).click();
		await queues.getByRole("listitem").filter({ hasText: "letters" }).waitFor();
		assert.equal((await ask("GET", `gateway/${id}/inspector/queue`)).body.size, 1);
		// Without a click on Refresh.
		await ask("POST", `gateway/${id}/action/after`, { args: [7_200_000, "tea"] });
		await page.part("Schedules").getByRole("listitem").filter({ hasText: 'fire("tea","after")' }).getByText("in 2 h").waitFor();
		await page.part("Recent turns").getByRole("cell", { name: "after", exact: true }).waitFor();
		await page.isSound("actor");
		await queues.getByRole("button", { name: "Empty the queues" }).click();
		await page.page.getByRole("dialog").getByRole("button", { name: "Empty" }).click();
		await page.sees("1 removed.");
		await queues.getByText("0 of at most").waitFor();
		assert.equal((await ask("GET", `gateway/${id}/inspector/queue`)).body.size, 0);
		await page.close();
	},

	async "a turn between the reading of the state and that of the turns is not missed"(browser) {
		const id = await made("counter", "raced");
		const page = await open(browser, `#/actor/${id}`);
		await page.part("State").waitFor();
		await page.page.route("**/summary", async (route) => {
			const response = await route.fetch();
			await ask("POST", `gateway/${id}/action/increment`, { args: [77] });
			await route.fulfill({ response });
		}, { times: 1 });
		await page.page.getByRole("button", { name: "Refresh" }).click();
		await page.page.waitForFunction(() => document.querySelector("textarea[aria-label=State]").value.includes("77"));
		await page.close();
	},

	async "a long list has pages, and each actor is on one of them"(browser) {
		const keys = Array.from({ length: 120 }, (_, number) => `page-${number}`);
		await Promise.all(keys.map((key) => made("kvStore", key)));
		const page = await open(browser, "#/actors");
		await page.part("All actors").waitFor();
		await page.isSound("actors");
		const seen = [];
		for (;;) {
			await page.part("All actors").waitFor();
			seen.push(...(await page.part("All actors").getByRole("link").filter({ hasText: "page-" }).allTextContents()));
			const next = page.page.getByRole("link", { name: "Next page" });
			if (!(await next.count())) break;
			const first = seen.at(-1);
			await next.click();
			await page.page.getByRole("link", { name: first, exact: true }).waitFor({ state: "detached" });
		}
		assert.deepEqual(seen.toSorted(), keys.toSorted());
		await page.page.reload();
		await signIn(page.page, ADMIN);
		await page.page.getByRole("link", { name: "Previous page" }).click();
		await page.page.getByRole("link", { name: "Next page" }).waitFor();
		await page.page.getByRole("link", { name: "Previous page" }).waitFor();
		await page.part("Find").getByLabel("Type").selectOption("kvStore");
		await page.part("Find").getByRole("button", { name: "Find" }).click();
		await page.part("Actors kvStore").getByText("50 actors on this page").waitFor();
		await page.part("Find").getByLabel("Type").selectOption("");
		await page.part("Find").getByLabel("Key or id").fill("page-77");
		await page.page.keyboard.press("Enter");
		await page.sees("1 actor on this page");
		await page.close();
	},

	async "the cluster is shown with its nodes, shards and owners"(browser) {
		const { body } = await ask("GET", "cluster");
		const page = await open(browser, "#/cluster");
		await page.sees("Cluster pages");
		const nodes = page.part("Nodes").getByRole("row").filter({ hasText: `127.0.0.1:${port + 1000}` });
		await nodes.getByText("up", { exact: true }).waitFor();
		assert.equal(await page.part("Shards").getByRole("row").count(), body.shards.length + 1);
		await page.isSound("cluster");
		await page.close();
	},

	async "an open page lets its actor fall asleep"(browser) {
		const id = await made("sleeper", "tired");
		const page = await open(browser, `#/actor/${id}`);
		await page.part("State").waitFor();
		const [traces, summaries] = [() => page.page.waitForResponse(/traces$/), []];
		await page.page.getByText("sleeping", { exact: true }).waitFor();
		page.page.on("request", (request) => request.url().endsWith("/summary") && summaries.push(request));
		await traces();
		await traces();
		assert.deepEqual(summaries, []);
		await page.close();
	},

	async "the query box reads, and writes only if that is allowed"(browser) {
		const id = await made("tenant", "narrow-" + "x".repeat(80));
		await ask("POST", `gateway/${id}/action/add`, { args: ["Oslo"] });
		const page = await open(browser, `#/actor/${id}`);
		const database = page.part("Database");
		const run = async (sql) => {
			await database.getByLabel("SQL").fill(sql);
			await database.getByRole("button", { name: "Run", disabled: false }).click();
		};
		await run("SELECT * FROM invoices");
		await database.getByRole("cell", { name: "Oslo" }).waitFor();
		await page.isSound("database");
		await run("DELETE FROM invoices");
		await database.locator("output.bad").waitFor();
		await database.getByLabel("Allow changes").check();
		await run("DELETE FROM invoices");
		await page.sees("1 row changed.");
		await page.close();
	},
};
