// The nodes that the cases use, and requests to them.
import assert from "node:assert/strict";
import { execFileSync, spawn } from "node:child_process";
import { createHash } from "node:crypto";
import { once } from "node:events";
import { mkdtempSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { setTimeout as delay } from "node:timers/promises";
import { fileURLToPath } from "node:url";

export const program = process.env.PROGRAM ?? fileURLToPath(new URL("../../../../../target/debug/clinch", import.meta.url));
export const port = Number(process.env.PORT ?? 16560);
export const gateway = `http://127.0.0.1:${port}`;
export const dir = mkdtempSync(join(tmpdir(), "inspector-pages-"));
export const PATIENCE_MS = 30_000;
export const ADMIN = "for-administrators";
export const PUBLISHABLE = "for-browsers";

export async function until(what, check) {
	for (const deadline = Date.now() + PATIENCE_MS; !(await check()); await delay(50)) assert.ok(Date.now() < deadline, what);
}

/** Starts one node with tokens, at `gateway`. Returns when it serves, with a function that stops it. */
export async function guardedNode() {
	const token = (kind, text) => `[[tokens]]\nkind = "${kind}"\nsha256 = "${createHash("sha256").update(text).digest("hex")}"\n`;
	const config = join(dir, "clinch.toml");
	execFileSync(program, ["cert", "init", "--dir", join(dir, "certs"), "--cluster", "pages"], { stdio: "ignore" });
	execFileSync(program, ["cert", "issue", "--dir", join(dir, "certs"), "--node", "1"], { stdio: "ignore" });
	writeFileSync(config, `node = 1\ndata-dir = "data"\ncert-dir = "certs"\nlisten = "127.0.0.1:${port + 1000}"\ngateway = ["127.0.0.1:${port}"]
[cluster]\nbootstrap = true\nname = "pages"\nreplicas = 1\n${token("admin", ADMIN)}${token("publishable", PUBLISHABLE)}`);
	const process = spawn(program, ["start", "--config", config], { stdio: ["ignore", "ignore", "inherit"] });
	let status;
	const ended = new Promise((resolve) => process.on("exit", (code) => resolve((status = code ?? -1))));
	const deadline = Date.now() + PATIENCE_MS;
	for (;;) {
		const ready = await fetch(`${gateway}/ready`).catch(() => undefined);
		if (ready?.ok) break;
		assert.ok(status === undefined, `the node ended with status ${status}`);
		assert.ok(Date.now() < deadline, "the node does not get ready");
		await new Promise((resolve) => setTimeout(resolve, 50));
	}
	return () => (process.kill("SIGTERM"), ended);
}

export async function ask(method, path, body, token = ADMIN) {
	const headers = { authorization: `Bearer ${token}`, "content-type": "application/json" };
	const response = await fetch(`${gateway}/${path}`, { method, headers, body: body && JSON.stringify(body) });
	return { status: response.status, body: await response.json() };
}

export async function made(name, key) {
	const { status, body } = await ask("PUT", "actors?namespace=default", { name, key });
	assert.equal(status, 200, JSON.stringify(body));
	return body.actor.actor_id;
}

/** Runs `use` with the first gateway and the process ids of a cluster of `clinch up`, which has no tokens. */
export async function withCluster(name, options, use, file = program) {
	const up = spawn(file, ["up", ...options, "--base-port", `${port + 2}`, "--dir", join(dir, name)], { stdio: ["ignore", "pipe", "ignore"] });
	const ended = once(up, "exit");
	try {
		const [ready] = await Promise.race([once(up.stdout, "data"), ended]);
		assert.match(`${ready}`, /^ready/);
		await use(`http://127.0.0.1:${port + 2}`, Array.from(`${ready}`.matchAll(/pid (\d+)/g), ([, pid]) => Number(pid)));
	} finally {
		up.kill("SIGINT");
		await ended;
	}
}
