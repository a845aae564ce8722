// Large states, whose pages are stored as patches.
import { execFileSync } from "node:child_process";
import { mkdirSync } from "node:fs";
import { join } from "node:path";
import { digest, spliced } from "../actors/patches.mjs";
import { assert, unique, until } from "../lib/checks.mjs";

/** An actor, and what it must have. */
async function documentOf(t) {
	const [{ gateway }, key, copies] = [t.cluster, unique(), []];
	let [text, seed, runner] = ["", 0, await t.runner(1, { actors: "patches" })];
	return {
		async splice(at, removed, added) {
			const change = [Math.min(at, text.length), removed, added, ++seed];
			await gateway.call("document", key, "splice", ...change);
			text = spliced(text, ...change);
		},
		async copy() {
			await gateway.call("document", key, "copy");
			copies.push(digest(text.slice(0, 50_000)));
		},
		async add(bytes) {
			const body = spliced("", 0, 0, bytes, ++seed);
			await gateway.call("document", key, "add", body);
			copies.push(digest(body));
		},
		async checkAfterKill() {
			await runner.process.end("SIGKILL");
			runner = await t.runner(1, { actors: "patches" });
			assert.equal(await until("the actor", () => gateway.call("document", key, "check")), { text: digest(text), copies, integrity: "ok" });
		},
	};
}

const logged = async (t) => Number(/^storage_log_batch_bytes_sum (\S+)/m.exec(await t.cluster.gateway.must("GET", "/metrics"))[1]);

async function start(cluster) {
	mkdirSync(join(cluster.dir, "cluster"));
	execFileSync("tar", ["-xzf", join(process.env.REPOSITORY, "node/tests/released/patches.tar.gz"), "-C", join(cluster.dir, "cluster")]);
	await cluster.dev();
}

const scenarios = {
	async "a stored state with patches opens whole, and can be changed"(t) {
		await t.runner(1, { actors: "patches" });
		const stored = spliced(spliced("", 0, 0, 40_000, 1), 20_000, 0, 5, 2);
		await t.cluster.gateway.call("document", "stored", "splice", 0, 0, 5, 3);
		assert.equal(await t.cluster.gateway.call("document", "stored", "check"), { text: digest(spliced(stored, 0, 0, 5, 3)), copies: [], integrity: "ok" });
	},

	async "a small change of a state of 1 MB writes little"(t) {
		const document = await documentOf(t);
		await document.splice(0, 0, 1_000_000);
		await document.checkAfterKill();
		const before = await logged(t);
		for (const at of [Infinity, 0, 500_000, Infinity, Infinity]) await document.splice(at, 0, 5);
		const bytes = ((await logged(t)) - before) / 5;
		assert.ok(bytes > 0 && bytes < 50_000, `${bytes} bytes of log for each change`);
		await document.checkAfterKill();
		return `${bytes} bytes`;
	},

	async "new rows in the pages that a state has freed leave its dictionary"(t) {
		const document = await documentOf(t);
		await document.splice(0, 0, 200_000);
		await document.splice(0, 0, 5);
		const before = await logged(t);
		for (let round = 0; round < 5; round++) {
			await document.add(20_000);
			await document.splice(0, 0, 5);
		}
		const bytes = ((await logged(t)) - before) / 5;
		assert.ok(bytes > 0 && bytes < 200_000, `${bytes} bytes of log for each round`);
		await document.checkAfterKill();
		return `${bytes} bytes`;
	},

	async "rows stay whole when the dictionary of their pages is replaced"(t) {
		const document = await documentOf(t);
		for (let round = 0; round < 12; round++) {
			await document.splice(0, 100_000, 100_000 - round);
			await document.splice(round * 7000, 3000, 10);
			await document.copy();
			if (round === 5) await document.checkAfterKill();
		}
		// These commits are staged.
		await document.splice(0, 0, 2_000_000);
		await document.splice(1000, 77, 5);
		await document.checkAfterKill();
	},
};

export default { name: "patches", start, scenarios };
