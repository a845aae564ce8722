// Rivet's own engine from npm, on loopback and without telemetry, as the source of an import.
import { existsSync, mkdirSync, readFileSync, writeFileSync } from "node:fs";
import { createRequire } from "node:module";
import { join } from "node:path";
import { assert, sleep, unique, until } from "./checks.mjs";
import { program } from "./cluster.mjs";
import { Gateway } from "./gateway.mjs";

const TOKEN = "the-secret-of-rivet";
/** How long the engine waits for a killed runner. By default that is up to 40 s. */
const LOST_MS = 10_000;
/** Rivet 2 doubles an actor's backoff whenever it finds no runner for it. After three stops of its runner, a call would wait for minutes. */
const BACKOFF = { reschedule_backoff_max_exponent: 0 };
/** Without these, Rivet 3 does not start on a disk that is nine tenths full. */
const DISK = { log_shard: { max_disk_bytes: 2 ** 33 }, cold_store: { disk_cache_bytes: 2 ** 30 } };

/** Calls an action by the actor's id, at either engine. */
export const callById = async (gateway, id, action, ...args) => (await gateway.must("POST", `/gateway/${id}/action/${action}`, { args }, gateway.token && { "x-rivet-token": gateway.token })).output;

/** Retries calls, because Rivet's engine may pass one to an actor that is going to sleep, where it fails with one of several errors. */
class RivetGateway extends Gateway {
	async request(method, path, ...rest) {
		for (let attempt = 1; ; attempt++) {
			const answer = await super.request(method, path, ...rest);
			if (answer.status < 500 || !path.startsWith("/gateway/") || attempt === 5) return answer;
			await sleep(200);
		}
	}
}

export class Rivet {
	#runners = [];

	/** An engine that lasts as long as the scenario, on three of the ports of its cluster. */
	static async start(t, version) {
		const [name, port, is3] = [`rivet-${unique()}`, t.cluster.port + 5, version.startsWith("3.")];
		const folder = (part) => (mkdirSync(join(t.cluster.dir, name, part), { recursive: true }), join(t.cluster.dir, name, part));
		const [guard, api_peer, metrics] = [0, 1, 2].map((index) => ({ host: "127.0.0.1", port: port + index }));
		const storage = is3
			? { storage: { log_directory: folder("log"), auto_provision_partitions: true, balancing: { enabled: false }, ...DISK }, object_storage: { primary: { file_system: { path: folder("objects") } } } }
			: { file_system: { path: folder("data") } };
		const lost = t.isThorough ? {} : { [is3 ? "node_lost_threshold" : "envoy_lost_threshold"]: LOST_MS };
		const pegboard = is3 ? lost : { ...lost, ...BACKOFF };
		// Without `worker_cpu_max` it starts no actors on a busy machine.
		const config = { guard, api_peer, metrics, ...storage, pegboard, auth: { admin_token: TOKEN }, telemetry: { enabled: false }, runtime: { worker_cpu_max: 1e6 } };
		const file = join(folder(""), "config.json");
		writeFileSync(file, JSON.stringify(config));
		const engine = createRequire(import.meta.url).resolve(`rivet-engine-${version}-${process.arch}/rivet-engine`);
		const rivet = Object.assign(new Rivet(), { t, version, is3, gateway: new RivetGateway(`http://127.0.0.1:${port}`, { token: TOKEN }) });
		rivet.process = t.cluster.launch(name, [engine, ...(is3 ? [] : ["start"]), "--config", file]);
		t.defer(() => rivet.process.end("SIGKILL"));
		await until("Rivet's engine", async () => !rivet.process.isAlive || (await rivet.gateway.must("GET", "/namespaces")).namespaces.length > 0);
		assert.ok(rivet.process.isAlive, `Rivet's engine has ended: ${t.cluster.log(name)}`);
		return rivet;
	}

	addNamespace(name) {
		return until("a namespace at Rivet", () => this.gateway.must("POST", "/namespaces", { name, display_name: this.is3 ? undefined : name }));
	}

	setPool({ namespace = "default", pool = "default" }, settings = { normal: {} }) {
		const [route, body] = this.is3 ? ["pools", {}] : ["runner-configs", { datacenters: { default: settings } }];
		return until("a pool at Rivet", () => this.gateway.must("PUT", `/${route}/${pool}?namespace=${namespace}`, body));
	}

	async startRunner(side, { namespace = "default", pool = "default", rivetkit = this.version } = {}) {
		await this.setPool({ namespace, pool });
		const variables = { SIDE: side, RIVET_ENDPOINT: this.gateway.url, RIVET_TOKEN: TOKEN, RIVET_NAMESPACE: namespace, RIVET_POOL: pool, RIVET_RUN_SERVICES: "0" };
		const runner = this.t.cluster.launch("runner-at-rivet", program({ rivetkit, actors: "imported" }), variables);
		this.t.defer(() => runner.end("SIGKILL"));
		const list = this.is3 ? "nodes" : rivetkit === "2.2.1" ? "runners" : "envoys";
		const path = this.is3 ? `/pools/${pool}/nodes?namespace=${namespace}` : `/${list}?namespace=${namespace}&name=${pool}`;
		const isListed = async () => (await this.gateway.must("GET", path))[list].length > 0;
		await until("a runner at Rivet", isListed);
		this.#runners.push(async () => {
			// Up to 2.2.1, the process stays after its actors have stopped.
			await (rivetkit === "2.2.1" ? runner.signal("SIGTERM") : runner.end("SIGTERM"));
			await until("the end of a runner at Rivet", async () => !(await isListed()));
		});
	}

	stopRunners() {
		return Promise.all(this.#runners.splice(0).map((stop) => stop()));
	}

	/** Returns the id of a new actor with this serialized key. Its input is 42. */
	async create(name, key, { namespace = "default", pool = "default" } = {}) {
		const body = { name, key, input: "GCo=", runner_name_selector: pool, crash_policy: "sleep" };
		// Rivet 3 refuses requests for a while after its start.
		return (await until("a new actor at Rivet", () => this.gateway.must("POST", `/actors?namespace=${namespace}`, body))).actor.actor_id;
	}

	/** Rivet 3 lists a change a moment later. */
	untilListed(id, isListed, namespace = "default") {
		const has = async () => (await this.gateway.must("GET", `/actors?namespace=${namespace}&name=keeper`)).actors.some((actor) => actor.actor_id === id);
		return until(`the change of ${id} in Rivet's list`, async () => (await has()) === isListed);
	}

	async destroy(id, namespace = "default") {
		await this.gateway.must("DELETE", `/actors/${id}?namespace=${namespace}`);
		await this.untilListed(id, false, namespace);
	}

	/** Starts `clinch import rivet`. `rows` reads its table of ids, and `ends` checks its exit status and returns its output. */
	import(...flags) {
		const [{ cluster }, name] = [this.t, `import-${unique()}`];
		const ids = join(cluster.dir, `${(this.table ??= name)}.jsonl`);
		const command = [cluster.clinch, "import", "rivet", "--from", this.gateway.url, "--gateway", cluster.gateway.url, "--ids", ids, ...flags];
		const run = cluster.launch(name, command, { RIVET_TOKEN: TOKEN });
		this.t.defer(() => run.end("SIGKILL"));
		const output = () => cluster.log(name);
		const rows = () => (existsSync(ids) ? readFileSync(ids, "utf8").split("\n").slice(0, -1).map((line) => JSON.parse(line)) : []);
		const ends = async (status) => {
			assert.equal(await run.exit, status, `the exit status after ${output()}`);
			assert.ok(!JSON.stringify([output(), rows()]).includes(TOKEN), "the token is not shown");
			return output();
		};
		return Object.assign(run, { output, rows, ends, newIds: () => Object.fromEntries(rows().map((row) => [row.old, row.new])) });
	}
}
