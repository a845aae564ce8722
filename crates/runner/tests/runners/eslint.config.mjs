// For this folder and for the preload.
import js from "@eslint/js";
import globals from "globals";

export default [
	js.configs.recommended,
	{ languageOptions: { globals: globals.nodeBuiltin } },
	// Its modules have a comment in each empty block.
	{ files: ["**/durable.mjs"], rules: { "no-empty": "off" } },
];
