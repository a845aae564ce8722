// Plain HTTP to a gateway. Unlike RivetKit's clients it repeats nothing, so a test sees each error.
import { PATIENCE_MS, assert } from "./checks.mjs";

export class Gateway {
	constructor(url, { namespace = "default", token } = {}) {
		Object.assign(this, { url, namespace, token });
	}

	/** The same gateway, with another namespace or token. */
	with(options) {
		return new Gateway(this.url, { ...this, ...options });
	}

	fetch(path, { headers, ...init } = {}) {
		const authorization = this.token ? { authorization: `Bearer ${this.token}` } : {};
		return fetch(this.url + path, { signal: AbortSignal.timeout(PATIENCE_MS), ...init, headers: { ...authorization, ...headers } });
	}

	/** `outcome` is "ok", or the status and code of the error, as in "404 actor.not_found". */
	async request(method, path, json, headers) {
		const response = await this.fetch(path, {
			method,
			body: JSON.stringify(json),
			headers: { "content-type": "application/json", "x-rivet-encoding": "json", ...headers },
		});
		const text = await response.text();
		const body = /^[[{]/.test(text) ? JSON.parse(text) : text;
		return { outcome: response.ok ? "ok" : `${response.status} ${body.group}.${body.code}`, status: response.status, text, body };
	}

	/** The body of a request that must succeed. */
	async must(method, path, json, headers) {
		const { outcome, text, body } = await this.request(method, path, json, headers);
		assert.ok(outcome === "ok", `${method} ${path}: ${outcome}: ${text}`);
		return body;
	}

	/** The URL path of something inside an actor, which is created if it does not exist. */
	path(name, key, inner) {
		const query = new URLSearchParams({ "rvt-namespace": this.namespace, "rvt-method": "getOrCreate", "rvt-runner": "default", "rvt-key": key });
		return `/gateway/${name}/${inner}${inner.includes("?") ? "&" : "?"}${query}`;
	}

	attempt(name, key, action, ...args) {
		return this.request("POST", this.path(name, key, `action/${action}`), { args });
	}

	/** The result of an action that must succeed. */
	async call(name, key, action, ...args) {
		return (await this.must("POST", this.path(name, key, `action/${action}`), { args })).output;
	}

	async idOf(name, key) {
		const { actors } = await this.must("GET", `/actors?${new URLSearchParams({ namespace: this.namespace, name, key })}`);
		return actors[0]?.actor_id;
	}

	async runners() {
		return (await this.must("GET", `/runners?namespace=${this.namespace}`)).runners;
	}
}
