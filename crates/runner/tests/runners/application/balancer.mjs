// nginx in front of the three nodes, with the configuration of the manual. Only its addresses differ, and it has no TLS.
import { readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { assert, until } from "../lib/checks.mjs";
import { Gateway } from "../lib/gateway.mjs";

/** What the manual has the nodes set. */
export const BEHIND_BALANCER = ['http.trusted-proxies=["127.0.0.1"]'];

/** Uses one of the cluster's ten ports, and returns its URL. */
export async function startBalancer(cluster, repository) {
	const address = `127.0.0.1:${cluster.port + 7}`;
	let [, site] = readFileSync(join(repository, "docs/guide/balancers.md"), "utf8").match(/^```nginx\n([^]*?)^```/m);
	const changes = [
		...cluster.nodes.map(({ id, gateway }) => [`10.0.0.${id}:6420`, new URL(gateway.url).host]),
		["443 ssl", address],
		["https://clinch", "http://clinch"],
		[/^ *(proxy_)?ssl_.*\n/gm, ""],
	];
	for (const [from, to] of changes) {
		const changed = site.replaceAll(from, to);
		assert.ok(changed !== site, `the manual's configuration of nginx no longer has ${from}`);
		site = changed;
	}
	const folders = ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"].map((kind) => `${kind}_temp_path nginx-temp;`).join(" ");
	const main = "daemon off; master_process off; pid nginx.pid; error_log stderr; events {}";
	writeFileSync(join(cluster.dir, "nginx.conf"), `${main}\nhttp {\naccess_log off; ${folders}\n${site}}\n`);
	const nginx = cluster.launch("nginx", ["nginx", "-p", cluster.dir, "-c", "nginx.conf"]);
	const gateway = new Gateway(`http://${address}`);
	await until("nginx", async () => !nginx.isAlive || (await gateway.request("GET", "/ready")).outcome === "ok");
	assert.ok(nginx.isAlive, `nginx has ended: ${cluster.log("nginx")}`);
	return gateway.url;
}
