// Who may see the pages, and that the token stays in its tab.
import assert from "node:assert/strict";
import { once } from "node:events";
import { createServer, request } from "node:http";
import { REMOTE, open, signIn } from "../lib/browser.mjs";
import { ADMIN, PUBLISHABLE, ask, gateway, made, port } from "../lib/nodes.mjs";

/** In a page of an actor: what it can learn of another window. */
function spy() {
	try {
		return window.other.closed ? "closed" : window.other.document.title;
	} catch (error) {
		return error.name;
	}
}

/** A proxy that serves the gateway below `/tools/clinch/`, to browsers with the cookie of its login. */
async function loginProxy() {
	const proxy = createServer((incoming, answer) => {
		if (incoming.url === "/login") return answer.writeHead(302, { "set-cookie": "session=1; SameSite=Strict", location: "/tools/clinch/inspector/ui" }).end();
		if (incoming.headers.cookie !== "session=1" || !incoming.url.startsWith("/tools/clinch/")) return answer.writeHead(401).end("Log in first");
		const options = { method: incoming.method, headers: { ...incoming.headers, "x-forwarded-for": "127.0.0.1" } };
		incoming.pipe(request(gateway + incoming.url.slice("/tools/clinch".length), options, (response) => response.pipe(answer.writeHead(response.statusCode, response.headers))));
	});
	await once(proxy.listen(0, "127.0.0.1"), "listening");
	return proxy;
}

export default {
	async "a token that does not suffice is refused with the reason"(browser) {
		const id = await made("counter", "guarded");
		for (const [token, hash, reason] of [
			["wrong", "#/actors", "401 auth.invalid_token: the token is unknown or revoked"],
			["wrong", `#/actor/${id}`, "401 inspector.unauthorized: the token is unknown or revoked"],
			[PUBLISHABLE, "#/overview", "403 api.forbidden"],
			[PUBLISHABLE, "#/actors?name=counter", "403 api.forbidden"],
			[PUBLISHABLE, `#/actor/${id}`, "401 inspector.unauthorized"],
		]) {
			const page = await open(browser, hash, { token });
			await page.page.getByRole("alert").filter({ hasText: reason }).waitFor();
			if (hash === "#/overview") await page.isSound("wrong-token");
			await page.close();
		}
	},

	async "an open page asks for a token when its own has expired"(browser) {
		const page = await open(browser, "#/cluster", { token: "" });
		await page.sees("Sign in");
		await signIn(page.page, (await ask("POST", "cluster/tokens", { kind: "admin", expires: "5s" })).body.token);
		// On a busy machine it may expire before the page is shown. The outcome is the same.
		await page.page.getByRole("alert").filter({ hasText: /401 .*expired/ }).waitFor();
		await page.isSound("expired-token");
		await signIn(page.page, ADMIN);
		await page.sees("Cluster pages");
		await page.close();
	},

	async "a secret token begins at the list of actors"(browser) {
		await made("counter", "of a tenant");
		const { body } = await ask("POST", "cluster/tokens", { kind: "secret", namespace: "default" });
		const page = await open(browser, "", { token: body.token });
		await page.part("Find").waitFor();
		await page.close();
	},

	async "the token of an actor opens its page and no other"(browser) {
		const id = await made("counter", "own");
		const other = await made("counter", "other");
		const { body } = await ask("GET", `actors/${id}/kv/keys/Aw%3D%3D?namespace=default`);
		const token = Buffer.from(body.value, "base64").toString();
		const page = await open(browser, `#/actor/${id}`, { token });
		await page.part("State").waitFor();
		await page.page.evaluate((hash) => (location.hash = hash), `#/actor/${other}`);
		await page.page.getByRole("alert").filter({ hasText: "401 inspector.unauthorized" }).waitFor();
		await page.close();
	},

	async "a token stays in its page, and in no address and no storage"(browser) {
		const page = await open(browser, "#/cluster", { token: "" });
		await page.sees("Sign in");
		await page.isSound("sign-in");
		const urls = [];
		page.page.on("request", (request) => urls.push(request.url()));
		// By keyboard alone: the field has the focus.
		await page.page.keyboard.type(`${ADMIN}\n`);
		await page.sees("Cluster pages");
		const kept = await page.page.evaluate(async () => [localStorage.length, document.cookie, sessionStorage.length, await indexedDB.databases(), await caches.keys(), window.name, history.state]);
		assert.deepEqual(kept, [0, "", 0, [], [], "", null]);
		await page.page.getByRole("button", { name: "Sign out" }).click();
		await page.sees("Sign in");
		assert.ok(urls.length > 3 && urls.every((url) => url.startsWith(gateway) && !url.includes(ADMIN)), urls.join("\n"));
		await page.close();
	},

	async "a page of an actor works, and reaches no window and no frame of the inspector"(browser) {
		// With the same opener policy as a page may have; and over plain HTTP to a name, where browsers ignore that policy.
		for (const [number, [at, query]] of [[gateway, ""], [gateway, "?isolated"], [`http://${REMOTE}:${port}`, ""]].entries()) {
			const id = await made("rawHttp", `site-${number}`);
			const context = await browser.newContext();
			const site = await context.newPage();
			await site.goto(`${at}/gateway/${id}@${PUBLISHABLE}/request/page${query}`);
			await site.getByText("1 visits, 1 of them yours").waitFor();

			const opened = context.waitForEvent("page");
			await site.evaluate(() => void (window.other = window.open("/inspector/ui/", "inspector")));
			const inspector = await opened;
			await inspector.getByRole("heading", { name: /Sign in|Open a new tab/ }).waitFor();
			assert.match(await site.evaluate(spy), /^(closed|SecurityError)$/, `the opened window, at ${at}${query}`);

			await site.evaluate(() => new Promise((resolve) => {
				const frame = document.body.appendChild(Object.assign(document.createElement("iframe"), { src: "/inspector/ui/", onload: resolve }));
				window.other = frame.contentWindow;
			}));
			assert.equal(await site.evaluate(spy), "SecurityError", `the frame, at ${at}${query}`);

			// The page opens a second one of its own, and then its first tab goes to the inspector.
			const second = context.waitForEvent("page");
			await site.evaluate(() => void window.open(location.href));
			const child = await second;
			await child.getByText("2 visits, 2 of them yours").waitFor();
			await child.evaluate(() => void (window.other = window.opener));
			assert.equal(await child.evaluate(spy), "A page of an actor");
			await site.goto(`${at}/inspector/ui/`);
			await signIn(site, ADMIN);
			await site.getByRole("region", { name: "Nodes and shards" }).waitFor();
			await site.evaluate((id) => (location.hash = `#/actor/${id}`), id);
			await site.getByRole("button", { name: "Call" }).click();
			await site.getByLabel("Answer").filter({ hasText: "2" }).waitFor();
			assert.match(await child.evaluate(spy), /^(closed|SecurityError)$/, `the opener, at ${at}${query}`);
			assert.deepEqual(await child.evaluate(() => [Object.keys(localStorage), sessionStorage.length, document.cookie]), [["visits"], 0, ""]);
			await context.close();
		}
	},

	async "the pages work behind a login proxy, below a path"(browser) {
		const proxy = await loginProxy();
		const context = await browser.newContext();
		try {
			for (const host of ["127.0.0.1", REMOTE]) {
				const page = await context.newPage();
				await page.goto(`http://${host}:${proxy.address().port}/login`);
				await signIn(page, ADMIN);
				await page.getByRole("region", { name: "Nodes and shards" }).getByText("Node 1").waitFor();
			}
		} finally {
			await context.close();
			proxy.close();
		}
	},
};
