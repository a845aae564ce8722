// The choice between dark and light. Without a choice, the pages follow the system.

const STORED = "clinch-inspector-theme";
const system = matchMedia("(prefers-color-scheme: dark)");

/** @param {HTMLElement} button Changes to the other theme. */
export function offerThemes(button) {
	const { dataset } = document.documentElement;
	const other = () => ((dataset.theme ?? (system.matches ? "dark" : "light")) === "dark" ? "light" : "dark");
	const label = () => (button.textContent = other() === "dark" ? "Dark theme" : "Light theme");
	const stored = withStorage((storage) => storage.getItem(STORED));
	if (stored === "dark" || stored === "light") dataset.theme = stored;
	button.addEventListener("click", () => {
		const chosen = (dataset.theme = other());
		withStorage((storage) => storage.setItem(STORED, chosen));
		label();
	});
	system.addEventListener("change", label);
	label();
}

/**
 * A page in a sandbox has no storage. Its choice then lasts until it is closed.
 * @template T
 * @param {(storage: Storage) => T} use
 */
function withStorage(use) {
	try {
		return use(localStorage);
	} catch {
		return undefined;
	}
}
