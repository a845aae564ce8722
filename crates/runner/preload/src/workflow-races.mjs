// Decides the order in which the branches of a workflow's `race` end.
//
// Invariants:
// - No branch wins while another has taken a message and not yet begun its next operation. RivetKit would drop the message with the loser.
// - A branch that a stop interrupts ends after all others. RivetKit would not record a later winner, and a rollback would end at the race.

import { setImmediate as nextTurn, setTimeout as delay } from "node:timers/promises";
import { stopOf } from "./workflow-steps.mjs";
import { wrap } from "./wrap.mjs";
/** @import { Native } from "./wrap.mjs" */

/** One run of a branch. Of those in a race and in the races inside it, at most one has the turn to take a message or to win. */
class Branch {
  #hasEnded = false;

  /**
   * @param {Native} context
   * @param {{ holder?: Branch }} turn
   * @param {Branch} [outer] The one in which its race is.
   */
  constructor(context, turn, outer) {
    this.context = context;
    this.turn = turn;
    this.outer = outer;
  }

  /** @type {(other: Branch) => boolean} */
  #isInside(other) {
    return this === other || (!!this.outer && this.outer.#isInside(other));
  }

  get mustWait() {
    const { holder } = this.turn;
    return !!holder && !holder.#hasEnded && !this.#isInside(holder);
  }

  /** Throws if it has lost, or a branch around it. RivetKit does not tell an inner race of that. */
  checkNotLost() {
    if (this.context.isEvicted()) this.context.checkEvicted();
    this.outer?.checkNotLost();
  }

  endTurn() {
    if (this.turn.holder === this) this.turn.holder = undefined;
  }

  /** @param {Promise<unknown>} result That of the program's function. */
  async end(result) {
    const output = await result.catch((error) => ((this.#hasEnded = true), Promise.reject(error)));
    while (this.mustWait) await delay(1);
    // If it still has the turn, its output may be a message, which the outer branch now has.
    const next = this.turn.holder === this ? this.outer : this.turn.holder;
    this.turn.holder = this;
    // By then RivetKit has noted the winner.
    void nextTurn().then(() => (this.turn.holder = next));
    return output;
  }
}

/** @type {WeakMap<object, Branch | undefined>} By context, the innermost branch around it. */
const branches = new WeakMap();

/**
 * @param {Native} context That of the race.
 * @param {{ name: string, run: (context: Native) => Promise<unknown> }[]} given
 */
function inOrder(context, given) {
  const outer = branches.get(context);
  const turn = outer?.turn ?? {};
  /** @type {Promise<unknown>[]} */
  const begun = [];
  return given.map(({ name, run }) => ({
    name,
    run(/** @type {Native} */ inner) {
      const branch = new Branch(inner, turn, outer);
      branches.set(inner, branch);
      const result = branch.end(run(inner));
      begun.push(result);
      return result.catch(async (error) => {
        if (stopOf(context).aborted) await Promise.allSettled(begun).then(() => nextTurn());
        throw error;
      });
    },
  }));
}

/** @param {Native} Context The class that runs the operations of workflows. */
export function wrapRaces(Context) {
  wrap(Context, "executeRace", (context, call, args) => ((args[1] = inOrder(context, args[1])), call()));
  wrap(Context, "createBranch", (context, call) => {
    const inner = call();
    branches.set(inner, branches.get(context));
    return inner;
  });
  // Each operation begins with it.
  wrap(Context, "checkEvicted", (context, call) => (branches.get(context)?.endTurn(), call()));
  wrap(Context, "executeQueueNextBatch", async (context, call) => {
    const branch = branches.get(context);
    if (!branch) return call();
    while (branch.mustWait) await delay(1);
    branch.checkNotLost();
    branch.turn.holder = branch;
    return call().catch((/** @type {unknown} */ error) => (branch.endTurn(), Promise.reject(error)));
  });
}
