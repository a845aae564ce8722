// For a cluster of several regions. REGIONS names them with a gateway in each: `eu=http://127.0.0.1:6420,us=http://127.0.0.1:6421`.
import { assert, assertCode, group, test } from "../lib/harness.mjs";
import { waitStatus } from "../lib/context.mjs";

const regions = new Map((process.env.REGIONS ?? "").split(",").map((region) => region.split("=")));

group("regions");

for (const how of ["getOrCreate", "create"]) {
	test(`${how} chooses the region of a new actor, and every region finds it there`, { regions: true }, async (t) => {
		const client = t.client();
		for (const region of regions.keys()) {
			const key = [t.key, region];
			const handle =
				how === "create"
					? await client.counter.create(key, { region })
					: client.counter.getOrCreate(key, { createInRegion: region });
			const id = await handle.resolve();
			let count = 0;
			for (const endpoint of regions.values()) {
				const there = t.client({ endpoint });
				assert.equal(await there.counter.get(key).increment(1), ++count, `count at ${endpoint}`);
				const found = await fetch(new URL(`/actors?namespace=${t.namespace}&actor_ids=${id}`, endpoint));
				const homes = (await found.json()).actors.map((actor) => actor.datacenter);
				assert.equal(homes, [region], `region at ${endpoint}`);
			}
		}
	});
}

test("an unknown region is refused, with the names of the known ones", { regions: true }, async (t) => {
	const client = t.client();
	const calls = [
		() => client.counter.getOrCreate([t.key], { createInRegion: "mars" }).increment(1),
		() => client.counter.create([t.key], { region: "mars" }),
	];
	for (const call of calls) {
		const error = await assert.rejects(call());
		assertCode(error, "validation/invalid_input");
		for (const region of regions.keys()) assert.match(error.message, new RegExp(`mars.*${region}`), "message");
	}
});

test("a connection stays open while its actor moves, with its calls and events in order", { regions: true }, async (t) => {
	const conn = t.client().counter.getOrCreate([t.key]).connect();
	const heard = [];
	let closes = 0;
	conn.on("newCount", (count) => heard.push(count));
	conn.onClose(() => closes++);
	await waitStatus(conn, "connected");
	await conn.getCount();
	const counts = [];
	for (const [region, endpoint] of [...regions, ...regions]) {
		let isMoving = true;
		const move = new URL(`/actors/${conn.actorId}/move?namespace=${t.namespace}&region=${region}`, endpoint);
		const moved = fetch(move, { method: "POST" }).finally(() => (isMoving = false));
		while (isMoving) counts.push(...(await Promise.all([1, 1, 1].map((by) => conn.increment(by)))));
		assert.equal((await moved).status, 200, `move to ${region}`);
	}
	assert.equal(counts, Array.from(counts, (_, index) => index + 1), "answers");
	assert.equal(heard, counts, "events");
	assert.equal(closes, 0, "closes");
});
