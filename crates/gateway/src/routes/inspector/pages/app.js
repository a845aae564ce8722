// The pages of the inspector. All data comes from routes of the gateway that serves them, with the token that the user enters. Only
// this page keeps the token, until the user leaves it. Data of actors is set as text and never becomes markup.

const base = new URL("../../", location.href);
const main = document.querySelector("main");
const form = document.querySelector("#access");
const PAGE = 50;

// Not in the storage of the browser, because pages that actors serve have the same origin and could read it there.
const access = { token: "", namespace: "default" };

/** Sends a request to the gateway. Throws an error with its message if the gateway refuses the request. */
async function ask(path, method = "GET", body = undefined) {
	const headers = {};
	// A login proxy in front of the gateway may need cookies and the header `authorization` for itself.
	if (access.token) headers["x-rivet-token"] = access.token;
	if (body !== undefined) headers["content-type"] = "application/json";
	let response;
	try {
		response = await fetch(new URL(path, base), { method, body, headers, cache: "no-store", credentials: "same-origin" });
	} catch (error) {
		throw new Error(`The gateway was not reached: ${error.message}`);
	}
	const text = await response.text();
	let value;
	try {
		value = JSON.parse(text);
	} catch {
		throw new Error(`${response.status}: ${text.slice(0, 200)}`);
	}
	if (!response.ok) throw new Error(`${response.status} ${value.group}.${value.code}: ${value.message}`);
	return value;
}

/** Makes an element. Strings among the children become text, never markup. */
function el(tag, attributes = {}, ...children) {
	const made = document.createElement(tag);
	for (const [name, value] of Object.entries(attributes)) {
		if (typeof value === "function") made.addEventListener(name, value);
		else if (value !== false && value !== undefined) made.setAttribute(name, value === true ? "" : value);
	}
	made.append(...children.flat(Infinity));
	return made;
}

const pretty = (value) => JSON.stringify(value, null, 2) ?? "undefined";
const brief = (value) => JSON.stringify(value) ?? "";
const exactly = (ms) => new Date(Number(ms)).toISOString().replace("T", " ").replace("Z", " UTC");
const time = (ms) => exactly(ms).replace(/\.\d+/, "");
const problem = (error) => el("p", { role: "alert" }, error.message);
const listed = (values) => (Array.isArray(values) ? values : []);
const plain = (value) => (value === null || value === undefined ? "" : typeof value === "object" ? brief(value) : String(value));

/** A table without the columns that are empty in every row. */
function table(label, heads, rows) {
	if (!rows.length) return el("p", { class: "faint" }, "None.");
	const used = heads.map((_, column) => rows.some((row) => row[column] instanceof Node || plain(row[column]) !== ""));
	[heads, ...rows] = [heads, ...rows].map((row) => row.filter((_, column) => used[column]));
	const cell = (content) => (content instanceof HTMLTableCellElement ? content : el("td", {}, content instanceof Node ? content : plain(content)));
	const head = el("thead", {}, el("tr", {}, heads.map((text) => el("th", { scope: "col" }, text))));
	return el("div", { class: "scroll" }, el("table", { "aria-label": label }, head, el("tbody", {}, rows.map((row) => el("tr", {}, row.map(cell))))));
}

const code = (value) => el("td", { class: "code" }, plain(value));
const facts = (pairs) => el("dl", {}, pairs.filter(([, value]) => value !== undefined && value !== "").map(([name, value]) => [el("dt", {}, name), el("dd", {}, value instanceof Node ? value : plain(value))]));
const section = (title, ...children) => el("section", { "aria-label": title }, el("h3", {}, title), children);
const bar = (title) => el("div", { class: "bar" }, el("h2", {}, title), el("button", { type: "button", click: () => show() }, "Refresh"));

/** Runs the work of a button. The button is disabled meanwhile, and an error is shown beside it. */
async function during(button, said, work) {
	button.disabled = true;
	said.className = "";
	said.textContent = "";
	try {
		said.textContent = (await work()) ?? "";
	} catch (error) {
		said.className = "bad";
		said.textContent = error.message;
	} finally {
		button.disabled = false;
	}
}

/** Asks the user to confirm. */
function sure(question, label) {
	const dialog = document.querySelector("#sure");
	// One question at a time, so that a click never confirms another question than the one that the user has read.
	if (dialog.open) return Promise.resolve(false);
	dialog.querySelector("#question").textContent = question;
	dialog.querySelector("#yes").textContent = label;
	dialog.returnValue = "";
	dialog.showModal();
	return new Promise((resolve) => dialog.addEventListener("close", () => resolve(dialog.returnValue === "yes"), { once: true }));
}

function warnings(all) {
	const rows = listed(all).map((warning) => [warning.code, warning.message ?? plain(warning)]);
	return rows.length ? [section("Warnings", table("Warnings", ["Kind", "What"], rows))] : [];
}

async function cluster() {
	const all = await ask("cluster");
	const regions = listed(all.regions).length > 1 ? all.regions : [];
	const regionOf = (list, id) => regions.find((region) => region[list].includes(id))?.name;
	const stateOfNode = ({ state, replicas }) => (state === "draining" ? `draining, replicas left: ${replicas}` : plain(state));
	const nodes = listed(all.nodes).map((node) => [
		node.id, el("span", { class: node.state === "up" ? "good" : "bad" }, stateOfNode(node)), regionOf("nodes", node.id), node.address,
		node.gateway, node.zone, node.owned, node.replicas, node.incarnation, node.codeVersion,
	]);
	const ids = (nodes) => listed(nodes).join(", ");
	// Before the group of a shard has formed, nothing is copied.
	const copied = ({ replicas, voters }) => (listed(voters).length ? listed(replicas).filter((node) => !voters.includes(node)) : []);
	const shards = listed(all.shards).map((shard) => [
		shard.id, regionOf("shards", shard.id), shard.owner ?? el("span", { class: "bad" }, "unknown"), shard.preferred, ids(shard.voters),
		ids(shard.replicas), ids(copied(shard)), shard.id === all.split?.from ? all.split.to : "", shard.epoch,
	]);
	const regionRows = regions.map((region) => [region.name, region.id, ids(region.nodes), region.shards.length]);
	return [
		bar(all.name ? `Cluster ${all.name}` : "Cluster"),
		section("Facts", facts([["Id", all.cluster], ["As seen by node", all.node], ["Shards are placed", all.formed], ["Version of its state", all.version]])),
		...(regions.length ? [section("Regions", table("Regions", ["Region", "Number", "Nodes", "Shards"], regionRows))] : []),
		section("Nodes", table("Nodes", ["Node", "State", "Region", "Address", "Gateway", "Zone", "Owns", "Replicas", "Start", "Code"], nodes)),
		section("Shards", table("Shards", ["Shard", "Region", "Owner", "Preferred", "Voters", "Should be on", "Being copied to", "Being split into", "Epoch"], shards)),
	];
}

/** The list of actors. `name`, `key` and `cursor` are in the URL, so that bookmarks and the back button work. */
async function actors(_, query) {
	const name = query.get("name") ?? "";
	const names = Object.keys((await ask(`actors/names?${new URLSearchParams({ namespace: access.namespace })}`)).names ?? {});
	const link = (values) => `#/actors?${new URLSearchParams(values)}`;
	const id = el("input", { name: "id", size: 34, pattern: "[0-9a-f]{32}", title: "32 hexadecimal digits" });
	const find = el("form", { "aria-label": "Find actors", submit: (event) => {
		event.preventDefault();
		const { name, key } = Object.fromEntries(new FormData(event.target));
		location.hash = link(key ? { name, key } : { name });
	} },
		el("label", {}, "Name", el("select", { name: "name" }, names.map((each) => el("option", { selected: each === name }, each)))),
		el("label", {}, "Key", el("input", { name: "key", placeholder: "any", value: query.get("key") ?? "" })),
		el("button", {}, "Find"));
	const open = el("form", { "aria-label": "Open an actor", submit: (event) => {
		event.preventDefault();
		location.hash = `#/actor/${id.value}`;
	} }, el("label", {}, "Id", id), el("button", {}, "Open"));
	const parts = [bar("Actors"), section("Find", find), section("By id", open)];
	if (!name) return parts;
	const asked = new URLSearchParams({ namespace: access.namespace, name, limit: PAGE });
	for (const part of ["key", "cursor"]) if (query.get(part)) asked.set(part, query.get(part));
	const page = await ask(`actors?${asked}`);
	const rows = listed(page.actors).map((actor) => [
		el("a", { href: `#/actor/${actor.actor_id}` }, actor.key), actor.status, actor.datacenter, time(actor.create_ts), code(actor.actor_id),
	]);
	const next = page.pagination?.cursor;
	return [
		...parts,
		...warnings(page.warnings),
		section(`Actors ${name}`, table(`Actors ${name}`, ["Key", "Status", "Region", "Created", "Id"], rows),
			el("p", {}, next ? el("a", { href: link({ name, cursor: next }) }, "Next page") : "")),
	];
}

/** Shows the state of an actor, and replaces it as a whole. An edit of the user is not overwritten by a refresh. */
function stateOf(of, refresh) {
	const text = el("textarea", { "aria-label": "State", rows: 6, spellcheck: "false" });
	const said = el("output", { role: "status" });
	const button = el("button", { type: "button", click: () => during(button, said, async () => {
		JSON.parse(text.value);
		const now = pretty((await ask(`${of}/state`)).state);
		if (now !== known && !(await sure(`The state has changed since it was shown here. It is now\n${now}\nReplace it anyway?`, "Replace"))) return "Not saved.";
		await ask(`${of}/state`, "PATCH", `{"state":${text.value}}`);
		known = text.value;
		await refresh();
		return "Saved.";
	}) }, "Save");
	let known;
	let wasWithout = false;
	const update = (summary) => {
		const has = summary.isStateEnabled === true;
		const untouched = known === undefined || text.value === known;
		if (untouched) text.value = known = pretty(summary.state);
		text.disabled = button.disabled = !has;
		const unknown = summary.crash ? "Not known as long as it cannot be woken." : "This actor has no state.";
		if (!has) said.textContent = unknown;
		else if (wasWithout) said.textContent = "";
		wasWithout = !has;
	};
	return { part: section("State", text, el("p", {}, button), said), update };
}

function actionsOf(of, refresh) {
	const name = el("select", { name: "action", "aria-label": "Action" });
	const args = el("textarea", { "aria-label": "Arguments", rows: 3, spellcheck: "false" }, "[]");
	const said = el("output", { role: "status" });
	const answer = el("pre", { "aria-label": "Answer" });
	const button = el("button", {}, "Call");
	const call = (event) => {
		event.preventDefault();
		answer.textContent = "";
		during(button, said, async () => {
			if (!Array.isArray(JSON.parse(args.value))) throw new Error("Arguments are a JSON array.");
			try {
				answer.textContent = pretty((await ask(`${of}/action/${encodeURIComponent(name.value)}`, "POST", `{"args":${args.value}}`)).output);
			} finally {
				await refresh();
			}
		});
	};
	const update = ({ rpcs }) => {
		if (!name.options.length) name.append(...listed(rpcs).map((each) => el("option", {}, each)));
	};
	const inside = el("form", { submit: call }, el("label", {}, "Action", name), el("label", { class: "wide" }, "Arguments, a JSON array", args), button);
	return { part: section("Actions", inside, said, answer), update };
}

/** A value of SQL. The gateway writes large integers and bytes as a marker and a text. */
function sqlCell(value) {
	if (value === null) return el("td", { class: "code faint" }, "NULL");
	if (!Array.isArray(value)) return code(value);
	if (value[0] === "$BigInt") return code(value[1]);
	return code(`x'${Array.from(atob(value[1]), (byte) => byte.charCodeAt(0).toString(16).padStart(2, "0")).join("")}'`);
}

/** Runs SQL in the database of an actor. A statement can write only if the user allows it. */
function databaseOf(of, refresh) {
	const SHOWN = 1000;
	const sql = el("textarea", { "aria-label": "SQL", rows: 3, spellcheck: "false", required: true }, "SELECT name, sql FROM sqlite_schema");
	const writes = el("input", { type: "checkbox", name: "writes" });
	const button = el("button", {}, "Run");
	const said = el("output", { role: "status" });
	const place = el("div");
	const run = (event) => {
		event.preventDefault();
		place.replaceChildren();
		during(button, said, async () => {
			const { columns, rows, changes } = await ask(`${of}/database/${writes.checked ? "execute" : "query"}`, "POST", JSON.stringify({ sql: sql.value }));
			if (rows.length) place.append(table("Rows", columns, rows.slice(0, SHOWN).map((row) => columns.map((name) => sqlCell(row[name])))));
			await refresh();
			const count = (number) => `${number} ${number === 1 ? "row" : "rows"}`;
			return columns.length ? `${count(rows.length)}${rows.length > SHOWN ? `, the first ${SHOWN} are shown` : ""}.` : `${count(changes)} changed.`;
		});
	};
	const inside = el("form", { submit: run }, el("label", { class: "wide" }, "Statement", sql), button, el("label", { class: "check" }, writes, "Allow changes"));
	return { part: section("Database", inside, said, place), update: () => {} };
}

function connectionsOf() {
	const place = el("div");
	const update = ({ connections }) => {
		const rows = listed(connections).map(({ id, type, details = {} }) => [
			code(id), type, code(details.params), code(details.state), listed(details.subscriptions).join(", "),
		]);
		place.replaceChildren(table("Connections", ["Id", "Kind", "Parameters", "State", "Listens to"], rows));
	};
	return { part: section("Connections", place), update };
}

function queueOf(of, refresh) {
	const place = el("div");
	const said = el("output", { role: "status" });
	const name = el("input", { name: "queue", required: true });
	const body = el("textarea", { "aria-label": "Message", rows: 2, spellcheck: "false" }, "null");
	const add = el("button", {}, "Add");
	const push = (event) => {
		event.preventDefault();
		during(add, said, async () => {
			JSON.parse(body.value);
			const { id } = await ask(`${of}/queue`, "POST", `{"name":${JSON.stringify(name.value)},"body":${body.value}}`);
			await refresh();
			return `Message ${id} added.`;
		});
	};
	const empty = el("button", { type: "button", class: "danger", click: () => during(empty, said, async () => {
		if (!(await sure("Remove all messages from the queues of this actor, except those that are being processed?", "Empty"))) return "";
		const { removed } = await ask(`${of}/queue`, "DELETE");
		await refresh();
		return `${removed} removed.`;
	}) }, "Empty the queues");
	const update = ({ queue = {} }) => {
		const { size = 0, maxSize, truncated, messages } = queue ?? {};
		const rows = listed(messages).map((message) => [message.id, message.name, time(message.createdAtMs)]);
		const count = `${size}${maxSize ? ` of at most ${maxSize}` : ""} messages${truncated ? `, the first ${rows.length} are shown` : ""}.`;
		place.replaceChildren(el("p", {}, count), ...(rows.length ? [table("Queue", ["Message", "Queue", "Added"], rows)] : []));
	};
	const inside = el("form", { submit: push }, el("label", {}, "Queue", name), el("label", { class: "wide" }, "Message, JSON", body), add, empty);
	return { part: section("Queues", place, inside, said), update };
}

/** A time span for people: `250 ms`, `3.2 s`, `5.0 min`. */
function duration(ms) {
	const [size, unit] = [[86_400_000, "d"], [3_600_000, "h"], [60_000, "min"], [1000, "s"]].find(([size]) => ms >= size) ?? [];
	return size ? `${(ms / size).toFixed(1)} ${unit}` : `${Math.max(ms, 0)} ms`;
}

/** The operations of a run, each with a bar from its beginning to its end. */
function timeline(run) {
	const entries = listed(run.entries);
	const first = run.omitted ? entries[0]?.beganMs : run.beganMs;
	const last = run.endedMs ?? Math.max(Date.now(), ...entries.map((entry) => entry.endedMs ?? entry.beganMs));
	const percent = (ms) => `${(100 * Math.max(ms, 0)) / Math.max(last - first, 1)}%`;
	const rows = entries.map((entry) => {
		const took = (entry.endedMs ?? last) - entry.beganMs;
		const bar = el("span", { class: entry.status, title: exactly(entry.beganMs) });
		// Not by the attribute, which the content security policy forbids.
		Object.assign(bar.style, { left: `min(${percent(entry.beganMs - first)}, 100% - 4px)`, width: percent(took) });
		const notes = [
			entry.attempts > 1 && `${entry.attempts} attempts`,
			entry.rounds !== null && `${entry.rounds} rounds`,
			entry.winner !== null && `branch ${entry.winner} won`,
			entry.timedOut && "timed out",
			entry.status === "waiting" && entry.untilMs !== null && `until ${time(Math.min(entry.untilMs, 8e15))}`,
			entry.value !== null && brief(entry.value),
			entry.error,
		];
		return [entry.name, entry.kind, entry.status, el("td", { class: "track" }, el("div", {}, bar)), duration(took), notes.filter(Boolean).join(" · ")];
	});
	return table(`Timeline of ${run.name}`, ["Operation", "Kind", "Status", "Timeline", "Took", "More"], rows);
}

/** The latest run of each workflow, with the commands that fit its status. */
function workflowsOf(of, refresh) {
	const place = el("div");
	const said = el("output", { role: "status" });
	const part = section("Workflows", place, said);
	const command = ({ name }, path, label, question) => {
		const button = el("button", { type: "button", class: question ? "danger" : undefined, click: () => during(button, said, async () => {
			if (question && !(await sure(question, label))) return "";
			const { changed } = await ask(`${of}/workflow/${path}`, "POST", JSON.stringify({ name }));
			await refresh();
			return changed ? "Accepted." : `There is nothing to ${path}.`;
		}) }, label);
		return button;
	};
	const shown = (run) => {
		const is = (...all) => all.includes(run.status);
		const again = is("failed", "cancelled") ? `Start ${run.name} again, with the same arguments? All its steps run again.` : undefined;
		const buttons = [
			!is("done") && command(run, "retry", "Retry", again),
			is("running", "parked") && command(run, "cancel", "Cancel the run", `Cancel ${run.name}, and undo its steps?`),
			is("parked", "undoing") && command(run, "discard", "Discard", `End ${run.name} without undoing its steps?`),
		];
		return el("div", { class: "run" },
			facts([
				["Workflow", `${run.name}, version ${run.version}`],
				["Status", el("span", { class: is("done") ? "good" : is("failed", "parked") ? "bad" : undefined }, run.status)],
				["Parked", run.parked ?? undefined], ["Error", run.error ?? undefined], ["Began", time(run.beganMs)],
				["Not shown", run.omitted ? `${run.omitted} earlier operations` : undefined],
			]),
			timeline(run),
			el("p", {}, buttons.filter(Boolean)));
	};
	const update = ({ isWorkflowEnabled, workflowHistory }) => {
		const runs = listed(workflowHistory);
		// The history of a TypeScript actor has another shape.
		part.hidden = !isWorkflowEnabled || !Array.isArray(workflowHistory);
		place.replaceChildren(...(runs.length ? runs.map(shown) : [el("p", { class: "faint" }, "None was started.")]));
	};
	return { part, update };
}

/** All spans in the traces: the objects with a start time, at any depth. */
function spansIn(value) {
	if (value === null || typeof value !== "object") return [];
	if (value.startTimeUnixNano !== undefined) return [value];
	return Object.values(value).flatMap(spansIn);
}

function turnsOf(of) {
	const place = el("div");
	const attribute = ({ key, value = {} }) => `${key}=${plain(Object.values(value)[0])}`;
	const row = (span) => {
		const [start, end] = [BigInt(span.startTimeUnixNano), BigInt(span.endTimeUnixNano ?? span.startTimeUnixNano)];
		return [span.name, exactly(start / 1_000_000n), `${Number(end - start) / 1e6} ms`, code(listed(span.attributes).map(attribute).join(" ")), plain(span.status?.message ?? "")];
	};
	const update = async () => {
		const traces = await ask(`${of}/traces`);
		const spans = spansIn(traces.otlp);
		const raw = listed(traces.otlp).length ? el("pre", {}, pretty(traces.otlp)) : el("p", { class: "faint" }, "None.");
		place.replaceChildren(spans.length ? table("Recent turns", ["Turn", "Began", "Took", "More", "Error"], spans.map(row)) : raw);
	};
	return { part: section("Recent turns", place), update };
}

function endOf(id, label) {
	const said = el("output", { role: "status" });
	const button = el("button", { type: "button", class: "danger", click: () => during(button, said, async () => {
		if (!(await sure(`Destroy ${label}? Its state, its KV entries, schedules and messages are gone for ever.`, "Destroy"))) return "";
		await ask(`actors/${id}?${new URLSearchParams({ namespace: access.namespace })}`, "DELETE");
		await show();
		return "";
	}) }, "Destroy this actor");
	return section("End", button, said);
}

async function actor([id]) {
	const of = `gateway/${encodeURIComponent(id)}/inspector`;
	const known = new URLSearchParams({ namespace: access.namespace, actor_ids: id });
	// The inspector token of an actor opens that actor, but not the list.
	const [summary, found] = await Promise.all([ask(`${of}/summary`), ask(`actors?${known}`).catch(() => ({}))]);
	const [info = {}] = listed(found.actors);
	const label = info.name ? `${info.name} ${info.key}` : id;
	const refresh = async () => {
		const now = await ask(`${of}/summary`);
		await Promise.all(parts.map((part) => part.update(now)));
	};
	const parts = [workflowsOf(of, refresh), stateOf(of, refresh), actionsOf(of, refresh), connectionsOf(), queueOf(of, refresh), turnsOf(of)];
	// TypeScript actors have no route that only reads, and their summary has no status.
	if (summary.isDatabaseEnabled === true && summary.status !== undefined) parts.splice(2, 0, databaseOf(of, refresh));
	await Promise.all(parts.map((part) => part.update(summary)));
	const crash = summary.crash ?? info.crash;
	return [
		bar(label),
		section("Facts", facts([
			["Name", info.name], ["Key", info.key], ["Id", el("code", {}, id)], ["Status", summary.status ?? info.status],
			["Region", info.datacenter], ["Crashed", crash ? brief(crash) : undefined], ["Created", info.create_ts === undefined ? undefined : time(info.create_ts)],
		])),
		...warnings(summary.warnings),
		...parts.map(({ part }) => part),
		endOf(id, label),
	];
}

const pages = { cluster, actors, actor };
let shown = 0;

/** Shows the page for the URL, unless the user has left it before its data came. */
async function show() {
	const mine = ++shown;
	const [path, query = ""] = location.hash.slice(1).split("?");
	const [name = "actors", ...rest] = path.split("/").filter(Boolean);
	for (const link of document.querySelectorAll("nav a")) {
		if (link.hash === `#/${name}`) link.setAttribute("aria-current", "page");
		else link.removeAttribute("aria-current");
	}
	main.setAttribute("aria-busy", "true");
	let content;
	try {
		if (!Object.hasOwn(pages, name)) throw new Error(`There is no page ${name}.`);
		content = await pages[name](rest.map(decodeURIComponent), new URLSearchParams(query));
	} catch (error) {
		content = [bar("Not shown"), problem(error)];
	}
	if (mine !== shown) return;
	main.replaceChildren(...content);
	main.removeAttribute("aria-busy");
	document.title = `${main.querySelector("h2").textContent} · Clinch inspector`;
}

form.elements.token.value = access.token;
form.elements.namespace.value = access.namespace;
form.addEventListener("submit", (event) => {
	event.preventDefault();
	access.token = form.elements.token.value.trim();
	access.namespace = form.elements.namespace.value.trim();
	show();
});
window.addEventListener("hashchange", show);
show();
