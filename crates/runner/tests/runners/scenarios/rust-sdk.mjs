// The crate `rivetkit` 3.1 speaks protocol 9, and lets the engine run its SQL. RUST_SDK is the program of ../rust-sdk.
import { execFile } from "node:child_process";
import { promisify } from "node:util";
import { PATIENCE_MS, assert, unique } from "../lib/checks.mjs";
import { AFTER_RUNNER_KILL } from "../lib/ledger.mjs";

const { RUST_SDK } = process.env;

const scenarios = {
	async "its client calls its actor, and kills and stops of runners lose nothing"(t) {
		const start = (node) => t.runner(node, { runtime: [RUST_SDK] });
		let runner = await start(1);
		const { stdout } = await promisify(execFile)(RUST_SDK, [t.cluster.gateway.url, unique()], { timeout: PATIENCE_MS });
		assert.equal(stdout, "request connection 2\n", "the entries, and the position in the event");
		const ledger = t.ledger();
		await ledger.start();
		for (const [round, signal] of [...Array(t.kills).fill("SIGKILL"), "SIGTERM"].entries()) {
			const next = await start(1 + ((round + 1) % 3));
			await runner.process.end(signal);
			runner = next;
			await ledger.progress();
		}
		return await ledger.verify(AFTER_RUNNER_KILL);
	},
};

export default { name: "rust-sdk", start: (cluster) => cluster.up(), scenarios: RUST_SDK ? scenarios : {} };
