// The list of actors, page by page. Its filters and its position are in the URL, so that bookmarks and the back button work.

import { form, go, outcome } from "./controls.js";
import { card, code, el, empty, faint, heading, optional, pill, table } from "./dom.js";
import { counted, listed, regionOf, time } from "./format.js";
import { Refusal, ask, queryOf } from "./gateway.js";
import { linkTo, spellingsOf } from "./keys.js";
import { readOnce } from "./live.js";
import { locate, namespaces } from "./namespaces.js";
import { warningList } from "./problems.js";
import { matches, pathsOf, total, valueAt } from "./search.js";

const PAGE = 50;
const ID = /^[0-9a-f]{32}$/i;

/** @type {Record<string, string>} */
const TONES = { running: "good", starting: "notice", stopping: "notice", crashed: "critical", "backing-off": "warning" };

/** @param {string | undefined} status */
export const statusPill = (status) => status && pill(status, TONES[status]);

/**
 * @param {import("./search.js").Search & { key: string }} filter
 * @param {string[]} names The known types.
 * @param {string[]} spaces The namespaces that the token may list.
 */
function filterForm({ namespace, name, key, prefix, where }, names, spaces) {
	const space = el("input", { name: "namespace", value: namespace, required: true, list: "namespaces", autocapitalize: "off", autocomplete: "off" });
	const options = [...new Set([...names, name])].filter(Boolean).sort().map((each) => el("option", { value: each, selected: each === name }, each));
	const type = el("select", { name: "name" }, el("option", { value: "" }, "All types"), options);
	const wanted = el("input", { name: "key", value: key, placeholder: "A whole key, or an id", autocapitalize: "off", autocomplete: "off" });
	const start = el("input", { name: "prefix", value: prefix, autocapitalize: "off", autocomplete: "off" });
	const conditions = el("input", { name: "where", value: where, placeholder: "status=open and total>100", autocapitalize: "off", autocomplete: "off", spellcheck: "false" });
	// A whole key is looked up, and not searched for.
	const exclude = () => (start.disabled = conditions.disabled = Boolean(wanted.value));
	wanted.addEventListener("input", exclude);
	exclude();
	/** @param {Event} event */
	const submit = (event) => {
		event.preventDefault();
		go(`#/actors?${queryOf({ namespace: space.value.trim(), name: type.value, key: wanted.value, prefix: start.value, where: conditions.value.trim() })}`);
	};
	return el("section", { class: "card", "aria-label": "Find" }, el("form", { class: "filter", submit },
		el("label", {}, "Namespace", space), el("datalist", { id: "namespaces" }, spaces.map((each) => el("option", { value: each }))),
		el("label", {}, "Type", type), el("label", { class: "wide" }, "Key or id", wanted),
		el("label", {}, "Key prefix", start), el("label", { class: "wide" }, "Where", conditions), el("button", { class: "primary" }, "Find")));
}

/**
 * The actors that have this text as their key or id. A key without a type is looked up in each type.
 * @param {{ namespace: string, name: string, key: string }} filter
 * @param {string[]} names
 */
async function lookUp({ namespace, name, key }, names) {
	/** @param {unknown} error A spelling that is too long, or an id that the cluster cannot have made, has no actor. */
	const none = (error) => void refused(error);
	const byKey = (name ? [name] : names).flatMap((name) => spellingsOf(key).map((key) => ask(`actors?${queryOf({ namespace, name, key })}`).catch(none)));
	const [byId, ...pages] = await Promise.all([ID.test(key.trim()) && locate(key.trim().toLowerCase(), namespace).catch(none), ...byKey]);
	const all = [byId, ...pages.flatMap((page) => listed(page?.actors))].filter(Boolean);
	return { actors: [...new Map(all.map((actor) => [actor.actor_id, actor])).values()] };
}

/**
 * The links to other pages. A cursor only leads forward, so the URL keeps those of all earlier pages.
 * @param {import("./search.js").Search} search
 * @param {string[]} cursors That of each page after the first, up to this one.
 * @param {string | undefined} next
 */
function pageLinks(search, cursors, next) {
	/** @type {(label: string, cursors: string[]) => HTMLElement} */
	const link = (label, cursors) => el("a", { class: "button", href: `#/actors?${new URLSearchParams([...queryOf(search), ...cursors.map((cursor) => ["cursor", cursor])])}` }, label);
	return el("div", { class: "buttons paging" }, cursors.length > 0 && [link("First page", []), link("Previous page", cursors.slice(0, -1))], next && link("Next page", [...cursors, next]));
}

/**
 * A page for a wrong condition. The form stays, so that the user can correct it.
 * @param {unknown} error
 */
function refused(error) {
	if (error instanceof Refusal && error.status === 400) return { mistake: error.message };
	throw error;
}

/** @param {import("./types.js").Route} route */
export async function actorsPage({ query, namespace, reload, signal }) {
	const [name, key, prefix, where] = ["name", "key", "prefix", "where"].map((part) => query.get(part) ?? "");
	const cursors = query.getAll("cursor");
	const cursor = cursors.at(-1) ?? "";
	const [types, spaces] = await Promise.all([ask(`actors/names?${queryOf({ namespace })}`), namespaces()]);
	const names = Object.keys(types.names ?? {});
	const [search, isSearch, paths] = [{ namespace, name, prefix, where }, !key && Boolean(prefix || where), pathsOf(where)];
	const list = () => ask(`actors?${queryOf({ namespace, name, cursor, limit: `${PAGE}`, all: name ? "" : "true" })}`);
	const page = await (key ? lookUp({ namespace, name, key }, names) : isSearch ? matches(search, cursor, PAGE, signal).catch(refused) : list());
	const actors = listed(page.actors);
	// The gateway lists by id. One sorted page among several would seem to lack the keys in between.
	if (!cursor && !page.pagination?.cursor) actors.sort((a, b) => a.name.localeCompare(b.name) || a.key.localeCompare(b.key, "en", { numeric: true }));
	const rows = actors.map((actor) => [
		linkTo({ ...actor, id: actor.actor_id }), actor.name, statusPill(actor.status),
		...paths.map((path) => valueAt(actor, path)), actor.error,
		isSearch ? "" : regionOf(actor.datacenter), isSearch ? "" : faint(time(actor.create_ts)), faint(code(actor.actor_id)),
	]);
	const paging = pageLinks(search, cursors, page.pagination?.cursor);
	const [count, said] = [el("button", {}, "Count all"), outcome()];
	const counting = isSearch && rows.length > 0 && form(count, said, () => total(search, signal), el("div", { class: "buttons paging" }, count, said));
	const unmatched = page.mistake ? empty("This search is not valid", page.mistake) : empty("No actor matches", "A field that a state lacks matches only =null.");
	const none = cursor ? empty("No more actors") : isSearch ? unmatched : key ? empty("No actor has this key", "A key must match as a whole.") : empty("No actors here yet", "An actor is created by its first call.");
	const heads = [{ title: "Key", class: "breaks" }, "Type", "Status", ...paths, "Cannot be read", "Region", optional("Created"), optional("Id")];
	return [
		heading("Actors", readOnce(reload)),
		el("div", { class: "rows" },
			filterForm({ ...search, key }, names, spaces),
			warningList(page.warnings),
			card(name ? `Actors ${name}` : "All actors", rows.length > 0 && `${counted(rows.length, "actor")} on this page`, rows.length ? table("Actors", heads, rows) : none, paging, counting)),
	];
}
