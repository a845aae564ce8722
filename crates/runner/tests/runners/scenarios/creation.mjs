// What a new actor costs, and what its shortcuts must keep.
import { assert, unique, until } from "../lib/checks.mjs";

const scenarios = {
	async "a new actor answers its first write after three commits"(t) {
		const { gateway } = t.cluster;
		const commits = async () => [...(await gateway.must("GET", "/metrics")).matchAll(/^clinch_shard_batch_turns_count\S* (\d+)/gm)].reduce((sum, [, count]) => sum + Number(count), 0);
		await t.runner(1, { actors: "patches" });
		const counts = [];
		for (let actor = 0; actor < 7; actor++) {
			const before = await commits();
			await gateway.call("document", unique(), "splice", 0, 0, 5, 1);
			counts.push((await commits()) - before);
		}
		// The shards also commit on their own now and then.
		assert.ok([2, 3].includes(counts.sort((a, b) => a - b)[3]), `${counts}`);
		return `${counts}`;
	},

	async "the inspector of an actor that has written nothing opens, also after a kill of its node"(t) {
		const { cluster } = t;
		await t.runner(1, { actors: "patches" });
		for (const isKilled of [false, true]) {
			const key = unique();
			await cluster.gateway.call("document", key, "check");
			const { actors } = await cluster.gateway.must("GET", `/actors?name=document&key=${key}`);
			if (isKilled) {
				await cluster.kill();
				await cluster.dev();
				await t.runner(1, { actors: "patches" });
			}
			await until("the inspector", () => cluster.gateway.must("GET", `/gateway/${actors[0].actor_id}/inspector/rpcs`));
		}
	},
};

export default { name: "creation", start: (cluster) => cluster.dev(), scenarios };
