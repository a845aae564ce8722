// The views of a namespace, and a box for SQL over them.

import { editor, form, go, outcome } from "./controls.js";
import { cell } from "./database.js";
import { card, code, el, empty, heading, numbers, patch, pill, table } from "./dom.js";
import { counted, listed, plain, whole } from "./format.js";
import { ask } from "./gateway.js";
import { live } from "./live.js";

const EVERY_MS = 2000;
/** Rows that are shown. */
const SHOWN = 1000;

/** @param {any} view */
function rowOf({ name, definition, problem, building, read, lagMs, unreadable, bytes }) {
	const going = building ? pill(`building, ${whole(read)} read`, "notice") : pill(`${(lagMs / 1000).toFixed(1)} s behind`, "good");
	const source = [...listed(definition?.where), ...listed(definition?.fields), definition?.sql].filter(Boolean).join(", ");
	const state = problem ? el("span", {}, pill("stopped", "critical"), ` ${problem}`) : going;
	return [code(name), plain(definition?.name).replace(/^@/, ""), code(source), state, whole(unreadable), `${whole(Math.ceil(bytes / 2 ** 20))} MiB`];
}

/**
 * @param {URLSearchParams} of The namespace.
 * @param {string} first The name of a view.
 */
function sqlCard(of, first) {
	const sql = editor("SQL", 3, `SELECT * FROM "${first}" LIMIT 20`);
	const [button, said, place] = [el("button", { class: "primary" }, "Run"), outcome(), el("div", { class: "result" })];
	sql.required = true;
	async function run() {
		place.replaceChildren();
		const result = await ask(`views/query?${of}`, { method: "POST", body: JSON.stringify({ sql: sql.value }) });
		const [columns, rows] = [listed(result.columns), listed(result.rows)];
		if (rows.length) place.append(table("Rows", columns, rows.slice(0, SHOWN).map((row) => columns.map((name) => cell(row[name])))));
		const lacks = result.unreadable ? ` The views lack ${counted(result.unreadable, "actor")}: the table _unreadable says why.` : "";
		return `${counted(rows.length, "row")}${rows.length > SHOWN ? `, the first ${SHOWN} are shown` : ""}.${lacks}`;
	}
	return card("Query", "One SELECT", form(button, said, run, sql, el("div", { class: "buttons" }, button, said)), place);
}

/** @param {import("./types.js").Route} route */
export async function viewsPage(route) {
	const { namespace, signal } = route;
	const of = new URLSearchParams({ namespace });
	const [hint, list, query] = [el("span"), el("div"), el("div")];
	async function read() {
		const views = listed((await ask(`views?${of}`, { signal })).views);
		const heads = ["View", "Type", "Conditions and columns", "State", numbers("Unreadable"), numbers("File")];
		patch(hint, counted(views.length, "view"));
		patch(list, views.length ? table("Views", heads, views.map(rowOf)) : empty("No views", "Add one with ", code("clinch views create"), "."));
		if (views.length && !query.firstChild) query.append(sqlCard(of, views[0].name));
	}
	await read();
	const space = el("input", { name: "namespace", value: namespace, required: true, autocapitalize: "off", autocomplete: "off" });
	/** @param {Event} event */
	const submit = (event) => {
		event.preventDefault();
		go(`#/views?${new URLSearchParams({ namespace: space.value.trim() })}`);
	};
	const filter = el("form", { class: "filter", submit }, el("label", {}, "Namespace", space), el("button", {}, "Show"));
	const { mark, trouble } = live(EVERY_MS, route, read);
	return [heading("Views", el("span", { class: "end" }, mark)), trouble, el("div", { class: "rows" }, card("Views", hint, el("div", { class: "rows" }, filter, list)), query)];
}
