// `clinch actors find --follow --into`, and the table that it fills.
import pg from "pg";
import { soon, unique } from "./checks.mjs";

export class Sink {
	#log = `sink-${unique()}`;

	/** Starts one that lasts as long as the scenario. `query` has the arguments of `find`. It asks node 1. */
	constructor(t, { postgres, table, query, url = `${postgres.url}?sslmode=disable` }) {
		Object.assign(this, { cluster: t.cluster, postgres, table, query, url });
		t.defer(() => this.kill());
		this.start();
	}

	start() {
		const command = [this.cluster.clinch, "actors", "find", ...this.query, "--follow", "--into", this.table, "--gateway", this.cluster.node(1).gateway.url];
		this.process = this.cluster.launch(this.#log, command, { CLINCH_POSTGRES_URL: this.url, CLINCH_LOG: "info,tokio_postgres=trace" });
	}

	kill() {
		return this.process.end("SIGKILL");
	}

	get said() {
		return this.cluster.log(this.#log);
	}

	/** Its exit status, and what it has said. */
	async end() {
		return `${await soon(`the end of the sink of ${this.table}`, this.process.exit)} ${this.said}`;
	}

	rows(columns = "id, key, data") {
		return this.postgres.rows(`SELECT ${columns} FROM ${this.table.split(".").map(pg.escapeIdentifier).join(".")} ORDER BY key, id`);
	}

	/** Whether its cursor says that the table has all writes before this time. */
	async isCurrentAt(time) {
		return (await this.postgres.rows("SELECT FROM clinch_cursors WHERE name = $1 AND current_at > $2", this.table, time)).length > 0;
	}
}
