//! Limits the functions that compare each position of one text with another text. SQLite cannot interrupt them, and they could take hours.

use std::sync::Arc;

use parking_lot::Mutex;
use rusqlite::functions::{Context, FunctionFlags};
use rusqlite::limits::Limit;
use rusqlite::types::{Value, ValueRef};
use rusqlite::{Connection, Error, params_from_iter};

use crate::versions::{Checked as _, parameter};

/// Each with its number of arguments.
const FUNCTIONS: [(&str, i32); 6] = [
    ("instr", 2),
    ("replace", 3),
    ("trim", 2),
    ("ltrim", 2),
    ("rtrim", 2),
    ("unhex", 2),
];
/// The largest product of the lengths of their first two arguments.
const PRODUCT_MAX: u64 = 4_000_000_000;
/// Bytes of a pattern of `LIKE` or `GLOB`.
const PATTERN_MAX: i32 = 1000;

pub(crate) fn limit(sqlite: &Connection) -> rusqlite::Result<()> {
    sqlite
        .set_limit(Limit::SQLITE_LIMIT_LIKE_PATTERN_LENGTH, PATTERN_MAX)
        .checked()?;
    let flags =
        FunctionFlags::SQLITE_UTF8 | FunctionFlags::SQLITE_DETERMINISTIC | FunctionFlags::SQLITE_INNOCUOUS;
    let original = Arc::new(Mutex::new(None));
    for (name, count) in FUNCTIONS {
        let (original, sql) = (
            original.clone(),
            format!("SELECT {name}(?{})", ", ?".repeat(count as usize - 1)),
        );
        sqlite.create_scalar_function(name, count, flags, move |call| {
            let [text, other] = [0, 1].map(|at| call.get_raw(at).as_bytes().map_or(0, <[u8]>::len) as u64);
            if text * other > PRODUCT_MAX {
                let message = format!("{name}() has texts of {text} and {other} bytes, and their product may be {PRODUCT_MAX}: use shorter ones");
                return Err(Error::UserFunctionError(message.into()));
            }
            call_original(&mut original.lock(), &sql, call)
        })?;
    }
    Ok(())
}

/// Only another connection still has SQLite's own function.
fn call_original(
    connection: &mut Option<Connection>,
    sql: &str,
    call: &Context<'_>,
) -> rusqlite::Result<Value> {
    let connection = match connection {
        Some(open) => open,
        None => connection.insert(Connection::open_in_memory()?),
    };
    let arguments = (0..call.len()).map(|at| parameter(call.get_raw(at)));
    connection
        .prepare_cached(sql)?
        .query_row(params_from_iter(arguments), |row| {
            Ok(match row.get_ref(0)? {
                ValueRef::Text(text) => Value::Text(String::from_utf8_lossy(text).into_owned()),
                _ => row.get(0)?,
            })
        })
}
