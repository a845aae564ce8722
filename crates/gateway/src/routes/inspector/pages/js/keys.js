// Keys as users type them, and the links to actors.

import { el } from "./dom.js";
import { keyOf } from "./format.js";
import { queryOf } from "./gateway.js";

/**
 * What a typed key may mean. The gateway takes `/` to separate the parts of a key, but most keys have one part, whose text may have a slash.
 * @param {string} text
 */
export const spellingsOf = (text) => [...new Set([text, text.replace(/[\\/]/g, "\\$&")])];

/**
 * The same for the beginning of a key. No key begins with two of the results.
 * @param {string} text
 */
export const prefixesOf = (text) => spellingsOf(text).filter((prefix) => prefix === text || !prefix.startsWith(text));

/** @param {import("./types.js").ActorRef} actor One whose id is not known has zeros there, and is searched by its key. */
export const hrefOf = ({ id, namespace, name, key }) => (/^0+$/.test(id) ? `#/actors?${queryOf({ namespace, name, key })}` : `#/actor/${id}?${queryOf({ namespace })}`);

/** @param {import("./types.js").ActorRef} actor */
export const linkTo = (actor) => el("a", { href: hrefOf(actor), title: actor.key }, actor.name ? keyOf(actor.key) : `${actor.id.slice(0, 12)}…`);
