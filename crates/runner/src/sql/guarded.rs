//! Statements of the engine in a file with a tenant's database, under the rules and limits that all SQL has on a node.
//!
//! Invariant: whatever views and triggers the file has, the statements end in time, and reach nothing but the file.

use std::fs::File;
use std::os::unix::fs::FileExt as _;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use ciborium::Value;
use clinch_actor::Error;
use clinch_sql::{Access, Connection, Error as SqlError, Outside, PAGE, check_result};
use tokio::time::Instant;

use super::job::explain;

/// The time for all statements of one call, and the bytes of the rows of a query.
const TIME_MAX: Duration = Duration::from_secs(20);
const ROWS_MAX: usize = 256 << 20;
/// What each row counts beyond its values.
const ROW_BYTES: usize = 128;
/// Pages by which the statements of one call may enlarge the file.
const GROWTH_MAX: u32 = 16_384;

struct Pages {
    file: File,
    until: Instant,
}

impl Outside for Pages {
    fn page(&self, number: u32) -> Result<Vec<u8>, SqlError> {
        let mut page = vec![0; PAGE];
        let read = self
            .file
            .read_exact_at(&mut page, end_of(number.saturating_sub(1)));
        read.map_err(storage)?;
        Ok(page)
    }

    fn goes_on(&self) -> bool {
        Instant::now() < self.until
    }

    /// These statements need none.
    fn random(&self) -> u128 {
        0
    }
}

fn end_of(page: u32) -> u64 {
    u64::from(page) * PAGE as u64
}

fn storage(error: std::io::Error) -> SqlError {
    SqlError::Storage(error.to_string())
}

fn failure(error: SqlError) -> Error {
    Error::new("sql", error.code(), explain(&error, TIME_MAX))
}

fn open(path: &Path, may_write: bool) -> Result<Connection, SqlError> {
    let file = File::open(path).map_err(storage)?;
    let count = (file.metadata().map_err(storage)?.len() / PAGE as u64) as u32;
    let until = Instant::now() + TIME_MAX;
    let connection = Connection::open(Access {
        outside: Arc::new(Pages { file, until }),
        count,
        count_max: count.saturating_add(GROWTH_MAX),
        now_ms: 0,
        may_write,
    })?;
    connection.limit_searches()?;
    Ok(connection)
}

/// The rows of a query. A table that this version of RivetKit lacks has none.
pub(crate) fn read_guarded(path: &Path, sql: &str) -> Result<Vec<Vec<Value>>, Error> {
    let (mut rows, mut total) = (Vec::new(), 0);
    let mut connection = open(path, false).map_err(failure)?;
    let ran = connection.run(sql, &Value::Null, &mut |_, row, bytes| {
        total += ROW_BYTES + bytes;
        rows.push(row);
        check_result(total, ROWS_MAX)
    });
    match ran {
        Err(SqlError::Failed(text)) if text.starts_with("no such table") => Ok(rows),
        ran => ran.map(|_| rows).map_err(failure),
    }
}

/// Runs statements with their parameters, as one transaction.
pub(crate) fn write_guarded(path: &Path, statements: Vec<(&str, Vec<Value>)>) -> Result<(), Error> {
    write(path, statements).map_err(failure)
}

fn write(path: &Path, statements: Vec<(&str, Vec<Value>)>) -> Result<(), SqlError> {
    let mut connection = open(path, true)?;
    for (sql, parameters) in statements {
        connection.run(sql, &Value::Array(parameters), &mut |_, _, _| Ok(()))?;
    }
    let mut changes = connection.finish()?;
    let file = File::options().write(true).open(path).map_err(storage)?;
    for (number, page) in changes.take(usize::MAX, <[u8]>::to_vec)? {
        file.write_all_at(&page, end_of(number - 1)).map_err(storage)?;
    }
    file.set_len(end_of(changes.count())).map_err(storage)
}
