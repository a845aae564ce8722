// Requests to the gateway that serves these pages, and the token for them.
//
// The token is only in this module's memory. Pages that actors serve have the same origin, and could read any storage of the browser.

const base = new URL("../../", location.href);

export const session = { token: "", namespace: "default" };

/** @param {Record<string, string | undefined>} values Empty ones are left out. */
export const queryOf = (values) => new URLSearchParams(Object.entries(values).flatMap(([name, value]) => (value ? [[name, value]] : [])));

/** A response of the gateway that is an error. */
export class Refusal extends Error {
	/**
	 * @param {number} status
	 * @param {string} message
	 * @param {string} [code] With its group, as in `actor.not_found`.
	 */
	constructor(status, message, code = "") {
		super(message);
		this.status = status;
		this.code = code;
	}
}

/**
 * Whether another token may help.
 * @param {unknown} error
 * @returns {error is Refusal}
 */
export const isAboutToken = (error) => error instanceof Refusal && [401, 403].includes(error.status);

/**
 * @param {unknown} error
 * @param {string} code
 */
export const hasCode = (error, code) => error instanceof Refusal && error.code === code;

/**
 * Adds the command that makes a change which a paused TypeScript actor has refused.
 * @param {string} command
 * @returns {(error: unknown) => Promise<never>}
 */
export const namingIfPaused = (command) => (error) =>
	Promise.reject(hasCode(error, "actor.paused") ? new Error(`${messageOf(error)}. This makes the change while it stays paused: ${command}`) : error);

/** @param {unknown} error */
export const messageOf = (error) => (error instanceof Error ? error.message : String(error));

/**
 * Sends a request, and returns the JSON of its response.
 * @param {string} path Relative to the gateway, which may be below a path prefix.
 * @param {{ method?: string, body?: string, signal?: AbortSignal }} [options]
 * @returns {Promise<any>}
 */
export async function ask(path, options = {}) {
	/** @type {Record<string, string>} */
	const headers = {};
	// A login proxy in front of the gateway may need cookies and the header `authorization` for itself.
	if (session.token) headers["x-rivet-token"] = session.token;
	if (options.body !== undefined) headers["content-type"] = "application/json";
	let response, text, value;
	try {
		response = await fetch(new URL(path, base), { ...options, headers, cache: "no-store", credentials: "same-origin" });
		text = await response.text();
	} catch (error) {
		const isLate = error instanceof DOMException && error.name === "TimeoutError";
		throw new Error(`The gateway was not reached: ${isLate ? "it did not answer in time" : messageOf(error)}`, { cause: error });
	}
	try {
		value = JSON.parse(text);
	} catch {
		throw new Refusal(response.status, `${response.status}: ${text.slice(0, 200)}`);
	}
	if (response.ok) return value;
	const code = `${value?.group}.${value?.code}`;
	throw new Refusal(response.status, `${response.status} ${code}: ${value?.message}`, code);
}
