//! Runs a text of SQL in an empty temporary database, a few lines at a time.

use std::ffi::CString;
use std::io::{BufRead, BufReader, ErrorKind};

use clinch_types::text;
use fallible_iterator::FallibleIterator as _;
use rusqlite::hooks::{AuthAction, AuthContext, Authorization};
use rusqlite::{Batch, Connection, ffi};

use super::failed;
use crate::Error;
use crate::migrations::{COMPATIBLE, TABLE};
use crate::rules::{DENIED_FUNCTIONS, is_among};
use crate::versions::set_authorizer;

/// Bytes of a statement.
const STATEMENT_MAX: usize = 256 << 20;
/// Characters of a statement that its error shows.
const SHOWN_MAX: usize = 60;

/// `None` if it needs the tables of a `target`.
pub(super) fn run(file: impl BufRead, target: Option<&Connection>) -> Result<Option<Connection>, Error> {
    let mut text = BufReader::new(text::Reader::new(file));
    let mut sqlite = Connection::open("")?;
    sqlite.execute_batch("PRAGMA foreign_keys = OFF; PRAGMA journal_mode = MEMORY")?;
    set_authorizer(&mut sqlite, Some(authorize))?;
    // The lines since the last statement, and the number of the first one.
    let (mut lines, mut first) = (String::new(), 1);
    // What ends the string, name or comment that is open. Within one, a check of the whole text would take quadratic time.
    let mut open = None;
    for number in 1.. {
        let mut line = Vec::new();
        std::io::Read::take(&mut text, (STATEMENT_MAX + 1 - lines.len()) as u64)
            .read_until(b'\n', &mut line)
            .map_err(|error| match error.kind() {
                ErrorKind::InvalidData => {
                    failed(format!("it is no SQLite database, and {error}, or unpack it"))
                }
                _ => failed(error),
            })?;
        if lines.trim_ascii().is_empty() {
            first = number;
        }
        if lines.len() + line.len() > STATEMENT_MAX {
            return Err(failed(format!(
                "the statement in line {first} has more than {STATEMENT_MAX} bytes: split it"
            )));
        }
        let line = str::from_utf8(&line).map_err(failed)?;
        lines += line;
        open = open_after(line, open);
        if (line.is_empty()
            || (open.is_none() && line.trim_ascii_end().ends_with(';') && is_complete(&lines)))
            && !run_all(&sqlite, target, &std::mem::take(&mut lines), first)?
        {
            return Ok(None);
        }
        if line.is_empty() {
            break;
        }
    }
    if !sqlite.is_autocommit() {
        return Err(failed("it is cut off: its transaction has no COMMIT"));
    }
    set_authorizer(&mut sqlite, None::<fn(AuthContext<'_>) -> Authorization>)?;
    // A dump writes its virtual tables straight into the schema.
    sqlite.execute_batch("PRAGMA writable_schema = RESET")?;
    Ok(Some(sqlite))
}

/// What ends the string, name or comment that is open after this line.
fn open_after(line: &str, mut open: Option<&'static str>) -> Option<&'static str> {
    const PAIRS: [(&str, &str); 6] = [
        ("'", "'"),
        ("\"", "\""),
        ("`", "`"),
        ("[", "]"),
        ("/*", "*/"),
        ("--", "\n"),
    ];
    let mut rest = line;
    loop {
        if let Some(end) = open {
            let Some((_, after)) = rest.split_once(end) else {
                return open;
            };
            rest = after;
        }
        rest = &rest[rest.find(['\'', '"', '`', '[', '/', '-'])?..];
        let pair = PAIRS.iter().find(|(start, _)| rest.starts_with(start));
        (rest, open) = (
            &rest[pair.map_or(1, |(start, _)| start.len())..],
            pair.map(|(_, end)| *end),
        );
    }
}

/// Creates a table as the target has it. Returns whether it has one. A search index brings its shadow tables, which the dump fills.
fn borrow_table(sqlite: &Connection, target: &Connection, table: &str) -> Result<bool, Error> {
    let all = super::merge::objects(target)?;
    let own = match all.iter().find(|object| object.name.eq_ignore_ascii_case(table)) {
        Some(shadow) if shadow.kind == "shadow" => all.iter().find(|owner| shadow.is_shadow_of(owner)),
        other => other,
    };
    let Some(own) = own else {
        if ![TABLE, COMPATIBLE].contains(&table) {
            return Ok(false);
        }
        let hash = if table == TABLE { ", hash" } else { "" };
        sqlite.execute_batch(&format!(
            "CREATE TABLE {table} (number INTEGER PRIMARY KEY{hash})"
        ))?;
        return Ok(true);
    };
    own.create(sqlite)?;
    if !own.name.eq_ignore_ascii_case(table) {
        all.iter()
            .filter(|shadow| shadow.is_shadow_of(own))
            .try_for_each(|shadow| shadow.run(sqlite, "DELETE FROM"))?;
    }
    Ok(true)
}

/// Returns `false` if a table is missing, and there is no target to ask.
fn run_all(
    sqlite: &Connection,
    target: Option<&Connection>,
    statements: &str,
    line: u64,
) -> Result<bool, Error> {
    let run = || {
        let mut batch = Batch::new(sqlite, statements);
        loop {
            let error = match batch.next() {
                Ok(Some(mut statement)) => {
                    statement.raw_query().map(|_| Ok(())).count()?;
                    continue;
                }
                Ok(None) => return Ok(true),
                Err(error) => Error::from(error),
            };
            // The batch prepares the same statement again.
            match (error.to_string().split_once("no such table: "), target) {
                (Some(_), None) => return Ok(false),
                (Some((_, table)), Some(target)) if borrow_table(sqlite, target, table)? => {}
                _ => return Err(error),
            }
        }
    };
    run().map_err(|error| {
        let shown: String = statements.trim().chars().take(SHOWN_MAX).collect();
        let why = match error {
            Error::Denied => "a dump cannot use other files".to_owned(),
            Error::Failed(why) if why.starts_with("no such table") => {
                format!("{why}. A dump must create the tables that the actor lacks")
            }
            other => other.to_string().chars().take(4 * SHOWN_MAX).collect(),
        };
        failed(format!("the SQL from line {line} on ({shown:?}) fails: {why}"))
    })
}

pub(super) fn authorize(context: AuthContext<'_>) -> Authorization {
    match context.action {
        // `VACUUM` attaches a temporary database.
        AuthAction::Attach { filename: "" } => Authorization::Allow,
        AuthAction::Attach { .. } | AuthAction::Unknown { .. } => Authorization::Deny,
        AuthAction::Function { function_name } if is_among(&DENIED_FUNCTIONS, function_name) => {
            Authorization::Deny
        }
        AuthAction::Pragma { pragma_name, .. } if is_among(&["temp_store_directory"], pragma_name) => {
            Authorization::Ignore
        }
        _ => Authorization::Allow,
    }
}

/// Whether the text ends with a whole statement, and not within a string, a comment or a trigger.
#[expect(unsafe_code, reason = "rusqlite does not offer this function")]
fn is_complete(text: &str) -> bool {
    // SAFETY: the function only reads the text, which ends with a zero.
    CString::new(text).is_ok_and(|text| unsafe { ffi::sqlite3_complete(text.as_ptr()) } != 0)
}
