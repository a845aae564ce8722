// Follows the TypeScript tutorial from an empty folder: its commands in one shell, and its page in two tabs of Chromium. Needs the npm registry.
//   PROGRAM=target/debug/clinch node tutorial.mjs
// CHROMIUM names the browser (/usr/bin/chromium), PORT the first of ten ports (16590), and SHOTS a folder for a screenshot.
import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { dirname, join, resolve } from "node:path";
import { createInterface } from "node:readline";
import { setTimeout as pause } from "node:timers/promises";
import { chromium } from "playwright-core";

assert.ok(process.env.PROGRAM, "set PROGRAM to the file `clinch`");
const port = Number(process.env.PORT ?? 16590);
const text = readFileSync(new URL("../../../../docs/guide/tutorial-typescript.md", import.meta.url), "utf8");
const dir = mkdtempSync(join(tmpdir(), "clinch-tutorial-"));
const env = Object.fromEntries(Object.entries(process.env).filter(([name]) => !/^(CLINCH|RIVET)/.test(name)));
env.PATH = `${dirname(resolve(process.env.PROGRAM))}:${env.PATH}`;
const shell = spawn("bash", [], { cwd: dir, env, detached: true, stdio: ["pipe", "pipe", "inherit"] });
const lines = createInterface({ input: shell.stdout })[Symbol.asyncIterator]();
process.on("exit", () => process.kill(-shell.pid, "SIGKILL"));
setTimeout(() => assert.fail(`the tutorial has not ended: see ${dir}`), 900_000);

/** Returns the output of a command that must succeed. */
async function run(command) {
	console.log(`$ ${command}`);
	shell.stdin.write(`{ ${command}\n} </dev/null; echo "exit status $?"\n`);
	const output = [];
	while (!output.at(-1)?.startsWith("exit status ")) output.push((await lines.next()).value ?? "exit status unknown");
	assert.equal(output.pop(), "exit status 0", output.join("\n"));
	return output.join("\n");
}

const browser = await chromium.launch({ executablePath: process.env.CHROMIUM || "/usr/bin/chromium", args: ["--disable-gpu"] });
const tabs = [await browser.newPage(), await browser.newPage()];
const untilShown = (pattern) => Promise.all(tabs.map((tab) => tab.getByText(pattern).waitFor({ timeout: 120_000 })));

async function say(message) {
	await tabs[0].getByLabel("Message").fill(message);
	await tabs[0].keyboard.press("Enter");
}

/** What the reader does after the command that contains the key. */
const inBrowser = new Map(Object.entries({
	async disown() {
		const page = `http://127.0.0.1:${port + 9}`;
		while (!(await fetch(page).catch(() => undefined))?.ok) await pause(100);
		for (const tab of tabs) await tab.goto(page);
		await untilShown(/^ada: hello$/);
		await say("bob: hi");
		await untilShown(/^ada: hello\sbob: hi$/);
	},
	"node 1, pid": () => untilShown(/Connected to node [23]/),
	async "still here"() {
		await untilShown(/^ada: hello\sbob: hi\sada: still here$/);
		if (process.env.SHOTS) await tabs[1].screenshot({ path: join(process.env.SHOTS, "tutorial.png") });
	},
	"node [23], pid": () => untilShown(/Reconnecting/),
	async "history --gateway"() {
		await untilShown(/Connected/);
		await say("bob: back");
		await untilShown(/^ada: hello\sbob: hi\sada: still here\sbob: back$/);
	},
}));

for (const [, language, code] of text.replace(/642(\d)/g, (_, node) => port + Number(node)).matchAll(/```(\w+)\n(.*?)```/gs)) {
	if (language !== "console") {
		writeFileSync(join(dir, "chat", code.split(/\s/)[1]), code);
		continue;
	}
	for (const [, command, expected] of code.matchAll(/^\$ (.*)\n([^$].*)?/gm)) {
		const output = await run(command);
		if (expected) assert.equal(output, expected);
		const key = [...inBrowser.keys()].find((part) => command.includes(part));
		await inBrowser.get(key)?.();
		inBrowser.delete(key);
	}
}
assert.deepEqual([...inBrowser.keys()], [], "the page lacks these commands");
await run("rm -r test && sed -i 's/\"test\"/\"web\"/' tsconfig.json && node_modules/.bin/tsc");
await browser.close();
rmSync(dir, { recursive: true });
console.log("1 passed, 0 failed");
process.exit(0);
