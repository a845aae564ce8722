// Saves the state of an actor that is in use with one statement. RivetKit's own save takes four, each with a trip to the thread of SQLite.
//
// Invariant: RivetKit's copy of the committed state is behind only while the gate makes all saves, and JavaScript never sees it so.
// Not here: when a state is saved (`gate.mjs`).

import { SQL } from "./own-sql.mjs";
import { features } from "./versions.mjs";
/** @import { Buffer } from "node:buffer" */
/** @import { Gate } from "./gate.mjs" */
/** @import { Native } from "./wrap.mjs" */

/** The time between two looks at the actors with quick saves. */
const LOOK_MS = 250;
/** A period of quick saves begins with a save through RivetKit, and ends after so many looks without a save. */
const IDLE_LOOKS_MAX = 40;

/** @type {Map<QuickSaves, number>} Those in a period or ahead of RivetKit, with the looks since their last save. */
const watched = new Map();

export function watchQuickSaves() {
  setInterval(() => watched.forEach((looks, saves) => saves.look(looks + 1)), LOOK_MS).unref();
}

/** @type {(save: Native) => boolean} Whether a save has changes of connections that hibernate. */
export const hasConnections = ({ connHibernation, connHibernationRemoved }) => connHibernation.length + connHibernationRemoved.length > 0;

/** The quick saves of one generation of one actor. */
export class QuickSaves {
  /** @type {Buffer | undefined} The committed state, while RivetKit's copy is behind. */
  ahead;
  /** Never for a workflow, which RivetKit itself may save. */
  isAllowed = false;
  #isInPeriod = false;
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
   * @param {boolean} isCommitted Whether another commit has brought the state along.
   */
  async write(ctx, save, isCommitted) {
    const [{ gate }, { state }] = [this, save];
    if (this.#isInPeriod && state && !hasConnections(save)) {
      if (!isCommitted) await gate.database.native().execute(SQL.saveState, [{ kind: "blob", blobValue: state }]);
      this.ahead = state;
      watched.set(this, 0);
      return;
    }
    await ctx.saveState(save);
    if (!state) return;
    this.ahead = undefined;
    // Before 2.3.19 an actor can live on after a stop without a last save.
    this.#isInPeriod = this.isAllowed && gate.phase === "running" && features.certainDestroy;
    if (this.#isInPeriod) watched.set(this, 0);
  }

  /**
   * Commits other statements with the state. `write` must follow.
   * @param {object[]} statements
   * @param {Buffer | undefined} state
   */
  async writeWith(statements, state) {
    const ofState = state ? [{ sql: SQL.saveState, params: [{ kind: "blob", blobValue: state }] }] : [];
    await this.gate.database.native().executeBatch([...ofState, ...statements]);
    this.ahead = state ?? this.ahead;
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

  /**
   * Also ends the period for a change that no output waits for, because RivetKit times its save. And for its inspector, which shows its copy.
   * @param {number} looks
   */
  look(looks) {
    const { gate } = this;
    const isRunning = this.isAllowed && gate.phase === "running" && !gate.failure;
    const goesOn = isRunning && this.#isInPeriod && looks < IDLE_LOOKS_MAX && (gate.isHolding || gate.saved >= gate.changes);
    if (goesOn && !(this.ahead && gate.ctx.inspectorSnapshot().connectedClients > 0)) return void watched.set(this, looks);
    this.#endPeriod();
    if (this.ahead && isRunning && gate.transactions.isWanted) return;
    watched.delete(this);
    if (this.ahead && isRunning) gate.catchUp().catch((error) => gate.ctx && gate.report(error));
  }

  #endPeriod() {
    const { phase, saved, changes } = this.gate;
    if (phase === "running" && saved < changes) this.#request?.();
    this.#request = undefined;
    this.#isInPeriod = false;
  }
}
