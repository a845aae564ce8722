// A table in PostgreSQL follows actors. Faults of the cluster are in copies.mjs.
import { join } from "node:path";
import { assert, soon, until } from "../lib/checks.mjs";
import { Postgres } from "../lib/postgres.mjs";
import { Sink } from "../lib/sink.mjs";

async function startPostgres(t, tls) {
	const postgres = new Postgres(t.cluster);
	t.defer(() => postgres.kill());
	await postgres.create(tls);
	return postgres;
}

/** Waits until the table has these values by their keys. */
const untilHas = (sink, values) =>
	until(`the rows of ${sink.table}`, async () => {
		const rows = await sink.rows("key, coalesce(to_jsonb(error), data) AS value");
		assert.equal(rows.map(({ key, value }) => [key, value]), Object.entries(values), `after ${sink.said.slice(-300)}`);
		return true;
	});

async function follows(t) {
	const [{ gateway }, [postgres]] = [t.cluster, await Promise.all([startPostgres(t), t.runner(1, { actors: "copies" })])];
	const set = (key, value) => gateway.call("item", key, "set", value);
	const text = `'"); $1 \\u0000 ü😀`;
	await Promise.all([set("a", text), set("b", "\0"), gateway.call("item", "c", "setNumbers"), set("d", 1)]);
	const options = { postgres, table: `Items"; DROP TABLE clinch_cursors; --`, query: ["item", "--fields", "."] };
	const [first, second] = [new Sink(t, options), new Sink(t, options)];
	const a = { value: text };
	await untilHas(first, {
		a,
		b: "its key or its data have the character U+0000, which PostgreSQL cannot store",
		c: { value: ["NaN", "-inf", Number.MAX_VALUE, Number.MIN_VALUE, String(2n ** 70n)] },
		d: { value: 1 },
	});

	await postgres.kill();
	await set("b", 2);
	await gateway.must("DELETE", `/actors/${await gateway.idOf("item", "c")}`);
	await until("a warning", () => [first, second].some((sink) => sink.said.includes("waits for PostgreSQL")));
	await postgres.start();
	await untilHas(first, { a, b: { value: 2 }, d: { value: 1 } });

	// A sink that wakes with an old page must not write it.
	first.process.signal("SIGSTOP");
	second.process.signal("SIGSTOP");
	await set("d", 3);
	await second.kill();
	second.start();
	await set("d", 4);
	await untilHas(second, { a, b: { value: 2 }, d: { value: 4 } });
	await second.kill();
	await postgres.rows("CREATE TABLE seen (data jsonb)");
	await postgres.rows("CREATE FUNCTION see() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN INSERT INTO seen VALUES (new.data); RETURN NULL; END'");
	await postgres.rows(`CREATE TRIGGER see AFTER INSERT OR UPDATE ON "${options.table.replace('"', '""')}" FOR EACH ROW EXECUTE FUNCTION see()`);
	await set("b", 5);
	const written = new Date();
	first.process.signal("SIGCONT");
	await until("a current table", () => first.isCurrentAt(written));
	assert.equal((await first.rows()).map(({ data }) => data.value), [text, 5, 4]);
	assert.equal(await postgres.rows("SELECT FROM seen WHERE data ->> 'value' = '3'"), []);

	const other = new Sink(t, { ...options, query: ["item", "--where", "value=5", "--sql", "SELECT 7 AS n"] });
	await untilHas(other, { b: { fields: {}, rows: [{ n: 7 }] } });
	await set("b", 6);
	assert.match(await first.end(), /^1 [^]*another query has taken it over/);
}

async function refuses(t) {
	const { cluster } = t;
	const certs = join(cluster.dir, "of-postgres");
	for (const args of [["init", "--cluster", "postgres"], ["issue", "--node", 1, "--host", "127.0.0.1"]]) {
		assert.equal(await soon("a certificate", cluster.launch("cert", [cluster.clinch, "cert", ...args, "--dir", certs]).exit), 0);
	}
	const postgres = await startPostgres(t, { certificate: join(certs, "node-1.pem"), key: join(certs, "node-1.key") });
	for (const sql of ["CREATE USER sink PASSWORD 'ses@me-1'", "CREATE SCHEMA copies AUTHORIZATION sink", "CREATE TABLE copies.own AS SELECT 1 AS n"]) {
		await postgres.rows(sql);
	}
	await cluster.command("namespaces", "create", "shop");
	const shop = cluster.gateway.with({ namespace: "shop" });
	await until("the namespace", () => shop.call("counter", "a", "setCount", 1));
	await cluster.gateway.call("counter", "b", "setCount", 2);

	const base = postgres.url.replace("shop", "sink:ses%40me-1");
	const url = `${base}?sslmode=verify-full&sslrootcert=${encodeURIComponent(join(certs, "ca.pem"))}`;
	const counts = ["counter", "--fields", "count"];
	const options = { postgres, url, table: "copies.counts", query: [...counts, "--namespace", "shop"] };
	const fails = async (change, pattern) => {
		const said = await new Sink(t, { ...options, ...change }).end();
		assert.match(said, pattern);
		assert.ok(!/ses(@|%40)me/.test(said), `the password is in ${said}`);
	};
	await fails({ url: "" }, /^2 [^]*CLINCH_POSTGRES_URL must be set/);
	await fails({ url: url.replace("%40", "@") }, /^2 [^]*%40/);
	await fails({ url: base }, /^3 [^]*sslrootcert=FILE/);
	await fails({ url: url.replace("127.0.0.1", "localhost") }, /^3 /);
	await fails({ url: url.replace("me-1", "me-2") }, /^1 [^]*password authentication failed/);
	await fails({ table: "x".repeat(64) }, /^2 [^]*63 bytes/);
	await fails({ table: "copies.own" }, /^1 [^]*has no cursor/);

	const sink = new Sink(t, options);
	await untilHas(sink, { a: { count: 1 } });
	await sink.kill();
	await fails({ query: ["countre", "--namespace", "shop"] }, /^1 [^]*countre/);
	await fails({ query: [...options.query, "--where", "cuont=1"] }, /left as it is[^]*`cuont=1`[^]*`\?`/);
	await fails({ query: [...options.query, "--sql", "SELECT 1 FROM t"] }, /left as it is[^]*no such table: t/);
	const early = new Sink(t, { ...options, table: "copies.early", query: [...options.query, "--where", "note?=null"] });
	await untilHas(early, { a: { count: 1 } });
	await early.kill();
	await fails({ query: counts }, /^1 [^]*copies\.counts[^]*--restart/);
	await untilHas(sink, { a: { count: 1 } });
	const restarted = new Sink(t, { ...options, query: [...counts, "--restart"] });
	await untilHas(sink, { b: { count: 2 } });
	await restarted.kill();

	await postgres.rows("ALTER TABLE copies.counts RENAME TO old");
	await postgres.rows("CREATE TABLE copies.counts (LIKE copies.old)");
	await fails({}, /^1 [^]*has no cursor/);
	await postgres.rows("DROP TABLE copies.counts");
	sink.start();
	await untilHas(sink, { a: { count: 1 } });
	await cluster.command("namespaces", "rm", "shop", "--yes");
	await untilHas(sink, {});
	assert.ok(!/ses(@|%40)me/.test(sink.said), "the password is in the log");
	await sink.kill();

	await cluster.command("namespaces", "create", "closed");
	await until("the namespace", () => cluster.gateway.with({ namespace: "closed" }).call("counter", "c", "setCount", 3));
	const newToken = async (...kind) => (await cluster.command("tokens", "create", "--kind", ...kind)).trim();
	cluster.gateway.token = await newToken("admin");
	const token = await newToken("secret", "--namespace", "closed");
	const closed = new Sink(t, { ...options, table: "copies.closed", query: [...counts, "--namespace", "closed", "--token", token] });
	await untilHas(closed, { c: { count: 3 } });
	await cluster.command("namespaces", "rm", "closed", "--yes");
	assert.match(await closed.end(), /^1 [^]*copies\.closed/);
}

export default {
	name: "postgres",
	start: (cluster) => cluster.dev(),
	scenarios: {
		"two sinks keep one table, also after a crash and a freeze": follows,
		"a sink verifies TLS, hides its password, and changes no table by mistake": refuses,
	},
};
