//! Runs one prepared statement to its end.

use ciborium::Value;
use rusqlite::{Connection, Statement};

use crate::memory::{self, Share};
use crate::{Error, values};

/// Bytes of the copy of a row that do not count towards the memory of its statement.
const ROW_UNCOUNTED: usize = 256 << 20;

/// Takes a row: the names of the columns, the values, and their size in bytes.
pub type EachRow<'a> = &'a mut dyn FnMut(&[String], Vec<Value>, usize) -> Result<(), Error>;

/// What a statement has done.
#[derive(Debug, Default)]
pub struct Ran {
    /// The names of its columns.
    pub columns: Vec<String>,
    /// The number of rows that it has returned.
    pub rows: usize,
    /// The rows that it has inserted, changed or deleted, without those of triggers.
    pub changed: u64,
}

/// Its parameters are bound.
pub(crate) fn run(
    sqlite: &Connection,
    statement: &mut Statement<'_>,
    each: EachRow<'_>,
) -> Result<Ran, Error> {
    let names = |statement: &Statement<'_>| statement.column_names().into_iter().map(str::to_owned).collect();
    let (before, mut columns, mut count) = (sqlite.total_changes(), Vec::new(), 0);
    let mut copy = Share::default();
    let mut rows = statement.raw_query();
    while let Some(row) = rows.next()? {
        // The first step prepares the statement again if the schema has changed, so the columns are known only now.
        if columns.is_empty() {
            columns = names(row.as_ref());
        }
        let (mut values, mut bytes) = (Vec::with_capacity(columns.len()), 0);
        for column in 0..columns.len() {
            let (value, size) = values::read(row.get_ref(column)?);
            values.push(value);
            bytes += size;
            if !copy.grow_to(bytes.saturating_sub(ROW_UNCOUNTED) as u64) {
                // Unlike an error alone, this undoes a statement with `RETURNING`.
                sqlite.get_interrupt_handle().interrupt();
                let _interrupted = rows.next();
                return Err(Error::TooLarge(memory::exceeded()));
            }
        }
        each(&columns, values, bytes)?;
        count += 1;
    }
    drop(rows);
    Ok(Ran {
        rows: count,
        columns: if columns.is_empty() {
            names(statement)
        } else {
            columns
        },
        // For other statements SQLite repeats the number of the last one that changed rows.
        changed: if sqlite.total_changes() == before {
            0
        } else {
            sqlite.changes()
        },
    })
}

/// Checks the size of a result so far.
///
/// # Errors
/// When it has more than `max` bytes.
pub fn check_result(bytes: usize, max: usize) -> Result<(), Error> {
    if bytes <= max {
        return Ok(());
    }
    Err(Error::TooLarge(format!(
        "the result has reached {bytes} bytes, at most {max} are allowed: read it in parts, with WHERE and LIMIT"
    )))
}
