//! The SQL of a search: the values of its parameters, and what its text alone shows. Pure.
//!
//! SQLite stops at the first table that it does not know. So without an actor's database, only the words can tell that a statement
//! would fail for every actor. Not here: the guard against writes, which is SQLite's (`clinch-sql`).

use std::collections::BTreeSet;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde::de::Error as _;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::BLOB_MARKER;

/// Most bytes of a statement with its arguments.
const BYTES_MAX: usize = 64 << 10;
/// Why a feed refuses time and chance.
pub const NOT_REPEATABLE: &str = "uses the present time or random numbers, but a feed reads an actor only when it changes: \
                                  select the stored values, and compare them where you use them";

/// The value of a parameter. It never becomes part of the statement's text.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(
    untagged,
    expecting = "an argument of SQL is null, a boolean, a number, a text or [\"$Uint8Array\", BASE64]: pass a list as JSON text to \
                 `IN (SELECT value FROM json_each(?))`"
)]
#[expect(missing_docs, reason = "the types of SQLite, and a boolean for 0 or 1")]
pub enum Argument {
    Null,
    Bool(bool),
    Integer(i64),
    Real(f64),
    Text(String),
    Blob(#[serde(serialize_with = "write_blob", deserialize_with = "read_blob")] Vec<u8>),
}

/// As in a row. A list of numbers would not tell bytes from the values for an `IN`.
fn write_blob<S: Serializer>(bytes: &[u8], serializer: S) -> Result<S::Ok, S::Error> {
    (BLOB_MARKER, STANDARD.encode(bytes)).serialize(serializer)
}

fn read_blob<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Vec<u8>, D::Error> {
    let (marker, text) = <(String, String)>::deserialize(deserializer)?;
    let bytes = STANDARD.decode(text).ok().filter(|_| marker == BLOB_MARKER);
    bytes.ok_or_else(|| D::Error::custom("not a blob"))
}

/// A valid query has no NaN.
impl Eq for Argument {}

/// Checks that the text is one `SELECT` that takes these arguments. An error continues the words "the SQL".
pub(crate) fn check(sql: &str, args: &[Argument], is_repeatable: bool) -> Result<(), String> {
    let mut bytes = sql.len();
    for argument in args {
        bytes += match argument {
            Argument::Real(number) if !number.is_finite() => {
                return Err(format!("has the argument {number}: pass a finite number"));
            }
            Argument::Text(text) => 8 + text.len(),
            Argument::Blob(blob) => 8 + blob.len(),
            Argument::Null | Argument::Bool(_) | Argument::Integer(_) | Argument::Real(_) => 8,
        };
    }
    if bytes > BYTES_MAX {
        return Err(format!(
            "has {bytes} bytes with its arguments, at most {BYTES_MAX} are allowed: shorten it"
        ));
    }
    let sql = sql.to_ascii_lowercase();
    let words = words(&sql);
    let mut statements = words.split(|word| *word == ";").filter(|words| !words.is_empty());
    let (Some(words), None) = (statements.next(), statements.next()) else {
        return Err("must be exactly one statement: give one SELECT".to_owned());
    };
    // These words are reserved, and each write that follows a `WITH` has one.
    let writes = |word: &&str| matches!(*word, "into" | "update" | "delete");
    if !matches!(words[0], "select" | "with" | "values") || words.iter().any(writes) {
        let remedy = "check its first word, or change one actor with `clinch actors sql --write`";
        return Err(format!("is not a SELECT, and a search only reads: {remedy}"));
    }
    let (wanted, given) = (parameters(words), args.len());
    if wanted != given {
        return Err(format!(
            "has {wanted} parameters, but {given} arguments are given: pass one for each `?`"
        ));
    }
    if is_repeatable && (0..words.len()).any(|at| varies(&words[at..])) {
        return Err(NOT_REPEATABLE.to_owned());
    }
    Ok(())
}

/// The names, quoted texts, parameters and signs, without white space and comments.
pub(crate) fn words(mut sql: &str) -> Vec<&str> {
    let is_sign = |one: char| one.is_ascii() && !one.is_ascii_alphanumeric() && !matches!(one, '_' | '$');
    let mut words = Vec::new();
    while let Some(first) = sql.chars().next() {
        let text = sql;
        let through = |from: usize, end: &str| {
            text[from..]
                .find(end)
                .map_or(text.len(), |at| from + at + end.len())
        };
        let name = |from: usize| text[from..].find(is_sign).map_or(text.len(), |at| from + at);
        let (len, counts) = match first {
            '-' if text.starts_with("--") => (through(2, "\n"), false),
            '/' if text.starts_with("/*") => (through(2, "*/"), false),
            '\'' | '"' | '`' => (through(1, &text[..1]), true),
            '[' => (through(1, "]"), true),
            '?' | ':' | '@' => (name(1), true),
            _ => (name(0).max(1), !first.is_ascii_whitespace()),
        };
        if counts {
            words.push(&text[..len]);
        }
        sql = &text[len..];
    }
    words
}

/// The number of parameters, as SQLite counts them.
fn parameters(words: &[&str]) -> usize {
    let mut names = BTreeSet::new();
    words.iter().fold(0, |count: usize, word| {
        match word.strip_prefix('?').map(str::parse::<u32>) {
            Some(Ok(number)) => count.max(number as usize),
            Some(Err(_)) => count + 1,
            None => count + usize::from(word.starts_with([':', '@', '$']) && names.insert(*word)),
        }
    })
}

/// Whether the words begin with the present time or a random number.
fn varies(words: &[&str]) -> bool {
    match words {
        ["current_date" | "current_time" | "current_timestamp", ..]
        | ["random" | "randomblob", "(", ..]
        | ["strftime", "(", _, ")", ..]
        | ["strftime" | "timediff", "(", _, ",", "'now'", ..]
        | ["timediff", "(", "'now'", ..] => true,
        // These also take the present time in place of a missing argument.
        [name, "(", ")" | "'now'", ..] => {
            ["date", "time", "datetime", "julianday", "unixepoch"].contains(name)
        }
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sql_is_one_select_with_its_arguments() {
        for (sql, arguments) in [
            (
                "/* delete */ SELECT 'a;''delete ?', \"update\", [into], é FROM t; -- ?\n;",
                0,
            ),
            ("WITH n AS (VALUES (?)) SELECT replace(a, ?, ?1) FROM n", 2),
            ("SELECT :a, @b, :a, $c, ?5, ?", 6),
            ("SELECT 'no end", 0),
        ] {
            assert_eq!(
                check(sql, &vec![Argument::Null; arguments], false),
                Ok(()),
                "{sql}"
            );
        }
        for (sql, said) in [
            (" -- nothing", "one statement"),
            ("SELECT * FROM t; DROP TABLE t", "one statement"),
            ("DROP TABLE t", "only reads"),
            ("WITH n AS (SELECT 1) DELETE FROM t", "only reads"),
            (
                "WITH n AS (SELECT 1) REPLACE INTO t SELECT * FROM n",
                "only reads",
            ),
            ("SELECT * FROM t WHERE a = ?", "1 parameters"),
        ] {
            assert!(check(sql, &[], false).unwrap_err().contains(said), "{sql}");
        }
    }

    #[test]
    fn repeatable_sql_has_neither_time_nor_chance() {
        for (value, is_refused) in [
            ("RANDOM ()", true),
            ("CURRENT_TIMESTAMP", true),
            ("unixepoch()", true),
            ("date('NOW', '-1 day')", true),
            ("strftime('%s')", true),
            ("strftime('%s', 'now')", true),
            ("date(at, 'unixepoch')", false),
            ("strftime('%Y', at)", false),
            ("random, lower('now'), 'random()'", false),
        ] {
            let sql = format!("SELECT {value} FROM t");
            assert_eq!(check(&sql, &[], true).is_err(), is_refused, "{sql}");
            assert_eq!(check(&sql, &[], false), Ok(()));
        }
    }
}
