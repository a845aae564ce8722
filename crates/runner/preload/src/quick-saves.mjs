// Saves the state of a busy actor with one statement. RivetKit's own save takes four, each with a trip to the thread of SQLite.
//
// Invariant: RivetKit's copy of the committed state is behind only while the gate makes all saves, and JavaScript never sees it so.
// Not here: when a state is saved (`gate.mjs`).

import { SQL } from "./own-sql.mjs";
import { features } from "./versions.mjs";
/** @import { Buffer } from "node:buffer" */
/** @import { Gate } from "./gate.mjs" */
/** @import { Native } from "./wrap.mjs" */

/** For how long after a save through RivetKit the next ones are quick. Then its copy catches up, which its inspector shows. */
const PERIOD_MS = 250;

/** @type {(save: Native) => boolean} Whether a save has changes of connections that hibernate. */
export const hasConnections = ({ connHibernation, connHibernationRemoved }) => connHibernation.length + connHibernationRemoved.length > 0;

/** The quick saves of one generation of one actor. */
export class QuickSaves {
  /** @type {Buffer | undefined} The committed state, while RivetKit's copy is behind. */
  ahead;
  /** Never for a workflow, which RivetKit itself saves. */
  isAllowed = false;
  #isInPeriod = false;
  /** @type {NodeJS.Timeout | undefined} */
  #timer;
  /** @type {(() => void) | undefined} The last request for a save in this period. */
  #request;

  /** @param {Gate} gate */
  constructor(gate) {
    this.gate = gate;
  }

  /** @param {() => void} request It asks RivetKit for a save, which is needless if a quick one comes first. */
  requestLater(request) {
    if (this.#isInPeriod) this.#request = request;
    else request();
  }

  /**
   * @param {Native} ctx
   * @param {{ state?: Buffer }} save
   */
  async write(ctx, save) {
    const [{ gate }, { state }] = [this, save];
    if (this.#isInPeriod && state && !hasConnections(save)) {
      await gate.database.native().execute(SQL.saveState, [{ kind: "blob", blobValue: state }]);
      this.ahead = state;
      if (!this.#isInPeriod) this.#startTimer();
      return;
    }
    await ctx.saveState(save);
    if (!state) return;
    this.ahead = undefined;
    // Before 2.3.19 an actor can live on after a stop without a last save.
    this.#isInPeriod = this.isAllowed && gate.phase === "running" && features.certainDestroy;
    if (this.#isInPeriod) this.#startTimer();
  }

  /**
   * For a state that cannot be encoded. That may last until the actor stops, and RivetKit's last save must not find an older copy.
   * @param {Native} ctx
   * @param {unknown} error
   * @returns {Promise<never>}
   */
  async catchUpAndThrow(ctx, error) {
    const save = { state: this.ahead, connHibernation: [], connHibernationRemoved: [] };
    // If the database is lost, it takes no older copy either.
    if (save.state) await ctx.saveState(save).then(() => (this.ahead = undefined), () => {});
    throw error;
  }

  /** From here on, all saves go through RivetKit. */
  stop() {
    this.isAllowed = false;
    this.#endPeriod();
  }

  #startTimer() {
    this.#timer = this.#timer?.refresh() ?? setTimeout(() => this.#catchUp(), PERIOD_MS).unref();
  }

  #endPeriod() {
    const { phase, saved, changes } = this.gate;
    if (phase === "running" && saved < changes) this.#request?.();
    this.#request = undefined;
    this.#isInPeriod = false;
  }

  #catchUp() {
    const { gate } = this;
    this.#endPeriod();
    if (!this.ahead || !this.isAllowed || gate.phase !== "running" || gate.failure) return;
    if (gate.transactions.isWanted) this.#startTimer();
    else gate.catchUp().catch((error) => gate.ctx && gate.report(error));
  }
}
