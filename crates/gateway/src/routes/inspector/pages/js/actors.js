// The list of actors, page by page. Its filters and its position are in the URL, so that bookmarks and the back button work.

import { form, outcome } from "./controls.js";
import { card, code, el, empty, faint, heading, optional, pill, table } from "./dom.js";
import { counted, keyOf, listed, regionOf, time } from "./format.js";
import { Refusal, ask, session } from "./gateway.js";
import { warningList } from "./problems.js";
import { matches, pathsOf, total, valueAt } from "./search.js";

const PAGE = 50;
const ID = /^[0-9a-f]{32}$/;

/** @type {Record<string, string>} */
const TONES = { running: "good", starting: "notice", stopping: "notice", crashed: "critical", "backing-off": "warning" };

/** @type {Map<string, string>} For each page that was reached by "Next page", the one before it. A cursor only leads forward. */
const previous = new Map();

/** @param {string | undefined} status */
export const statusPill = (status) => status && pill(status, TONES[status]);

/** @param {Record<string, string>} values Empty ones are left out. */
const queryOf = (values) => new URLSearchParams(Object.entries(values).filter(([, value]) => value));

/**
 * @param {import("./search.js").Search & { key: string }} filter
 * @param {string[]} names The known types.
 * @param {string[]} namespaces Those that the token may list.
 */
function filterForm({ namespace, name, key, prefix, where }, names, namespaces) {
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
		const [namespace, id] = [space.value.trim(), wanted.value.trim()];
		location.hash = ID.test(id) && !type.value ? `#/actor/${id}?${queryOf({ namespace })}` : `#/actors?${queryOf({ namespace, name: type.value, key: wanted.value, prefix: start.value, where: conditions.value.trim() })}`;
	};
	return el("section", { class: "card", "aria-label": "Find" }, el("form", { class: "filter", submit },
		el("label", {}, "Namespace", space), el("datalist", { id: "namespaces" }, namespaces.map((each) => el("option", { value: each }))),
		el("label", {}, "Type", type), el("label", { class: "wide" }, "Key or id", wanted),
		el("label", {}, "Key prefix", start), el("label", { class: "wide" }, "Where", conditions), el("button", { class: "primary" }, "Find")));
}

/**
 * A page of actors. A key without a type is looked up in each type.
 * @param {{ namespace: string, name: string, key: string, cursor: string }} filter
 * @param {string[]} names
 */
async function find(filter, names) {
	if (filter.name || !filter.key) return ask(`actors?${queryOf({ ...filter, limit: `${PAGE}`, all: filter.name ? "" : "true" })}`);
	const pages = await Promise.all(names.map((name) => ask(`actors?${queryOf({ ...filter, name })}`)));
	return { actors: pages.flatMap((page) => listed(page.actors)) };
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
export async function actorsPage({ query, reload, signal }) {
	const [name, key, cursor, prefix, where] = ["name", "key", "cursor", "prefix", "where"].map((part) => query.get(part) ?? "");
	const namespace = query.get("namespace") ?? session.namespace;
	// Only an admin may list the namespaces.
	const [types, spaces] = await Promise.all([ask(`actors/names?${queryOf({ namespace })}`), ask("namespaces").catch(() => ({}))]);
	const names = Object.keys(types.names ?? {});
	const [search, isSearch, paths] = [{ namespace, name, prefix, where }, !key && Boolean(prefix || where), pathsOf(where)];
	const page = await (isSearch ? matches(search, cursor, PAGE, signal).catch(refused) : find({ namespace, name, key, cursor }, names));
	session.namespace = namespace;
	const actors = listed(page.actors);
	// The gateway lists by id. One sorted page among several would seem to lack the keys in between.
	if (!cursor && !page.pagination?.cursor) actors.sort((a, b) => a.name.localeCompare(b.name) || a.key.localeCompare(b.key, "en", { numeric: true }));
	const rows = actors.map((actor) => [
		el("a", { href: `#/actor/${actor.actor_id}?${queryOf({ namespace })}` }, keyOf(actor.key)), actor.name, statusPill(actor.status),
		...paths.map((path) => valueAt(actor, path)), actor.error,
		isSearch ? "" : regionOf(actor.datacenter), isSearch ? "" : faint(time(actor.create_ts)), faint(code(actor.actor_id)),
	]);
	/** @param {string} cursor */
	const at = (cursor) => `#/actors?${queryOf({ ...search, cursor })}`;
	const [next, before] = [page.pagination?.cursor, previous.get(at(cursor))];
	if (next) previous.set(at(next), at(cursor));
	const paging = el("div", { class: "buttons paging" },
		cursor && el("a", { class: "button", href: at("") }, "First page"),
		before && el("a", { class: "button", href: before }, "Previous page"),
		next && el("a", { class: "button", href: at(next) }, "Next page"));
	const [count, said] = [el("button", {}, "Count all"), outcome()];
	const counting = isSearch && rows.length > 0 && form(count, said, () => total(search, signal), el("div", { class: "buttons paging" }, count, said));
	const unmatched = page.mistake ? empty("This search is not valid", page.mistake) : empty("No actor matches", "A field that a state lacks matches only =null.");
	const none = cursor ? empty("No more actors") : isSearch ? unmatched : key ? empty("No actor has this key", "A key must match as a whole.") : empty("No actors here yet", "An actor is created by its first call.");
	const heads = [{ title: "Key", class: "breaks" }, "Type", "Status", ...paths, "Cannot be read", "Region", optional("Created"), optional("Id")];
	return [
		heading("Actors", el("button", { type: "button", class: "end", click: reload }, "Refresh")),
		el("div", { class: "rows" },
			filterForm({ ...search, key }, names, listed(spaces.namespaces).map((space) => space.name ?? space)),
			warningList(page.warnings),
			card(name ? `Actors ${name}` : "All actors", rows.length > 0 && `${counted(rows.length, "actor")} on this page`, rows.length ? table("Actors", heads, rows) : none, paging, counting)),
	];
}
