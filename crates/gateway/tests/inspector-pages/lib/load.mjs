// Actors of several types in a cluster without tokens, and steady calls to them.
import assert from "node:assert/strict";
import { setTimeout as sleep } from "node:timers/promises";

const ROOMS = ["lobby", "support", "releases", "design", "random", "sales", "ops", "berlin"];
const numbered = (prefix, count) => Array.from({ length: count }, (_, number) => `${prefix}-${1001 + number}`);

/** Type, keys, an action with its arguments, and the share of the calls in per cent. */
const TYPES = [
	["counter", ["page-views", "sign-ups", ...numbered("article", 248)], "increment", [1], 58],
	["kvStore", numbered("user", 80), "put", ["theme", "dark"], 22],
	["inventory", numbered("warehouse", 30), "stock", [], 14],
	["chatRoom", ROOMS, "hookLog", [], 5.5],
	["errors", numbered("form", 5), "withCode", [], 0.5],
];

/** Calls an action, and creates its actor if necessary. */
export async function call(at, name, key, action, args = []) {
	const query = new URLSearchParams({ "rvt-namespace": "default", "rvt-method": "getOrCreate", "rvt-runner": "default", "rvt-key": key });
	const response = await fetch(`${at}/gateway/${name}/action/${action}?${query}`, { method: "POST", body: JSON.stringify({ args }) });
	await response.arrayBuffer();
	return response.status;
}

/** Creates 373 actors. */
export async function populate(at) {
	const all = TYPES.flatMap(([name, keys]) => keys.map((key) => ({ name, key })));
	await Promise.all(Array.from({ length: 16 }, async () => {
		for (let actor; (actor = all.pop()); ) {
			const response = await fetch(`${at}/actors`, { method: "PUT", body: JSON.stringify(actor) });
			assert.equal(response.status, 200, await response.text());
		}
	}));
}

/** Calls these actors, the first keys of each type most, until the returned function is called. */
export function load(at, callers = 16) {
	let isOver = false;
	let made = 0;
	async function caller() {
		while (!isOver) {
			// Evenly spread over 0 to 100, in no regular order.
			let share = (made++ * 61.803) % 100;
			const [name, keys, action, args] = TYPES.find((type) => (share -= type[4]) < 0) ?? TYPES[0];
			const key = keys[Math.floor(keys.length * Math.random() ** 4)];
			await Promise.all([call(at, name, key, action, args).catch(() => {}), sleep(24 + 8 * Math.sin(Date.now() / 2500))]);
		}
	}
	const running = Promise.all(Array.from({ length: callers }, caller));
	return () => ((isOver = true), running);
}
