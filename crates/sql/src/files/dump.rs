//! Runs a text of SQL in an empty temporary database, a few lines at a time.

use std::ffi::CString;
use std::io::BufRead;

use rusqlite::fallible_iterator::FallibleIterator as _;
use rusqlite::hooks::{AuthAction, AuthContext, Authorization};
use rusqlite::{Batch, Connection, ffi};

use super::failed;
use crate::Error;
use crate::rules::{DENIED_FUNCTIONS, is_among};

/// Bytes of a statement.
const STATEMENT_MAX: usize = 256 << 20;
/// Characters of a statement that its error shows.
const SHOWN_MAX: usize = 60;

pub(super) fn run(mut text: impl BufRead) -> Result<Connection, Error> {
    let sqlite = Connection::open("")?;
    sqlite.execute_batch("PRAGMA foreign_keys = OFF; PRAGMA journal_mode = MEMORY")?;
    sqlite.authorizer(Some(authorize));
    // The lines since the last statement, and the number of the first one.
    let (mut lines, mut first) = (String::new(), 1);
    for number in 1.. {
        let mut line = Vec::new();
        std::io::Read::take(&mut text, (STATEMENT_MAX + 1 - lines.len()) as u64)
            .read_until(b'\n', &mut line)
            .map_err(failed)?;
        let line = str::from_utf8(&line).ok().filter(|line| !line.contains('\0')).ok_or_else(|| {
            failed(format!("it is no SQLite database, and line {number} is not UTF-8 text: unpack the file, or save it as UTF-8"))
        })?;
        if lines.trim_ascii().is_empty() {
            first = number;
        }
        lines += line;
        if lines.len() > STATEMENT_MAX {
            return Err(failed(format!(
                "the statement in line {first} has more than {STATEMENT_MAX} bytes: split it"
            )));
        }
        if line.is_empty() || (line.trim_ascii_end().ends_with(';') && is_complete(&lines)) {
            run_all(&sqlite, &std::mem::take(&mut lines), first)?;
        }
        if line.is_empty() {
            break;
        }
    }
    if !sqlite.is_autocommit() {
        return Err(failed("it is cut off: its transaction has no COMMIT"));
    }
    sqlite.authorizer(None::<fn(AuthContext<'_>) -> Authorization>);
    // A dump writes its virtual tables straight into the schema.
    sqlite.execute_batch("PRAGMA writable_schema = RESET")?;
    Ok(sqlite)
}

fn run_all(sqlite: &Connection, statements: &str, line: u64) -> Result<(), Error> {
    let run = || {
        let mut batch = Batch::new(sqlite, statements);
        while let Some(mut statement) = batch.next()? {
            statement.raw_query().map(|_| Ok(())).count()?;
        }
        Ok::<_, Error>(())
    };
    run().map_err(|error| {
        let shown: String = statements.trim().chars().take(SHOWN_MAX).collect();
        let why = match error {
            Error::Denied => "a dump cannot use other files".to_owned(),
            Error::Failed(why) if why.starts_with("no such table") => {
                format!("{why}. A dump must create its tables")
            }
            other => other.to_string().chars().take(4 * SHOWN_MAX).collect(),
        };
        failed(format!("the SQL from line {line} on ({shown:?}) fails: {why}"))
    })
}

fn authorize(context: AuthContext<'_>) -> Authorization {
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
