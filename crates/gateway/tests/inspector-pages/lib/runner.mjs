// The runner of `orders.mjs`.
import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import { once } from "node:events";
import { fileURLToPath } from "node:url";
import { ADMIN, ask, gateway, program, until } from "./nodes.mjs";

const ORDERS = fileURLToPath(new URL("./orders.mjs", import.meta.url));
/** That of the runner at the node with tokens. */
export const NAMESPACE = "orders";

/** Returns when it is connected, with a function that ends it. */
export async function startRunner(at, namespace, token) {
	const env = { ...process.env, RIVET_NAMESPACE: namespace, ...(token && { RIVET_TOKEN: token }) };
	const runner = spawn(program, ["runner", "--endpoint", at, "--", process.execPath, ORDERS], { stdio: "ignore", env });
	const ended = once(runner, "exit");
	const stop = () => (runner.kill("SIGKILL"), ended);
	const runners = async () => (await fetch(`${at}/runners?namespace=${namespace}`, { headers: token ? { "x-rivet-token": token } : {} })).json();
	await until("the runner does not connect", async () => (await runners()).runners.some(({ durable }) => durable)).catch(async (error) => (await stop(), Promise.reject(error)));
	return stop;
}

let shared;

/** Creates an actor on the runner that the cases share. */
export async function hosted(name, key) {
	await (shared ??= ask("POST", "namespaces", { name: NAMESPACE, display_name: NAMESPACE }).then(() => startRunner(gateway, NAMESPACE, ADMIN)));
	const { status, body } = await ask("PUT", `actors?namespace=${NAMESPACE}`, { name, key, runner_name_selector: "default" });
	assert.equal(status, 200, JSON.stringify(body));
	return body.actor.actor_id;
}

export const stopSharedRunner = () => shared?.then((stop) => stop(), () => {});
