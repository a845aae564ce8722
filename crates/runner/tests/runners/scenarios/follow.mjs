// Rust and TypeScript actors are followed over HTTP, and by the command.
import { spawn } from "node:child_process";
import { once } from "node:events";
import { createInterface } from "node:readline";
import { assert, until } from "../lib/checks.mjs";

/** The table of a consumer. */
class Table {
	rows = new Map();

	apply(change) {
		if (change.op === "put") this.rows.set(change.place, change);
		else if (change.op === "clear") {
			for (const place of this.rows.keys()) if (change.first <= place && place <= change.last) this.rows.delete(place);
		} else this.cursor = change.cursor;
	}

	async catchUp(gateway, query) {
		for (let current = false; !current; ) {
			const page = await gateway.must("POST", "/actors/follow?wait=false", { ...query, cursor: this.cursor });
			for (const change of page.changes) this.apply(change);
			[this.cursor, current] = [page.cursor, page.current];
		}
	}

	values(field) {
		return [...this.rows.values()].map((row) => `${row.key}=${row.fields[field]}`).sort().join(" ");
	}
}

/** Applies the lines of the command to a table while `body` runs. */
async function withCommand(t, args, table, body) {
	const command = ["actors", "find", ...args, "--follow", "--gateway", t.cluster.gateway.url];
	const child = spawn(t.cluster.clinch, command, { cwd: t.cluster.dir, env: {}, stdio: ["ignore", "pipe", "inherit"] });
	const closed = once(child, "close");
	createInterface({ input: child.stdout }).on("line", (line) => table.apply(JSON.parse(line)));
	try {
		await body();
	} finally {
		child.kill("SIGKILL");
		await closed;
	}
}

async function follows(t, name, action, field) {
	const { gateway } = t.cluster;
	const set = (key, value) => gateway.call(name, key, action, value);
	const [query, overHttp, ofCommand] = [{ name, where: [`${field}>9`], fields: [field] }, new Table(), new Table()];
	const args = [name, "--where", `${field}>9`, "--fields", field];
	const expect = async (values) => {
		await overHttp.catchUp(gateway, query);
		assert.equal(overHttp.values(field), values, "the table after a current page");
		await until(`the command has ${values}`, () => ofCommand.values(field) === values && ofCommand.cursor);
	};
	for (const key of ["a", "b", "c", "d"]) await set(key, 10);
	await withCommand(t, args, ofCommand, async () => {
		await expect("a=10 b=10 c=10 d=10");
		await set("a", 11);
		await set("b", 1);
		await expect("a=11 c=10 d=10");
	});
	await gateway.must("DELETE", `/actors/${[...overHttp.rows.values()].find((row) => row.key === "c").actor_id}`);
	await set("b", 12);
	await withCommand(t, [...args, "--cursor", ofCommand.cursor], ofCommand, () => expect("a=11 b=12 d=10"));

	for (const wrong of [{ cursor: overHttp.cursor.slice(2) }, { count: true }, { filter: 1 }, { sql: "SELECT random()" }]) {
		assert.equal((await gateway.request("POST", "/actors/follow", { ...query, ...wrong })).outcome, "400 validation.invalid_input", JSON.stringify(wrong));
	}
}

export default {
	name: "follow",
	start: (cluster) => cluster.dev(),
	scenarios: {
		"a Rust actor is followed over HTTP and by the command": (t) => follows(t, "counter", "setCount", "count"),

		"a TypeScript actor is followed over HTTP and by the command": async (t) => {
			await t.runner(1, { actors: "find" });
			await follows(t, "order", "set", "total");
		},
	},
};
