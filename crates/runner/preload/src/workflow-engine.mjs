// Finds the class that runs the operations of workflows, and has it wrapped.
//
// RivetKit does not export it, and a program may have it in a bundle. So only an inherited setter can reach it, when its first object is made.

import { wrapFailures } from "./workflow-failures.mjs";
import { wrapMessages } from "./workflow-messages.mjs";
import { wrapRaces } from "./workflow-races.mjs";
import { wrapRecords } from "./workflow-records.mjs";
import { wrapRollbacks } from "./workflow-rollbacks.mjs";
import { wrapSteps } from "./workflow-steps.mjs";
/** @import { Native } from "./wrap.mjs" */

/** A field that its constructor assigns, and does not declare. */
const FIELD = "messageDriver";

/** The setter stays, because a process may have both the ESM and the CommonJS build. */
export function wrapWorkflowEngine() {
  Reflect.defineProperty(Object.prototype, FIELD, {
    configurable: true,
    /** @this {Native} */
    set(value) {
      Reflect.defineProperty(this, FIELD, { value, configurable: true, enumerable: true, writable: true });
      if (!this.executeStep || !this.executeRace) return;
      // Its later objects do not come here.
      Reflect.defineProperty(this.constructor.prototype, FIELD, { configurable: true, writable: true });
      for (const wrapPart of [wrapRecords, wrapMessages, wrapFailures, wrapRaces, wrapRollbacks, wrapSteps]) wrapPart(this.constructor);
    },
  });
}
