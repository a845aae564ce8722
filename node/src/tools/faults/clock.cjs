// Preloaded into a runner: `Date` is 30 days ahead while FAULTY_NODE/ahead exists. Each wrong reading adds a byte to FAULTY_NODE/dates.count.
// Unless it is bundled, RivetKit keeps the right time, so that its schedules and workflows are not put off beyond the end of the run.

const fs = require("node:fs");
const { env } = require("node:process");

const AHEAD_MS = 30 * 86_400_000;
const NOT_THE_PROGRAM = /node_modules\/(@?rivetkit|pino|npm)\/|[ (]node:|clinch-preload|data:text/;
const { now } = Date;
let [isAhead, readings] = [false, 0];

setInterval(() => {
  if (readings > 0) fs.appendFileSync(`${env.FAULTY_NODE}/dates.count`, new Uint8Array(Math.min(readings, 1 << 16)));
  [isAhead, readings] = [fs.existsSync(`${env.FAULTY_NODE}/ahead`), 0];
}, 50).unref?.();

/** The time for the code that has called `Date`. */
function time() {
  const caller = isAhead && `${new Error().stack}`.split("\n").find((frame) => /:\d/.test(frame) && !frame.includes("clinch-clock"));
  if (!caller || NOT_THE_PROGRAM.test(caller)) return now();
  readings++;
  return now() + AHEAD_MS;
}

Date.now = time;
Date.prototype.constructor = new Proxy(Date, {
  apply: (real) => `${new real(time())}`,
  construct: (real, given, target) => Reflect.construct(real, given.length > 0 ? given : [time()], target),
});
Object.assign(globalThis, { Date: Date.prototype.constructor });
