// The shop: actors and web routes in one process. It has no handler for uncaught errors, so each one ends it.
import { serve } from "@hono/node-server";
import { Hono } from "hono";
import * as actors from "./actors.mjs";
import campaign from "./campaign.mjs";
import { pingAll } from "./clients.mjs";
import * as naive from "./naive.mjs";
import { createClient, setup } from "./rivetkit.mjs";
import { inSpan, witness } from "./telemetry.mjs";

setup({ use: { ...actors, ...campaign, ...naive } }).start();
const client = createClient();

const app = new Hono();
app.get("/health", async (c) => {
	// With a request to another service, which no actor's commit may fail.
	await inSpan(`health of ${process.pid}`, () => Promise.all([pingAll(), fetch(`${process.env.MOCK_URL}/status`)]));
	return c.text("ok");
});
app.post("/customers/:key/orders", async (c) => {
	const { args } = await c.req.json();
	return c.json({ output: await client.customer.getOrCreate([c.req.param("key")]).order(...args) });
});
app.onError(({ group, code, message }, c) => c.json({ group, code, message }, 500));
// The load balancer closes idle connections. If the server did, it could cut off a request.
const serverOptions = { keepAliveTimeout: 0 };
serve({ fetch: app.fetch, hostname: "127.0.0.1", port: 0, serverOptions }, ({ port }) => witness(process.pid, `listens on ${port}`));
