// Opens `typescript-work.tar.gz`, which has the rows of the preload that are new in layout 10. Nothing in it expires.
// This writes it first. Never do that after the release of that layout: give the next one a file of its own.
//   WRITE_FIXTURE=1 .ci/runners scenarios --filter ^stored-work
import { execFileSync } from "node:child_process";
import { once } from "node:events";
import { mkdirSync } from "node:fs";
import { connect, createServer } from "node:net";
import { join } from "node:path";
import { createClient } from "rivetkit-3.0.0/client";
import { digest } from "../actors/patches.mjs";
import { assert, until } from "../lib/checks.mjs";
import { Cluster } from "../lib/cluster.mjs";

const FIXTURE = join(process.env.REPOSITORY, "node/tests/released/typescript-work.tar.gz");
/** The keys of actors. Each ends with the kind of its work. */
const [LARGE, UNLISTED] = ["failed-large-message", "failed-unlisted-schedule"];
const INTERRUPTED = ["first-firing", "retried-firing", "retried-schedule", "retried-message"];

const bodyOf = (key) => key.repeat(key === LARGE ? 2000 : 1);
const arrivalOf = (key) => `gets ${digest(bodyOf(key))}`;

/** What the list of failed sends says about the work of an actor. */
async function failureOf({ gateway }, key) {
	const { sends } = await gateway.must("GET", `/cluster/sends?status=failed&from=${await gateway.idOf("clerk", key)}`);
	return /it was [^"]*/.exec(JSON.stringify(sends))?.[0];
}

async function write(cluster) {
	await cluster.dev();
	const { gateway } = cluster;
	const begin = (key) => gateway.call("clerk", key, key.split("-").at(-1), bodyOf(key));
	// It keeps the failed schedule from the node.
	const proxy = createServer((socket) => {
		const node = connect(cluster.port, "127.0.0.1");
		socket.on("data", (data) => (data.includes("it was a schedule") ? socket.destroy() : node.write(data)));
		node.pipe(socket).on("close", () => node.destroy());
		for (const end of [socket, node]) end.on("error", () => {});
	});
	await once(proxy.listen(0, "127.0.0.1"), "listening");
	const behindProxy = { id: 1, gateway: Object.assign(gateway.with(), { url: `http://127.0.0.1:${proxy.address().port}` }) };
	const runner = await cluster.startRunner(behindProxy, { actors: "stored-work", variables: { IS_WRITING: "1" } });

	await gateway.attempt("hoarder", "overfilled", "servedBy");
	await cluster.untilSeen("overfilled", "hangs");
	const client = createClient({ endpoint: gateway.url });
	await client.clerk.getOrCreate(["connected"]).connect({ user: "ada" }).servedBy();
	for (const key of [LARGE, UNLISTED, ...INTERRUPTED]) await begin(key);
	await until("the large work in the list", () => failureOf(cluster, LARGE));
	await until("the unlisted work", () => cluster.log(runner.log).includes("not listed yet"));
	for (const key of INTERRUPTED) await cluster.untilSeen(key, "hangs");

	await runner.process.end("SIGKILL");
	await cluster.untilRunners(0);
	await cluster.kill();
	await client.dispose();
	proxy.close();
	execFileSync("tar", ["--owner=0", "--group=0", "-czf", FIXTURE, "-C", join(cluster.dir, "cluster"), "data"]);
}

export default {
	name: "stored-work",
	async start(cluster) {
		if (process.env.WRITE_FIXTURE) await write(new Cluster({ ...cluster, dir: join(cluster.dir, "written") }));
		mkdirSync(join(cluster.dir, "cluster"));
		execFileSync("tar", ["-xzf", FIXTURE, "-C", join(cluster.dir, "cluster")]);
		await cluster.dev();
	},
	scenarios: {
		async "interrupted work runs again with its count, failed work can be retried, and a lost connection ends"(t) {
			const { cluster } = t;
			assert.match(await failureOf(cluster, LARGE), /^it was a message, and attempt 1 /, "the record of the node");
			assert.equal(await failureOf(cluster, UNLISTED), undefined, "the work that only its actor has");
			await t.runner(1, { actors: "stored-work" });
			const wake = (name, key) => until(`the start of ${key}`, () => cluster.gateway.call(name, key, "servedBy"));
			await Promise.all([wake("hoarder", "overfilled"), ...["connected", UNLISTED, ...INTERRUPTED].map((key) => wake("clerk", key))]);

			await cluster.untilSeen("connected", "loses ada in seat 7");
			await cluster.untilSeen("overfilled", "hears The step was undone");
			for (const key of [UNLISTED, ...INTERRUPTED]) {
				const failure = await until(`the failure of ${key}`, () => failureOf(cluster, key));
				assert.match(failure, new RegExp(`attempt ${key.startsWith("retried") ? 2 : 1} had changed something: .*out of stock`), key);
			}
			for (const key of [LARGE, UNLISTED]) {
				assert.equal(cluster.seen(key, arrivalOf(key)), 0, `attempts of ${key} before its retry`);
				await cluster.command("sends", "retry", "--from", "clerk", key);
			}
			for (const key of [LARGE, UNLISTED, ...INTERRUPTED]) await cluster.untilSeen(key, arrivalOf(key));
		},
	},
};
