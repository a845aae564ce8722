//! What the statements of users may do, and where they get random numbers.
//!
//! Invariant: no statement ends the transaction on purpose, reaches another file, or leaves something in its connection that is not in the pages.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::Mutex;
use rusqlite::config::DbConfig;
use rusqlite::functions::FunctionFlags;
use rusqlite::hooks::{AuthAction, AuthContext, Authorization};
use rusqlite::limits::Limit;
use rusqlite::types::ValueRef;
use rusqlite::{Connection, ffi};

use crate::file::File;
use crate::foreign_keys::{Request, Seen};
use crate::migrations::{COMPATIBLE, TABLE};
use crate::versions::{Checked as _, set_authorizer, set_progress_handler};
use crate::{PAGE, VALUE_MAX};

/// For the error of a statement that breaks a rule.
pub(crate) const DENIED: &str = "each turn is one transaction, so use SAVEPOINT in place of BEGIN, COMMIT and ROLLBACK. ATTACH, VACUUM, \
                                 temporary tables, pragmas that change settings, and changes of _clinch_migrations are refused";

/// KiB of pages that a connection keeps in memory.
const CACHE_KIB: usize = 256;
/// Prepared statements that a connection keeps.
const STATEMENTS: usize = 32;
/// Instructions between two questions whether a statement may continue.
const INSTRUCTIONS: i32 = 1000;

/// Pragmas that may have an argument.
pub(crate) const PRAGMAS: [&str; 14] = [
    "application_id",
    "defer_foreign_keys",
    "foreign_key_check",
    "foreign_key_list",
    "index_info",
    "index_list",
    "index_xinfo",
    "integrity_check",
    "optimize",
    "quick_check",
    "table_info",
    "table_list",
    "table_xinfo",
    "user_version",
];
/// Pragmas that may only be read.
pub(crate) const READ_PRAGMAS: [&str; 9] = [
    "compile_options",
    "data_version",
    "encoding",
    "foreign_keys",
    "freelist_count",
    "function_list",
    "page_count",
    "page_size",
    "schema_version",
];

/// Functions that load code.
pub(crate) const DENIED_FUNCTIONS: [&str; 2] = ["load_extension", "fts3_tokenizer"];

/// The pragmas of a new connection that keeps so many changed pages in memory.
pub(crate) fn settings(changed_pages: usize) -> String {
    format!(
        "PRAGMA locking_mode = EXCLUSIVE; PRAGMA page_size = {PAGE}; PRAGMA journal_mode = TRUNCATE; PRAGMA synchronous = OFF; \
         PRAGMA cache_size = -{CACHE_KIB}; PRAGMA cache_spill = {changed_pages}; PRAGMA cache_spill = ON; \
         PRAGMA temp_store = FILE; PRAGMA foreign_keys = ON;"
    )
}

/// Sets the rules of a new connection. They do not hold while `is_trusted` is set.
pub(crate) fn impose(
    sqlite: &mut Connection,
    file: &Arc<Mutex<File>>,
    is_trusted: Arc<AtomicBool>,
    seen: Arc<Mutex<Seen>>,
) -> rusqlite::Result<()> {
    sqlite.set_limit(Limit::SQLITE_LIMIT_ATTACHED, 0).checked()?;
    set_authorizer(
        sqlite,
        Some(
            move |context: AuthContext<'_>| match is_trusted.load(Ordering::Relaxed) {
                true => Authorization::Allow,
                false => authorize(&context, &mut seen.lock()),
            },
        ),
    )?;
    set_limits(sqlite, file)
}

/// Sets what holds for any connection: its limits, and its source of random numbers.
pub(crate) fn set_limits(sqlite: &mut Connection, file: &Arc<Mutex<File>>) -> rusqlite::Result<()> {
    sqlite.set_prepared_statement_cache_capacity(STATEMENTS);
    sqlite.set_db_config(DbConfig::SQLITE_DBCONFIG_DEFENSIVE, true)?;
    sqlite
        .set_limit(Limit::SQLITE_LIMIT_LENGTH, VALUE_MAX as i32)
        .checked()?;
    let watched = file.clone();
    let must_end = move || {
        !watched
            .lock()
            .access()
            .is_ok_and(|access| access.outside.goes_on())
    };
    set_progress_handler(sqlite, INSTRUCTIONS, must_end)?;

    let file = file.clone();
    let random = move || file.lock().access().map_or(0, |access| access.outside.random());
    let (number, flags) = (
        random.clone(),
        FunctionFlags::SQLITE_UTF8 | FunctionFlags::SQLITE_INNOCUOUS,
    );
    // `abs` fails for the smallest integer.
    sqlite.create_scalar_function("random", 0, flags, move |_| Ok((number() as i64).max(-i64::MAX)))?;
    sqlite.create_scalar_function("randomblob", 1, flags, move |call| {
        let len = length(call.get_raw(0)).max(1);
        if len > VALUE_MAX {
            return Err(rusqlite::Error::SqliteFailure(
                ffi::Error::new(ffi::SQLITE_TOOBIG),
                None,
            ));
        }
        let bytes = std::iter::repeat_with(|| random().to_le_bytes()).flatten();
        Ok(bytes.take(len).collect::<Vec<u8>>())
    })
}

/// A value as a length, converted as SQLite converts to an integer: a text counts up to its first character that is no digit.
fn length(value: ValueRef<'_>) -> usize {
    match value {
        ValueRef::Null => 0,
        ValueRef::Integer(number) => number.max(0) as usize,
        ValueRef::Real(number) => number as usize,
        ValueRef::Text(text) | ValueRef::Blob(text) => {
            let text = text.trim_ascii_start();
            let digits = text
                .strip_prefix(b"+")
                .unwrap_or(text)
                .iter()
                .take_while(|byte| byte.is_ascii_digit());
            digits.fold(0, |sum: usize, digit| {
                sum.saturating_mul(10).saturating_add((digit - b'0').into())
            })
        }
    }
}

fn authorize(context: &AuthContext<'_>, seen: &mut Seen) -> Authorization {
    match context.action {
        AuthAction::Pragma {
            pragma_name,
            pragma_value: Some(value),
        } if pragma_name.eq_ignore_ascii_case("foreign_keys") => {
            let on = is_among(&["on", "yes", "true", "1"], value);
            if on || is_among(&["off", "no", "false", "0"], value) {
                seen.request = Some(Request::Enforce(on));
                return Authorization::Ignore;
            }
        }
        AuthAction::Pragma { pragma_name, .. } => {
            seen.defers |= pragma_name.eq_ignore_ascii_case("defer_foreign_keys")
        }
        AuthAction::DropTable { table_name } => {
            seen.request = Some(Request::DropTable(table_name.to_owned()))
        }
        AuthAction::AlterTable { table_name, .. } => {
            seen.request = Some(Request::AlterTable(table_name.to_owned()))
        }
        _ => {}
    }
    match allows(context) {
        true => Authorization::Allow,
        false => Authorization::Deny,
    }
}

pub(crate) fn is_among(names: &[&str], name: &str) -> bool {
    names.iter().any(|known| known.eq_ignore_ascii_case(name))
}

pub(crate) fn allows(context: &AuthContext<'_>) -> bool {
    use AuthAction as A;
    match context.action {
        A::Attach { .. }
        | A::Detach { .. }
        | A::Transaction { .. }
        | A::CreateTempIndex { .. }
        | A::CreateTempTable { .. }
        | A::CreateTempTrigger { .. }
        | A::CreateTempView { .. }
        | A::Unknown { .. } => false,
        // Whatever is created as `temp.name` is inserted into the schema there.
        A::Insert { .. } | A::Pragma { .. } if context.database_name == Some("temp") => false,
        A::Insert { table_name }
        | A::Update { table_name, .. }
        | A::Delete { table_name }
        | A::DropTable { table_name }
        | A::AlterTable { table_name, .. }
        | A::CreateTrigger { table_name, .. } => !is_among(&[TABLE, COMPATIBLE], table_name),
        A::Pragma {
            pragma_name,
            pragma_value,
        } => {
            is_among(&PRAGMAS, pragma_name) || pragma_value.is_none() && is_among(&READ_PRAGMAS, pragma_name)
        }
        A::Function { function_name } => !is_among(&DENIED_FUNCTIONS, function_name),
        _ => true,
    }
}
