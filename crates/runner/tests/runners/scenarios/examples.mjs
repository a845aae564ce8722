// The examples of the guide: the orders on a data directory that an earlier build has written, and a Rust program with a runner.
import { execFile, execFileSync } from "node:child_process";
import { copyFileSync, cpSync, mkdirSync, rmSync } from "node:fs";
import { dirname, join } from "node:path";
import { promisify } from "node:util";
import { createClient } from "rivetkit-3.0.0/client";
import { assert, unique, until } from "../lib/checks.mjs";

const inRepository = (path) => join(process.env.REPOSITORY, path);

export const orders = {
	name: "orders",
	async start(cluster) {
		// Order 1 has reserved one of two lamps, and waits for its payment.
		mkdirSync(join(cluster.dir, "cluster"));
		execFileSync("tar", ["-xzf", inRepository("node/tests/released/runners.tar.gz"), "-C", join(cluster.dir, "cluster")]);
		copyFileSync(inRepository("examples/orders/server.mjs"), join(cluster.dir, "server.mjs"));
		await cluster.dev("--", process.execPath, "server.mjs");
	},
	scenarios: {
		async "a stored workflow goes on, and its SQL rows are there, also in three nodes that restore its backup"({ cluster }) {
			const call = async (...words) => JSON.parse(await cluster.command("actors", "call", ...words));
			const untilStatus = (order, status) => until(`order ${order} being ${status}`, async () => (await call("order", order, "status")) === status);
			assert.equal(await call("order", 1, "status"), "reserved");
			assert.equal(await call("shop", "main", "stock"), [{ item: "lamp", count: 1 }]);
			await cluster.command("backup", "--to", join(cluster.dir, "backup"));
			await cluster.kill();
			rmSync(join(cluster.dir, "cluster"), { recursive: true });
			await cluster.up({ restore: "backup", rest: ["--", process.execPath, "server.mjs"] });
			assert.equal(await call("shop", "main", "stock"), [{ item: "lamp", count: 1 }], "in the quiet cluster");
			await cluster.command("resume");
			assert.equal(await call("order", 1, "pay"), null);
			await untilStatus(1, "shipped");
			await call("order", 2, "place", '["lamp"]');
			await untilStatus(2, "reserved");
			await call("order", 3, "place", '["lamp"]');
			await untilStatus(3, "sold out");
		},
	},
};

export const bank = {
	name: "bank",
	start: (cluster) => cpSync(inRepository("examples/bank"), cluster.dir, { recursive: true }),
	scenarios: {
		async "each payment is made once while clinch faults kills nodes and runners"({ cluster }) {
			const args = "faults --json --minutes 0.3 --seed 1 --only lost-answers,kill,kill-runner --load ./load.sh --check ./check.sh --".split(" ");
			const { stdout } = await promisify(execFile)(cluster.clinch, [...args, process.execPath, "server.mjs"], { cwd: cluster.dir });
			assert.ok(JSON.parse(stdout).passed, stdout);
		},
		async "a browser cannot call the targets of its schedule and of its call"(t) {
			await t.cluster.dev("--", process.execPath, "server.mjs");
			const { gateway } = t.cluster;
			await t.cluster.command("actors", "call", "account", "ada", "pay", '["first", "bob", 30]');
			const id = await (await t.client(gateway)).account.getOrCreate(["bob"]).resolve();
			const token = (await t.cluster.command("tokens", "issue", "--actor", id, "--action", "pay", "--action", "balance")).trim();
			const browser = createClient({ endpoint: gateway.url, getToken: async () => token });
			t.defer(() => void browser.dispose());
			const bob = browser.account.getForId(id);
			for (const way of [bob, bob.connect()]) {
				const codes = [way.deposit("gift", 5), way.transfer("theft", "ada", -5)].map((call) => call.catch((error) => error.code));
				assert.equal(await Promise.all(codes), ["insufficient_permissions", "insufficient_permissions"]);
			}
			await until("the payment", async () => (await bob.balance()) === 30);
			assert.equal((await gateway.attempt("account", "bob", "transfer", "theft", "ada", -5)).body.group, "user", "the refusal without a token");
			await gateway.call("account", "ada", "pay", "first", "eve", 1000);
			await gateway.call("account", "ada", "pay", "second", "eve", 1);
			await until("the second payment", async () => (await gateway.call("account", "eve", "balance")) > 0);
			assert.equal([await gateway.call("account", "eve", "balance"), await bob.balance()], [1, 30], "the balances after a repeat with another payee");
		},
	},
};

export const withRust = {
	name: "with-rust",
	async start(cluster) {
		cluster.clinch = join(dirname(cluster.clinch), "examples/with_typescript");
		await cluster.up({ rest: ["--", process.execPath, join(import.meta.dirname, "../actors/with-rust.mjs")] });
	},
	scenarios: {
		async "Rust and TypeScript actors call each other, and their errors arrive"({ cluster }) {
			const key = unique();
			for (const [index, gateway] of cluster.gateways.entries()) {
				assert.equal(await gateway.call("report", "r", "count", key), index + 1, "the count that Rust has got");
				assert.equal(await gateway.call("counter", key, "rename", `title ${index + 1}`), index ? `title ${index}` : "", "the title that TypeScript has got");
			}
			const { outcome, body } = await cluster.gateway.attempt("report", "r", "count", "closed");
			assert.equal([outcome, body.message], ["400 user.closed", "this counter is closed"]);
		},
	},
};
