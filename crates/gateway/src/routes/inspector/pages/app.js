// The entry of the inspector: shows the page that the URL names.

import { actorPage } from "./js/actor.js";
import { actorsPage } from "./js/actors.js";
import { clusterPage } from "./js/cluster.js";
import { one } from "./js/dom.js";
import { Refusal, session } from "./js/gateway.js";
import { overviewPage } from "./js/overview.js";
import { failed, loading } from "./js/states.js";
import { offerThemes } from "./js/theme.js";
import { viewsPage } from "./js/views.js";

/** @type {Record<string, (route: import("./js/types.js").Route) => Promise<Node[]>>} */
const pages = { overview: overviewPage, actors: actorsPage, actor: actorPage, views: viewsPage, cluster: clusterPage };
/** A page that comes sooner replaces the last one without a loading state between them. */
const LOADING_AFTER_MS = 200;
const main = one("main");
let visit = new AbortController();

/**
 * Shows the page for the URL, unless the user has left it before its data came.
 * @param {boolean} takesFocus Whether the user has come here by a link.
 */
async function show(takesFocus) {
	visit.abort();
	const { signal } = (visit = new AbortController());
	const [path, query = ""] = location.hash.slice(1).split("?");
	const [name = "overview", ...rest] = path.split("/").filter(Boolean);
	for (const link of document.querySelectorAll("nav a")) {
		if (link.getAttribute("href") === `#/${name === "actor" ? "actors" : name}`) link.setAttribute("aria-current", "page");
		else link.removeAttribute("aria-current");
	}
	one("#forget").hidden = !session.token;
	main.setAttribute("aria-busy", "true");
	const slow = setTimeout(() => signal.aborted || main.replaceChildren(...loading()), LOADING_AFTER_MS);
	const reload = () => show(true);
	let content;
	try {
		if (!Object.hasOwn(pages, name)) throw new Error(`There is no page ${name}.`);
		content = await pages[name]({ parts: rest.map(decodeURIComponent), query: new URLSearchParams(query), signal, reload });
	} catch (error) {
		// The token of a namespace may not see the overview, so its first page is the list of its actors.
		if (!path && !signal.aborted && error instanceof Refusal && error.status === 403) location.replace("#/actors");
		content = failed(error, reload);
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
