// The actor of the scenarios with large states.
import { createHash } from "node:crypto";

/** Replaces a part of a text by characters that depend only on the seed. */
export function spliced(text, at, removed, added, seed) {
	const part = createHash("shake256", { outputLength: added }).update(String(seed)).digest("base64").slice(0, added);
	return text.slice(0, at) + part + text.slice(at + removed);
}

export const digest = (text) => createHash("sha256").update(text).digest("hex");

export async function buildActors({ actor, load }) {
	const { db } = await load("db");
	const document = actor({
		state: { text: "" },
		db: db({ onMigrate: (sql) => sql.execute("CREATE TABLE IF NOT EXISTS copies (body TEXT)") }),
		actions: {
			splice: (c, ...change) => void (c.state.text = spliced(c.state.text, ...change)),
			copy: async (c) => void (await c.db.execute("INSERT INTO copies VALUES (?)", c.state.text.slice(0, 50_000))),
			add: async (c, body) => void (await c.db.execute("INSERT INTO copies VALUES (?)", body)),
			check: async (c) => ({
				text: digest(c.state.text),
				copies: (await c.db.execute("SELECT body FROM copies")).map(({ body }) => digest(body)),
				integrity: (await c.db.execute("PRAGMA integrity_check"))[0].integrity_check,
			}),
		},
	});
	return { document };
}
