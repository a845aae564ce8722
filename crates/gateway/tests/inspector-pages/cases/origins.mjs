// What pages of other origins can do: at a gateway without tokens, and with the cookies of its users.
import assert from "node:assert/strict";
import { once } from "node:events";
import { createServer } from "node:http";
import { REMOTE } from "../lib/browser.mjs";
import { PUBLISHABLE, port, withCluster } from "../lib/nodes.mjs";

const ADDRESS = "rvt-namespace=default&rvt-method=getOrCreate&rvt-runner=default&rvt-key=origins";

/** Runs `use` with a tab, and a function that opens an empty page of a host in it. */
async function withTab(browser, use) {
	const site = createServer((_, answer) => answer.writeHead(200, { "content-type": "text/html" }).end("<!doctype html><body>"));
	await once(site.listen(0, "127.0.0.1"), "listening");
	const context = await browser.newContext();
	try {
		const tab = await context.newPage();
		await use(tab, (host) => tab.goto(`http://${host}:${site.address().port}/`));
	} finally {
		await context.close();
		site.close();
	}
}

/** In a page: the text of an answer, asked for as RivetKit's client does. */
async function read([url, init]) {
	const response = await fetch(url, { credentials: "include", ...init }).catch(() => undefined);
	return response?.ok ? response.text() : "refused";
}

/** In a page: whether a WebSocket gets a message. */
const hears = (url) =>
	new Promise((resolve) => {
		const socket = new WebSocket(url.replace("http", "ws"), ["rivet", "rivet_encoding.json"]);
		Object.assign(socket, { onmessage: () => resolve(true), onclose: () => resolve(false) });
	});

/** In a page: leaves it through a link, or through a form with this method. */
function leave([url, method]) {
	if (!method) return void (location.href = url);
	document.body.appendChild(Object.assign(document.createElement("form"), { action: url, method })).submit();
}

export default {
	async "without tokens, a page on localhost works, and a foreign one reads and changes nothing"(browser) {
		await withCluster("origins", ["--nodes", "1"], (gateway) => withTab(browser, async (tab, visit) => {
			const call = (action, args) => tab.evaluate(read, [`${gateway}/gateway/counter/action/${action}?${ADDRESS}`, { method: "POST", body: JSON.stringify({ args }) }]);
			const reads = async (at) => [
				await tab.evaluate(read, [`${at}/actors?all=true`]) !== "refused",
				await tab.evaluate(read, [`${at}/gateway/counter/inspector/state?${ADDRESS}`]) !== "refused",
				await tab.evaluate(hears, `${at}/gateway/counter/connect?${ADDRESS}`),
			];
			await visit("localhost");
			assert.equal(await call("increment", [1]), '{"output":1}');
			assert.deepEqual(await reads(gateway), [true, true, true], "a page on localhost");

			await visit(REMOTE);
			assert.deepEqual(await reads(gateway), [false, false, false], "a foreign page");
			await call("increment", [1]);
			// DNS rebinding: the page has the origin of the gateway.
			const rebound = gateway.replace("127.0.0.1", REMOTE);
			await tab.goto(`${rebound}/health`);
			assert.deepEqual(await reads(rebound), [false, false, false], "a page whose name leads to the gateway");
			await tab.goto("data:text/html,<body>");
			assert.deepEqual(await reads(gateway), [false, false, false], "a page without an origin");

			await visit("localhost");
			assert.equal(await call("getCount", []), '{"output":1}');
		}));
	},

	async "a page of another origin works with a token, but not with the cookie of its user"(browser) {
		// Browsers send `Sec-Fetch-Site` only to the second, as they do over HTTPS. Cookies do not depend on the port.
		for (const [own, other] of [[`shop.${REMOTE}`, `forum.${REMOTE}`], ["localhost", "localhost"]]) {
			await withTab(browser, async (tab, visit) => {
				const url = `http://${own}:${port}/gateway/rawHttp/request/echo?${ADDRESS}&rvt-token=${PUBLISHABLE}`;
				const cookieIn = (text) => JSON.parse(text).headers.cookie;
				await tab.context().addCookies([{ name: "session", value: "kim", url: `http://${own}`, sameSite: "Strict" }]);
				assert.equal(cookieIn(await (await tab.goto(url)).text()), "session=kim", "the address bar");
				for (const method of ["GET", "POST"]) assert.equal(cookieIn(await tab.evaluate(read, [url, { method }])), "session=kim", `its own page at ${own}`);

				await visit(other);
				assert.equal(cookieIn(await tab.evaluate(read, [url, { method: "POST" }])), undefined, `a script at ${other}`);
				assert.ok(await tab.evaluate(hears, url.replace("rawHttp/request/echo", "counter/connect")), `a WebSocket at ${other}`);
				for (const method of [undefined, "post"]) {
					await visit(other);
					const [response] = await Promise.all([tab.waitForResponse(url), tab.evaluate(leave, [url, method])]);
					assert.match((await response.request().allHeaders()).cookie, /kim/, "the browser sends the cookie");
					assert.equal(cookieIn(await response.text()), undefined, `${method ? "a form" : "a link"} at ${other}`);
					await tab.waitForURL(url);
				}
			});
		}
	},
};
