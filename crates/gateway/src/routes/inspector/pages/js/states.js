// What stands in place of a page: while it loads, when it has failed, and when it needs a token.

import { code, el } from "./dom.js";
import { Refusal, isAboutToken, messageOf, session } from "./gateway.js";

export const loading = () => [
	el("h1", { class: "unseen" }, "Loading"),
	el("div", { class: "skeleton", role: "status", "aria-label": "Loading" }, Array.from({ length: 5 }, () => el("div"))),
];

/**
 * @param {unknown} error
 * @param {import("./types.js").Route} route
 * @param {() => void} signedIn Called when `session` has a new token and namespace.
 * @returns {Node[]}
 */
export function failed(error, { namespace, reload }, signedIn) {
	if (isAboutToken(error)) return [signIn(error, namespace, signedIn)];
	const title = error instanceof Refusal && error.status === 404 ? "Not found" : "This page cannot be shown";
	const buttons = el("div", { class: "buttons" }, el("button", { type: "button", class: "primary", click: reload }, "Try again"), el("a", { href: "#/actors" }, "List the actors"));
	return [el("div", { class: "card alone" }, el("h1", {}, title), el("p", { role: "alert", class: "refusal" }, messageOf(error)), buttons)];
}

/**
 * @param {Refusal} refusal
 * @param {string} proposed The namespace of the page.
 * @param {() => void} signedIn
 */
function signIn(refusal, proposed, signedIn) {
	// Where the browser does not separate the windows, the opener could read what is typed here.
	if (window.opener) {
		const why = "Another page has opened this one, and could read a token. Open a new tab, and enter this address there.";
		return el("div", { class: "card alone" }, el("h1", {}, "Open a new tab"), el("p", { role: "alert" }, why));
	}
	// Not a password field: a password manager would offer the token to pages of actors, too.
	const masked = { class: "masked", autocomplete: "off", autocapitalize: "off", spellcheck: "false" };
	const token = el("input", { ...masked, name: "token", required: true, pattern: String.raw`\s*[!-~]+\s*`, title: "Letters, digits and signs of ASCII", "data-first": true });
	const namespace = el("input", { name: "namespace", required: true, value: proposed, autocapitalize: "off" });
	/** @param {Event} event */
	const submit = (event) => {
		event.preventDefault();
		Object.assign(session, { token: token.value.trim(), namespace: namespace.value.trim() });
		token.value = "";
		signedIn();
	};
	const title = !session.token ? "Sign in" : refusal.status === 403 ? "This token may not see this page" : "This token is not accepted";
	return el("div", { class: "card alone" },
		el("h1", {}, title),
		el("p", {}, "The overview and the cluster need an ", code("admin"), " token. A ", code("secret"), " token opens ", el("a", { href: "#/actors" }, "the actors"), " of its namespace: enter that, too."),
		Boolean(session.token) && el("p", { role: "alert", class: "refusal" }, refusal.message),
		el("form", { class: "stack", autocomplete: "off", submit }, el("label", {}, "Token", token), el("label", {}, "Namespace", namespace), el("button", { class: "primary" }, "Use")),
		el("p", { class: "faint" }, "Only this tab keeps the token, until you reload or close it."));
}
