// The entry of the inspector: shows the page that the URL names.

import { actorPage } from "./js/actor.js";
import { actorsPage } from "./js/actors.js";
import { clusterPage } from "./js/cluster.js";
import { dismiss } from "./js/controls.js";
import { one } from "./js/dom.js";
import { Refusal, session } from "./js/gateway.js";
import { overviewPage } from "./js/overview.js";
import { runsPage } from "./js/runs.js";
import { failed, loading } from "./js/states.js";
import { offerThemes } from "./js/theme.js";
import { viewsPage } from "./js/views.js";

/** @type {Record<string, (route: import("./js/types.js").Route) => Promise<Node[]>>} */
const pages = { overview: overviewPage, actors: actorsPage, actor: actorPage, runs: runsPage, views: viewsPage, cluster: clusterPage };
/** The pages of the whole cluster, which need an admin token. Each of the others has its namespace in its URL. */
const OF_CLUSTER = ["overview", "cluster"];
/** A page that comes sooner replaces the last one without a loading state between them. */
const LOADING_AFTER_MS = 200;
const main = one("main");
let visit = new AbortController();

/**
 * Changes the query of the URL, without a new entry in the history.
 * @param {string} path
 * @param {URLSearchParams} query
 */
const rewrite = (path, query) => history.replaceState(null, "", `#${path}?${query}`);

/**
 * Shows the page for the URL, unless the user has left it before its data came.
 * @param {boolean} takesFocus Whether the user has come here by a link.
 * @param {boolean} [hasNewToken]
 */
async function show(takesFocus, hasNewToken = false) {
	visit.abort();
	dismiss();
	const { signal } = (visit = new AbortController());
	const [path, search = ""] = location.hash.slice(1).split("?");
	const [name = "overview", ...rest] = path.split("/").filter(Boolean);
	const [query, isOfCluster] = [new URLSearchParams(search), OF_CLUSTER.includes(name)];
	const namespace = query.get("namespace") || session.namespace;
	if (!isOfCluster && !query.get("namespace")) {
		query.set("namespace", namespace);
		rewrite(path, query);
	}
	function signedIn() {
		// The typed namespace counts, and not that of the link. A cursor belongs to the latter.
		if (session.namespace !== namespace) query.delete("cursor");
		query.set("namespace", session.namespace);
		if (!isOfCluster) rewrite(path, query);
		show(true, true);
	}
	for (const link of document.querySelectorAll("nav a")) {
		if (link.getAttribute("href") === `#/${name === "actor" ? "actors" : name}`) link.setAttribute("aria-current", "page");
		else link.removeAttribute("aria-current");
	}
	one("#forget").hidden = !session.token;
	main.setAttribute("aria-busy", "true");
	const slow = setTimeout(() => signal.aborted || main.replaceChildren(...loading()), LOADING_AFTER_MS);
	const route = { parts: /** @type {string[]} */ ([]), query, namespace, signal, reload: () => show(true) };
	let content;
	try {
		if (!Object.hasOwn(pages, name)) throw new Error(`There is no page ${name}.`);
		content = await pages[name]({ ...route, parts: rest.map(decodeURIComponent) });
		if (!signal.aborted) session.namespace = namespace;
	} catch (error) {
		// The token of a namespace may not see the cluster, so its first page is the list of its actors.
		if (isOfCluster && (hasNewToken || !path) && !signal.aborted && error instanceof Refusal && error.status === 403) {
			clearTimeout(slow);
			return location.replace("#/actors");
		}
		content = failed(error, route, signedIn);
	}
	clearTimeout(slow);
	if (signal.aborted) return;
	main.replaceChildren(...content);
	main.removeAttribute("aria-busy");
	document.title = `${main.querySelector("h1")?.textContent} · Clinch inspector`;
	const field = main.querySelector("[data-first]");
	if (field instanceof HTMLElement) field.focus();
	else if (takesFocus) main.focus({ preventScroll: true });
}

offerThemes(one("#theme"));
one("#skip").addEventListener("click", () => main.focus());
one("#forget").addEventListener("click", () => location.reload());
window.addEventListener("hashchange", () => {
	scrollTo(0, 0);
	show(true);
});
show(false);
