// A web server with a handler, and with a page that uses a client without options.
//   clinch dev --serverless http://127.0.0.1:PORT/api/rivet -- node web.mjs PORT
import { serve } from "@hono/node-server";
import { UserError, actor, setup } from "rivetkit-2.3.19";
import { createClient } from "rivetkit-2.3.19/client";

if (!process.env.RIVET_ENDPOINT) throw new Error("RIVET_ENDPOINT is missing, so the client would use its default port");

const tally = actor({
	state: { count: 0 },
	actions: {
		add: (c) => ++c.state.count,
		crash(_, text) {
			throw Object.assign(new TypeError(text, { cause: new Error("the cause") }), { headers: "a secret" });
		},
		refuse() {
			throw new UserError("refused");
		},
	},
});
const registry = setup({ use: { tally } });
// As RivetKit's adapter does under `next dev`.
registry.config.startEngine = true;

const page = async () => Response.json(await createClient().tally.getOrCreate(["of the page"]).add());
const fetch = (request) => (request.url.endsWith("/page") ? page() : registry.handler(request));
serve({ fetch, hostname: "127.0.0.1", port: Number(process.argv[2]), overrideGlobalObjects: false });
process.on("SIGTERM", () => process.exit());
