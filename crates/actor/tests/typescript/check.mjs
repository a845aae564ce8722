// Compiles right.ts and wrong.ts and checks the errors of the compiler. Ends with `N passed, N failed`.
import { spawnSync } from "node:child_process";
import { readFileSync } from "node:fs";
import { join } from "node:path";

const here = import.meta.dirname;
const options = "--strict --noEmit --skipLibCheck --module nodenext --target es2025 --lib es2025,dom --pretty false".split(" ");
let passed = 0;
let failed = 0;

function check(what, ok, details) {
	ok ? passed++ : failed++;
	if (!ok) console.log(`FAIL ${what}\n${details}`);
}

// The compiler errors, with their lines and whether they are in this file.
function errors(file) {
	const tsc = spawnSync(join(here, "node_modules/.bin/tsc"), [...options, file], { cwd: here, encoding: "utf8" });
	if (tsc.error) throw tsc.error;
	// The further lines of an error are indented.
	return `${tsc.stdout}${tsc.stderr}`.split(/\n(?! )/).filter(Boolean).map((text) => {
		const [, name, line, code] = text.match(/^(.+?)\((\d+),\d+\): error (TS\d+)/) ?? [];
		return { own: name === file, line: line - 1, code, text };
	});
}

const right = errors("right.ts");
check("right.ts compiles", right.length === 0, right.map((e) => e.text).join("\n"));

const wrong = errors("wrong.ts");
check("nothing but wrong.ts has errors", wrong.every((e) => e.own), wrong.map((e) => e.text).join("\n"));
readFileSync(join(here, "wrong.ts"), "utf8").split("\n").forEach((text, line) => {
	const expected = text.match(/\/\/ (TS\d+)$/)?.[1];
	const found = wrong.filter((e) => e.own && e.line === line);
	if (expected === undefined && found.length === 0) return;
	const same = found.length === 1 && found[0].code === expected;
	check(`wrong.ts:${line + 1} ${text}`, same, found.map((e) => e.text).join("\n") || "compiles");
});

console.log(`${passed} passed, ${failed} failed`);
process.exit(failed === 0 ? 0 : 1);
