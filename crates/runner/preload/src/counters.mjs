// Corrects SQLite's counters of changed rows.

/** @import { Script } from "./script.mjs" */
/** @import { Native } from "./wrap.mjs" */

/** The errors of a statement that has not begun to run. */
const NOT_RUN = /prepare|syntax error|no such |has no column|values (for|were)|incomplete input/;

/** Keeps the writes of the preload out of `changes()` and `total_changes()`. */
export class Counters {
  /** @type {number | undefined} What the program's last write has changed, if that is known. */
  changes;
  /** @type {number | undefined} The rows of the preload, since the program first asked for the total. */
  ownTotal;

  /**
   * Runs a script of the program, with the right numbers in place of those functions.
   * @param {Script} script
   * @param {(text: string) => Promise<Native>} run
   * @param {(sql: string) => Promise<number>} ask
   */
  async run(script, run, ask) {
    const { text, restore } = this.#correct(script);
    try {
      const result = await run(text);
      if (script.setsChanges) this.changes = result.changes;
      else if (this.changes !== undefined && "changes" in result) result.changes = this.changes;
      // RivetKit reports a row id only with a change, and answers `last_insert_rowid()` from the last report.
      if (this.changes === 0) delete result.lastInsertRowId;
      if (text !== script.text) result.columns &&= result.columns.map(restore);
      return result;
    } catch (error) {
      if (script.setsChanges && !NOT_RUN.test(`${error}`)) this.changes = 0;
      throw error;
    } finally {
      if (script.hidesChanges) this.changes = await ask("SELECT changes()").catch(() => undefined);
    }
  }

  /**
   * A column without a name is called as its expression, so `restore` undoes the correction there.
   * @param {Script} script
   */
  #correct({ text, counters }) {
    /** @type {[string, string][]} */
    const replaced = [];
    for (const { at, length, isTotal } of counters.toReversed()) {
      if (!isTotal && this.changes === undefined) continue;
      // In `ORDER BY`, a bare number would mean a column.
      const value = isTotal ? `total_changes() - ${(this.ownTotal ??= 0)}` : `${this.changes} + 0`;
      const expression = `(${value} /* clinch ${at} */)`;
      replaced.push([expression, text.slice(at, at + length)]);
      text = text.slice(0, at) + expression + text.slice(at + length);
    }
    /** @param {string} column */
    const restore = (column) => replaced.reduce((name, [ours, theirs]) => name.replace(ours, () => theirs), column);
    return { text, restore };
  }
}
