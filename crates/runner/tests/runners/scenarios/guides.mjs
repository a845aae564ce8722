// The TypeScript examples of the guides, as one project on one node. As in docs/guide/README.md, a block that begins with a file name is that
// file, and any other `ts` block is client code with assertions.
import { once } from "node:events";
import { globSync, mkdirSync, readFileSync, readdirSync, writeFileSync } from "node:fs";
import { createServer } from "node:http";
import { basename, dirname, join } from "node:path";
import pg from "pg";
import { Services } from "../application/services.mjs";
import { assert, soon, until } from "../lib/checks.mjs";
import { program } from "../lib/cluster.mjs";

/** The first has a test with a browser, `.ci/packages` runs the second, and the third calls a Rust actor. */
const OTHER_PAGES = ["tutorial-typescript", "developing", "typescript"];

const inRepository = (path) => join(process.env.REPOSITORY, path);
const fileOf = (block) => /^(?:\/\/|#) (\S+\.(?:ts|sh))\n/.exec(block)?.[1];

function blocksOf(page, language) {
	const parts = readFileSync(inRepository(`docs/guide/${page}.md`), "utf8").split("```");
	return parts.filter((part) => part.startsWith(`${language}\n`)).map((part) => part.slice(language.length + 1));
}

function write(cluster, file, text) {
	mkdirSync(dirname(join(cluster.dir, file)), { recursive: true });
	writeFileSync(join(cluster.dir, file), text.replaceAll("http://127.0.0.1:6420", cluster.gateway.url));
}

/** `src/actors.ts` stays as the guide shows it, and `src/all.ts` registers every actor. */
function writeProject(cluster) {
	const pages = readdirSync(inRepository("docs/guide")).filter((name) => name.endsWith(".md")).map((name) => basename(name, ".md"));
	const files = new Map(blocksOf("faults", "sh").map((block) => [fileOf(block), block]));
	const clients = [];
	for (const page of pages.filter((page) => !OTHER_PAGES.includes(page))) {
		for (const block of blocksOf(page, "ts")) {
			assert.ok(!files.has(fileOf(block)), `${page}.md has a second ${fileOf(block)}`);
			if (fileOf(block)) files.set(fileOf(block), block);
			else clients.push(`console.log("${page}.md");\n{\n${block}}\n`);
		}
	}
	assert.ok(clients.length > 15, `only ${clients.length} examples were found`);
	const actors = [...files.values()].flatMap((text) => /^export const (\w+) = actor\(/m.exec(text)?.[1] ?? []);
	const imports = actors.map((name) => `import { ${name} } from "./${name}.ts";\n`).join("");
	files.set("src/all.ts", `import { setup } from "rivetkit";\n${imports}export const registry = setup({ use: { ${actors} } });\nregistry.start();`);
	files.set("src/try.ts", files.get("src/try.ts").replace("./actors.ts", "./all.ts") + clients.join(""));
	files.set("package.json", '{ "type": "module" }');
	for (const [file, text] of files) write(cluster, file, text);
}

function launch(t, name, command, variables) {
	const child = t.cluster.launch(name, command, variables);
	t.defer(() => child.end("SIGKILL"));
	return child;
}

async function run(t, name, command, variables) {
	const status = await soon(name, launch(t, name, command, variables).exit).catch((error) => error.message);
	assert.ok(status === 0, `${name}: ${status}\n${t.cluster.log(name).slice(-3000)}`);
}

async function startRunner(t, file, variables) {
	await t.cluster.untilRunners(0);
	const runner = launch(t, "runner", [t.cluster.clinch, "runner", "--endpoint", t.cluster.gateway.url, "--", process.execPath, file], variables);
	await t.cluster.untilRunners(1);
	return runner;
}

/** Returns the variables with their addresses. */
async function startDatabases(t) {
	const target = process.env.CARGO_TARGET_DIR ?? inRepository("target");
	const PATH = [process.env.PATH, join(target, "valkey/bin"), ...globSync("/usr/lib/postgresql/*/bin")].join(":");
	const services = new Services();
	await services.start({
		dir: t.cluster.dir,
		port: t.cluster.port,
		log: (name) => t.cluster.log(name),
		launch: (name, command, variables) => launch(t, name, command, { ...variables, PATH }),
	});
	t.defer(() => services.stop());
	services.redis.disconnect();
	const pool = new pg.Pool({ connectionString: services.variables.DATABASE_URL });
	await pool.query(blocksOf("databases", "sql")[0]);
	await pool.end();
	return services.variables;
}

/** A service for mail and payments. It never answers the first request with a key that ends in "interrupted". */
async function startProvider(t) {
	const keys = [];
	const count = (key) => keys.filter((one) => one === key).length;
	const server = createServer((request, response) => {
		const key = request.headers["idempotency-key"] ?? "";
		keys.push(key);
		if (!key.endsWith("interrupted") || count(key) > 1) response.writeHead(key.endsWith("declined") ? 402 : 200).end();
	});
	await once(server.listen(0, "127.0.0.1"), "listening");
	t.defer(() => void server.close());
	return { url: `http://127.0.0.1:${server.address().port}`, count };
}

/** Runs the scripts of the guide to faults, without faults. */
async function loadAndCheck(t) {
	const { dir, gateway } = t.cluster;
	const variables = { CLINCH_ENDPOINT: gateway.url, CLINCH_FAULTS_DIR: dir };
	const load = launch(t, "load", ["sh", "faults/load.sh"], variables);
	await until("a top-up of each wallet", () => readFileSync(join(dir, "ledger"), "utf8").includes("0"));
	await load.end("SIGTERM");
	await run(t, "check", ["sh", "faults/check.sh"], variables);
	await gateway.call("wallet", "4", "topUp", "not in the ledger", 1);
	assert.equal(await launch(t, "check", ["sh", "faults/check.sh"], variables).exit, 1, "the check of a wrong balance");
}

export default {
	name: "guides",
	async start(cluster) {
		await cluster.dev();
		writeProject(cluster);
	},
	scenarios: {
		async "the examples run, and survive a killed runner as their pages say"(t) {
			const { gateway } = t.cluster;
			const provider = await startProvider(t);
			const variables = { ...(await startDatabases(t)), MAIL_URL: provider.url, PAYMENTS_URL: provider.url };
			const runner = await startRunner(t, "src/all.ts", variables);
			await run(t, "clients", [process.execPath, "src/try.ts"]);
			await loadAndCheck(t);

			const client = await t.client(gateway);
			const [stays, leaves] = ["stays", "leaves"].map((name) => client.lounge.getOrCreate(["crash"], { params: { name } }).connect());
			await until("two users", async () => (await stays.online()).length === 2);
			write(t.cluster, "old.json", '{ "email": "" }');
			await t.cluster.command("actors", "state", "member", "ann", "--replace", "old.json");
			for (const order of ["declined", "interrupted"]) await gateway.call("checkout", order, "pay", 5);
			await client.mailer.getOrCreate(["main"]).send("mails", { id: "mail-interrupted", to: "ada" });
			const haveArrived = (times) => provider.count("charge-interrupted") >= times && provider.count("mail-interrupted") >= times;
			await until("the charge and the mail", () => haveArrived(1));
			await runner.end("SIGKILL");
			await leaves.dispose();

			await startRunner(t, "src/all.ts", variables);
			await until("their repeats, with the same keys", () => haveArrived(2));
			for (const [order, status] of Object.entries({ declined: "declined", interrupted: "paid" })) {
				await until(`the status ${status}`, async () => (await gateway.call("checkout", order, "status")) === status);
			}
			await until("only the user who has reconnected", async () => (await gateway.call("lounge", "crash", "online")).join() === "stays");
			assert.equal(await gateway.call("member", "ann", "tag", "again"), 1, "the tags of a state that had none");
		},

		async "the quick start, the example of a test and the fake provider run"(t) {
			write(t.cluster, "server.mjs", blocksOf("runners", "js")[0]);
			write(t.cluster, "client.mjs", blocksOf("README", "js")[0]);
			await startRunner(t, "server.mjs");
			await run(t, "client", [process.execPath, "client.mjs"]);
			assert.match(t.cluster.log("client"), /^3$/m);
			await run(t, "test", [t.cluster.clinch, "test", "--", process.execPath, "--test", "--test-force-exit", "test/account.test.ts"]);

			const PORT = t.cluster.port + 7;
			const url = `http://127.0.0.1:${PORT}`;
			launch(t, "provider", [process.execPath, "src/provider.ts"], { PORT });
			const post = (body) => fetch(url, { method: "POST", headers: { "idempotency-key": "a" }, body });
			await until("the provider", () => post("first"));
			assert.equal([(await post("first")).status, (await post("second")).status], [200, 400]);
			assert.equal(await (await fetch(url)).json(), { a: "first" });
		},

		async "the README's counter counts"(t) {
			write(t.cluster, "readme.mjs", blocksOf("../../README", "js")[0]);
			await startRunner(t, "readme.mjs");
			for (const count of [3, 6]) assert.equal(await t.cluster.gateway.call("counter", "readme", "increment", 3), count);
		},

		async "the types of the examples pass the check of a new project"(t) {
			write(t.cluster, "tsconfig.json", readFileSync(inRepository("node/cli/src/new/typescript/tsconfig.json"), "utf8"));
			write(t.cluster, "src/pg.d.ts", 'declare module "pg";');
			// A doc test compares this string with the generated types.
			write(t.cluster, "src/web/actors.d.ts", /r#"([^]*)"#/.exec(blocksOf("typescript", "rust").join(""))[1]);
			write(t.cluster, "src/web/client.ts", blocksOf("typescript", "ts")[0]);
			await run(t, "tsc", ["tsc"]);
		},

		// The last one, because the pool stays serverless.
		async "the Worker keeps its count when it is killed"(t) {
			const { gateway, port } = t.cluster;
			const url = `http://127.0.0.1:${port + 9}/api/rivet`;
			const command = [...program({ rivetkit: "2.3.19", serverless: port + 9, isWorker: true }), "--entry", "worker.mjs"];
			write(t.cluster, "worker.mjs", blocksOf("workers", "js")[0]);
			for (const count of [3, 6]) {
				await t.cluster.untilRunners(0);
				const worker = launch(t, "worker", command, { RIVET_ENDPOINT: gateway.url });
				await until("the Worker", () => fetch(`${url}/metadata`));
				await t.cluster.command("pools", "set", "default", "--serverless", url, "--allow-plain");
				await until("an answer", () => gateway.call("tally", "a", "increment", 0).then(() => true));
				assert.equal(await gateway.call("tally", "a", "increment", 3), count);
				await worker.end("SIGKILL");
			}
		},
	},
};
