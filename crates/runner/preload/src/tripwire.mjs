// `clinch runner` gives a variable a value with which RivetKit starts no registry. So a process that has lost the preload fails, and says why.

import { ChildProcess } from "node:child_process";
import process from "node:process";
import { wrap } from "./wrap.mjs";

const VARIABLE = "RIVETKIT_RUNTIME_MODE";

/** Hides the value from this process, but not from its children: it may be a package manager, whose script loses the preload. */
export function hideTripwire() {
  const value = process.env[VARIABLE];
  if (!value?.startsWith("clinch:")) return;
  Reflect.deleteProperty(process.env, VARIABLE);
  wrap(ChildProcess, "spawn", (_, call, [options]) => {
    /** @param {string} name */
    const has = (name) => options?.envPairs?.some((/** @type {string} */ pair) => pair.startsWith(`${name}=`));
    if (has("CLINCH_PRELOAD_0") && !has(VARIABLE)) options.envPairs.push(`${VARIABLE}=${value}`);
    return call();
  });
}
