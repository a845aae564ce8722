// A PostgreSQL server on loopback.
import { spawnSync } from "node:child_process";
import { chownSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import pg from "pg";
import { assert, soon, until } from "./checks.mjs";

const NOBODY = 65534;
// PostgreSQL refuses to run as root, and another user may be unable to enter the test's folder or TMPDIR.
const IS_ROOT = process.getuid() === 0;

export class Postgres {
	#cluster;
	#data;
	#settings;
	#process;
	#pool;

	/** Uses the ninth of the cluster's ten ports. */
	constructor(cluster) {
		this.#cluster = cluster;
		const port = cluster.port + 8;
		this.url = `postgres://shop@127.0.0.1:${port}/postgres`;
		this.#settings = [`port=${port}`, "listen_addresses=127.0.0.1", "unix_socket_directories=", "fsync=off", "dynamic_shared_memory_type=mmap"];
	}

	#launch(...command) {
		const asUser = IS_ROOT ? ["setpriv", "--reuid", NOBODY, "--regid", NOBODY, "--clear-groups"] : [];
		return this.#cluster.launch("postgres", [...asUser, ...command, "-D", this.#data], { LC_ALL: "C" });
	}

	#write(name, content) {
		writeFileSync(join(this.#data, name), content, { mode: 0o600 });
		if (IS_ROOT) chownSync(join(this.#data, name), NOBODY, NOBODY);
	}

	/** Creates a database, and starts it. `tls` has the files `certificate` and `key`. Users other than shop need a password. */
	async create(tls) {
		assert.ok(spawnSync("initdb", ["--version"]).status === 0, "initdb is missing: run .ci/tools");
		const data = (this.#data = mkdtempSync(join(IS_ROOT ? "/tmp" : this.#cluster.dir, "clinch-postgres-")));
		process.on("exit", () => rmSync(data, { recursive: true, force: true, maxRetries: 5 }));
		if (IS_ROOT) chownSync(data, NOBODY, NOBODY);
		const status = await soon("initdb", this.#launch("initdb", "--username=shop", "--auth=trust", "--encoding=UTF8", "--no-sync").exit);
		assert.ok(status === 0, `initdb has failed: ${this.#cluster.log("postgres")}`);
		this.#write("pg_hba.conf", "host all shop 127.0.0.1/32 trust\nhost all all 127.0.0.1/32 scram-sha-256\n");
		if (tls) {
			this.#write("server.crt", readFileSync(tls.certificate));
			this.#write("server.key", readFileSync(tls.key));
			this.#settings.push("ssl=on");
		}
		this.#pool = new pg.Pool({ connectionString: this.url, allowExitOnIdle: true }).on("error", () => {});
		await this.start();
	}

	async start() {
		this.#process = this.#launch("postgres", ...this.#settings.flatMap((setting) => ["-c", setting]));
		await until("PostgreSQL", () => this.rows("SELECT 1"));
	}

	async rows(sql, ...values) {
		return (await this.#pool.query(sql, values)).rows;
	}

	/** As a crash. After SIGKILL, PostgreSQL would leave its shared memory behind. */
	async kill() {
		await this.#process?.end("SIGQUIT");
	}
}
