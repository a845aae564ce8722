// Reads the text of a program's SQL.

/** Comments, strings and quoted names. */
const NOT_CODE = /--[^\n]*|\/\*[^]*?(?:\*\/|$)|'[^']*'|"[^"]*"|`[^`]*`|\[[^\]]*\]/g;
/** One statement. That of a trigger has semicolons in its body. */
const STATEMENT = /CREATE\s+(?:TEMP\w*\s+)?TRIGGER\b[^]*?;\s*END\b|[^;\s][^;]*/gi;
const BEGINS = /^(BEGIN|SAVEPOINT)\b/i;
const ENDS = /^((COMMIT|END)\b|ROLLBACK\s*$)/i;
const MAY_END = /^(ROLLBACK|RELEASE)\b/i;
const SETS_CHANGES = /^(INSERT|UPDATE|DELETE|REPLACE|WITH\b[^]*\b(INSERT|UPDATE|DELETE|REPLACE\s+INTO))\b/i;
/** The expressions of other statements are stored in the schema. */
const EVALUATES = /^(SELECT|VALUES|WITH|INSERT|UPDATE|DELETE|REPLACE)\b/i;
const COUNTER = /(?<![\w$])(total_)?changes\s*\(\s*\)/gi;

/** With these settings, RivetKit 2.3.19 answers before it commits, or cannot open its database again. */
const NO_SYNC = /^(PRAGMA\s+(?:main\s*\.\s*)?synchronous\s*[=(]\s*['"]?)(?:0+|off|no|false)\b/i;
const WRITE_AHEAD = /^(PRAGMA\s+(?:main\s*\.\s*)?journal_mode\s*[=(]\s*['"]?)wal\b/i;
/** A change of these drops the temporary triggers that make receipts. SQLite ignores a pragma that it does not know. */
const TEMP_STORE = /^(PRAGMA\s+(?:\S+?\s*\.\s*)?['"`[]?)(temp_store(?:_directory)?['"`\]]?\s*[=(])/i;

/**
 * A text with spaces in place of all that is not code.
 * @param {string} text
 */
function codeOf(text) {
  return text.replace(NOT_CODE, (part) => " ".repeat(part.length));
}

/** @param {string} text Any number of statements. */
export function statementsOf(text) {
  return Array.from(codeOf(text).matchAll(STATEMENT), ({ 0: code, index }) => text.slice(index, index + code.length));
}

/** @param {string} text */
function withSafeSettings(text) {
  if (!/PRAGMA/i.test(text)) return text;
  for (const { index } of [...codeOf(text).matchAll(/\bPRAGMA\b/gi)].reverse()) {
    text = text.slice(0, index) + text.slice(index).replace(NO_SYNC, "$1NORMAL").replace(WRITE_AHEAD, "$1DELETE").replace(TEMP_STORE, "$1ignored_$2");
  }
  return text;
}

/** What the text of one or more statements says about transactions and counters. */
export class Script {
  /** @type {{ at: number, length: number, isTotal: boolean }[]} Calls that count earlier statements. */
  counters = [];
  begins = false;
  /** @type {boolean | undefined} Whether its success leaves a transaction open, if it has one. */
  leavesOpen = true;
  setsChanges = false;
  writes = false;
  onlyReads = true;

  /**
   * @param {string} text
   * @param {boolean} reportsChanges Whether its result has the number of changed rows.
   */
  constructor(text, reportsChanges) {
    this.text = withSafeSettings(text);
    const code = codeOf(this.text);
    for (const { 0: statement, index } of code.matchAll(STATEMENT)) {
      for (const call of EVALUATES.test(statement) ? statement.matchAll(COUNTER) : []) {
        const isTotal = call[1] !== undefined;
        if (isTotal || !this.setsChanges) this.counters.push({ at: index + call.index, length: call[0].length, isTotal });
      }
      this.begins ||= BEGINS.test(statement);
      if (BEGINS.test(statement)) this.leavesOpen = true;
      else if (ENDS.test(statement)) this.leavesOpen = false;
      else if (MAY_END.test(statement)) this.leavesOpen = undefined;
      this.setsChanges ||= SETS_CHANGES.test(statement);
      this.onlyReads &&= EVALUATES.test(statement) && !this.setsChanges;
      this.writes ||= this.setsChanges || /^(CREATE|ALTER|DROP)\b/i.test(statement);
    }
    /** Whether only SQLite can tell `changes()` after it. */
    this.hidesChanges = this.setsChanges && (!reportsChanges || /\bOR\s+FAIL\b/i.test(code));
    this.rollsBack = /(^|;)\s*ROLLBACK\b/i.test(code);
    this.setsQueryOnly = /\bPRAGMA\s[^;]*\bquery_only/i.test(code);
  }
}
