// The namespaces of the cluster, and the one in which an id has its actor.

import { listed } from "./format.js";
import { ask, isAboutToken, queryOf } from "./gateway.js";

/**
 * Only an admin may list them. Another token gets none.
 * @returns {Promise<string[]>}
 */
export async function namespaces() {
	const [names, all] = [/** @type {string[]} */ ([]), { cursor: "" }];
	try {
		do {
			const page = await ask(`namespaces?${queryOf(all)}`);
			names.push(...listed(page.namespaces).map((space) => space.name));
			all.cursor = page.pagination?.cursor;
		} while (all.cursor);
	} catch (error) {
		if (!isAboutToken(error)) throw error;
	}
	return names;
}

/**
 * An actor as `GET /actors` lists it. Undefined if this namespace has none with that id.
 * @param {string} id
 * @param {string} namespace
 */
export const describe = async (id, namespace) => listed((await ask(`actors?${queryOf({ namespace, actor_ids: id })}`)).actors)[0];

/**
 * The same, from any namespace that the token may list. An id does not tell its namespace.
 * @param {string} id
 * @param {string} likely The namespace to begin with.
 */
export async function locate(id, likely) {
	let found = await describe(id, likely);
	for (const other of found ? [] : await namespaces()) if (other !== likely) found ??= await describe(id, other);
	return found;
}
