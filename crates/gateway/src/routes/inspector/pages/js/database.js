// Runs SQL in the database of an actor. Statements can write only if the user allows it.

import { editor, form, outcome } from "./controls.js";
import { card, code, el, faint, table } from "./dom.js";
import { counted, listed, plain } from "./format.js";
import { ask, hasCode, namingIfPaused } from "./gateway.js";

/** Rows that are shown. */
const SHOWN = 1000;

/**
 * A value of SQL. The gateway writes large integers and bytes as a marker and a text.
 * @param {unknown} value
 */
export function cell(value) {
	if (value === null) return faint(code("NULL"));
	if (!Array.isArray(value) || typeof value[1] !== "string") return code(plain(value));
	if (value[0] === "$BigInt") return code(value[1]);
	return code(`x'${Array.from(atob(value[1]), (byte) => byte.charCodeAt(0).toString(16).padStart(2, "0")).join("")}'`);
}

/**
 * @param {import("./types.js").Inspected} actor
 * @returns {import("./types.js").Part}
 */
export function databasePart({ path, command, isRust, refresh }) {
	const [sql, writes] = [editor("SQL", 3, "SELECT name, sql FROM sqlite_schema"), el("input", { type: "checkbox", name: "writes" })];
	const [button, said, place] = [el("button", { class: "primary" }, "Run"), outcome(), el("div", { class: "result" })];
	sql.required = true;
	/** @param {"query" | "execute"} route */
	const send = (route) => ask(`${path}/database/${route}`, { method: "POST", body: JSON.stringify({ sql: sql.value }) });
	/** @param {unknown} refusal Of the query. A runner without the preload hides the message of SQLite, which the query may have. */
	const sendToRunner = (refusal) => send("execute").catch((error) => Promise.reject(hasCode(error, "core.internal_error") && hasCode(refusal, "sql.failed") ? refusal : error));
	async function run() {
		place.replaceChildren();
		// What only reads needs no runner.
		const result = await (!writes.checked ? send("query") : isRust ? send("execute") : send("query").catch(sendToRunner).catch(namingIfPaused(command("sql", "--write STATEMENT"))));
		// A runner without the preload reports only the rows.
		const rows = listed(result.rows);
		const columns = listed(result.columns ?? Object.keys(rows[0] ?? {}));
		if (rows.length) place.append(table("Rows", columns, rows.slice(0, SHOWN).map((row) => columns.map((name) => cell(row[name])))));
		await refresh();
		const shown = columns.length > 0 && `${counted(rows.length, "row")}${rows.length > SHOWN ? `, the first ${SHOWN} are shown` : ""}.`;
		const changed = (result.changes > 0 || (!shown && result.changes === 0)) && `${counted(result.changes, "row")} changed.`;
		return [shown, changed].filter(Boolean).join(" ") || "Done.";
	}
	const fields = form(button, said, run, sql, el("div", { class: "buttons" }, button, el("label", { class: "check" }, writes, "Allow changes"), said));
	return { card: card("Database", "Several statements are one transaction", fields, place), update() {} };
}
