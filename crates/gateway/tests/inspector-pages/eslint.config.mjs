// For the files of the pages (`.js`), and for this folder (`.mjs`), parts of which run in the browser.
import js from "@eslint/js";
import globals from "globals";

export default [
	js.configs.recommended,
	{ files: ["**/*.js"], languageOptions: { globals: globals.browser } },
	{ files: ["**/*.mjs"], languageOptions: { globals: { ...globals.nodeBuiltin, ...globals.browser } } },
];
