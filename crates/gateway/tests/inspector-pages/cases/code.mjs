// The files of the pages: the linter, the type checker, and the arithmetic of the charts.
import assert from "node:assert/strict";
import { spawnSync } from "node:child_process";
import { readFileSync } from "node:fs";
import { join } from "node:path";
import { fileURLToPath } from "node:url";

const here = fileURLToPath(new URL("..", import.meta.url));
const pages = process.env.PAGES ?? join(here, "../../src/routes/inspector/pages");

function run(tool, args, cwd) {
	const { status, stdout, stderr } = spawnSync(join(here, "node_modules/.bin", tool), args, { cwd, encoding: "utf8" });
	assert.equal(status, 0, `${stdout}${stderr}`);
}

export default {
	"eslint finds nothing in the pages and in these tests"() {
		for (const folder of [pages, here]) run("eslint", ["--config", join(here, "eslint.config.mjs"), "--max-warnings", "0", "."], folder);
	},

	"tsc finds nothing in the pages"() {
		const options = "--allowJs --checkJs --strict --noEmit --skipLibCheck --target es2023 --lib es2023,dom,dom.iterable --module es2022";
		run("tsc", [...options.split(" "), "--typeRoots", "none", "app.js"], pages);
	},

	"tsc finds nothing in the test of the manual"() {
		run("tsc", "--allowJs --checkJs --strict --noEmit --skipLibCheck --target es2025 --module nodenext --types node manual.mjs".split(" "), here);
	},

	async "rates leave out a node that is missing or has restarted, and never jump"() {
		// Node.js takes a file with this ending for a script, not for a module.
		const { Series, quantile } = await import(`data:text/javascript,${encodeURIComponent(readFileSync(join(pages, "js/rates.js"), "utf8"))}`);
		const node = (id, incarnation, countedMs, calls) => ({ id, incarnation, countedMs, types: [{ name: "counter", calls, errors: calls / 10, latency: [[id, calls]] }] });
		const series = new Series();
		const add = (second, other) => {
			series.add({ at: second * 1000, nodes: [node(1, 1, second * 1000, second * 100), other] });
			const { all, missing } = series.points.at(-1) ?? {};
			return all && [all.calls, all.errors, missing];
		};
		assert.equal(add(1, node(2, 1, 50_000, 9000)), undefined, "one report is no rate");
		assert.deepEqual(add(2, node(2, 1, 52_000, 9600)), [400, 40, []], "each node has its own clock");
		assert.deepEqual([0.125, 0.625].map((part) => quantile(series.points[0].all, part, [1000, 2000, 4000])), [1.5, 3]);
		assert.deepEqual(add(3, { id: 2, missing: "silent" }), [100, 10, [2]]);
		assert.deepEqual(add(4, node(2, 1, 54_000, 10_000)), [300, 30, []], "the calls of two seconds are not those of one");
		assert.deepEqual(add(5, node(2, 2, 55_000, 20)), [100, 10, [2]], "a new incarnation");
		assert.deepEqual(add(6, node(2, 2, 56_000, 70)), [150, 15, []]);
		for (let second = 7; second < 1000; second++) add(second, { id: 2, missing: "silent" });
		assert.equal(series.points.length, 301, "five minutes are kept");
	},
};
