// TypeScript actors are found by their stored states and workflows.
import { assert, until } from "../lib/checks.mjs";

const lines = async (t, ...command) => (await t.cluster.command(...command, "--json")).split("\n").filter(Boolean).map((line) => JSON.parse(line));

async function withRunner(t, rivetkit, body) {
	const runner = await t.runner(1, { actors: "find", rivetkit });
	await body(t.cluster.gateway);
	runner.process.signal("SIGTERM");
	await t.cluster.untilRunners(0);
	await runner.process.end("SIGKILL");
}

const withoutRunner = (rivetkit) => async (t) => {
	const own = ["--key-prefix", rivetkit];
	const failed = () => lines(t, "workflows", "ls", "--status", "failed", ...own);
	await withRunner(t, rivetkit, async (gateway) => {
		for (const total of [5, 500]) await gateway.call("order", `${rivetkit}-${total}`, "set", total);
		await gateway.call("order", `${rivetkit}-5`, "sql", "CREATE TABLE credits AS SELECT 7 AS balance, x'01' AS mark");
		await gateway.must("PUT", "/actors", { name: "payment", key: rivetkit });
		await until("a failed run", async () => (await failed()).length === 1);
	});
	const where = ["total>100", "big>1180591620717411303423", "tags.*=red", "stock.7=left", "at<1971-01-01", "unset=null"].flatMap((condition) => ["--where", condition]);
	const found = await lines(t, "actors", "find", "order", ...own, ...where, "--fields", "tags,at,big");
	const fields = { at: "1970-01-01T00:00:00.005Z", big: "1180591620717411303424", tags: ["$new", "red"] };
	assert.equal(found.map((actor) => [actor.name, actor.key, actor.fields]), [["order", `${rivetkit}-500`, fields]], "the matches");
	assert.equal(await lines(t, "actors", "find", "order", ...own, "--where", "pair.0=$BigInt", "--count"), [{ count: 2 }], "lists that look like markers");
	const sql = ["actors", "find", "order", ...own, "--sql", "SELECT *, unixepoch() > 1e9 AS is_late FROM credits WHERE balance < ?", "--args", "[10]"];
	const poor = await lines(t, ...sql, "--where", "total=5");
	assert.equal(poor.map((actor) => actor.rows), [[{ balance: 7, is_late: 1, mark: ["$Uint8Array", "AQ=="] }]], "the rows");
	const { code, stdout, stderr } = await t.cluster.command(...sql).catch((error) => error);
	assert.equal([code, /balance +mark +is_late/.test(stdout), /-500 .* no such table: credits/.test(stderr)], [1, true, true], `a missing table (${stderr})`);
	const backup = `backup-${rivetkit}`;
	await t.cluster.command("backup", "--to", backup);
	assert.equal(await lines(t, "actors", "find", "order", ...own, ...where, "--fields", "tags,at,big", "--from", backup), found, "the matches in a backup");
	assert.equal(await lines(t, ...sql, "--where", "total=5", "--from", backup), poor, "the rows in a backup");
	assert.equal((await failed()).map((run) => [run.name, /declined/.test(run.error)]), [["payment", true]], "the failed runs");
};

export default {
	name: "find",
	start: (cluster) => cluster.dev(),
	scenarios: {
		"states and failed workflows of RivetKit 3.0.0 are found without a runner": withoutRunner("3.0.0"),
		"states and failed workflows of RivetKit 2.2.1 are found without a runner": withoutRunner("2.2.1"),

		"an actor whose creation has not succeeded is neither a match nor unreadable": async (t) => {
			for (const rivetkit of ["3.0.0", "2.2.1"]) {
				await withRunner(t, rivetkit, async (gateway) => {
					const find = async (name, query) => {
						const { actors, unreadable } = await gateway.must("POST", "/actors/find", { name, key_prefix: rivetkit, ...query });
						return [actors.length, unreadable.length];
					};
					await gateway.call("stateless", rivetkit, "get");
					assert.equal(await find("stateless", { sql: "SELECT 1" }), [1, 0], "an actor without a state");
					// It stores an entry before the creation.
					if (rivetkit === "2.2.1") return;
					await gateway.request("PUT", "/actors", { name: "refused", key: rivetkit });
					assert.equal(await find("refused", {}), [1, 0], "its key");
					for (const query of [{ fields: ["."] }, { sql: "SELECT 1" }, { sql: "SELECT 1 FROM credits" }]) {
						assert.equal(await find("refused", query), [0, 0], JSON.stringify(query));
					}
				});
			}
		},

		"a state that changes is read at one moment, and an unreadable one is named": (t) =>
			withRunner(t, "2.3.19", async (gateway) => {
				let answered = 0;
				await gateway.call("order", "busy", "count", 0);
				const write = async () => {
					for (; answered < 60; answered++) await gateway.call("order", "busy", "count", answered + 1);
				};
				const search = async () => {
					while (answered < 60) {
						const before = answered;
						const { actors, unreadable } = await gateway.must("POST", "/actors/find", { key_prefix: "busy", fields: ["first", "last"], ...(before % 2 ? { sql: "SELECT 1" } : {}) });
						assert.equal(unreadable, [], "the unreadable actors");
						for (const { fields } of actors) assert.equal([fields.last, fields.first >= before], [fields.first, true], "both ends of the state");
					}
				};
				await Promise.all([write(), search()]);

				await gateway.call("order", "broken", "set", 1);
				await gateway.call("order", "broken", "sql", "UPDATE _rivet_actor_state SET state = x'9bffffffffffffffff'");
				const { code, stdout, stderr } = await t.cluster.command("actors", "find", "order", "--where", "last=60").catch((error) => error);
				assert.equal([code, /busy/.test(stdout), /broken .* not valid CBOR/.test(stderr)], [1, true, true], `the outcome (${stderr})`);
			}),
	},
};
