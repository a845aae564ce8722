//! Hides the differences between the versions of rusqlite that a program may choose. `.ci/dependents` tests the oldest and the newest.
#![allow(clippy::unit_arg, reason = "later versions return a result")]

use fallible_iterator::FallibleIterator as _;
use rusqlite::hooks::{AuthContext, Authorization};
use rusqlite::types::ValueRef;
use rusqlite::{Batch, CachedStatement, Connection, Error, Result, ToSql, ffi};

/// What a call returns that can fail only in later versions.
pub(crate) trait Checked: Sized {
    fn checked(self) -> Result<()> {
        Ok(())
    }
}

impl Checked for () {}

impl Checked for i32 {}

impl<T> Checked for Result<T> {
    fn checked(self) -> Result<()> {
        self.map(drop)
    }
}

/// Later versions set hooks only through `&mut`.
pub(crate) fn set_authorizer(
    sqlite: &mut Connection,
    hook: Option<impl FnMut(AuthContext<'_>) -> Authorization + Send + 'static>,
) -> Result<()> {
    sqlite.authorizer(hook).checked()
}

/// A commit becomes a rollback if the hook returns true.
pub(crate) fn set_commit_hook(
    sqlite: &mut Connection,
    hook: impl FnMut() -> bool + Send + 'static,
) -> Result<()> {
    sqlite.commit_hook(Some(hook)).checked()
}

/// A statement is interrupted if the handler, which runs after so many instructions, returns true.
pub(crate) fn set_progress_handler(
    sqlite: &mut Connection,
    instructions: i32,
    handler: impl FnMut() -> bool + Send + 'static,
) -> Result<()> {
    sqlite.progress_handler(instructions, Some(handler)).checked()
}

/// A value as a parameter, with the same bytes even if it is a text that is not UTF-8.
#[allow(
    dead_code,
    non_snake_case,
    unused_imports,
    reason = "each version uses one of the two types"
)]
pub(crate) fn parameter(value: ValueRef<'_>) -> impl ToSql {
    /// Later versions bind the value itself. In earlier ones, the import below shadows this type.
    struct ToSqlOutput;
    impl ToSqlOutput {
        fn Borrowed(value: ValueRef<'_>) -> ValueRef<'_> {
            value
        }
    }
    {
        use rusqlite::types::*;
        ToSqlOutput::Borrowed(value)
    }
}

/// Prepares a text that may have only one statement. Earlier versions would ignore the others.
pub(crate) fn prepare_one<'a>(sqlite: &'a Connection, sql: &str) -> Result<CachedStatement<'a>> {
    const MAY_IGNORE: bool = ffi::SQLITE_VERSION_NUMBER < 3_050_000;
    if MAY_IGNORE && sql.trim_end().trim_end_matches(';').contains(';') {
        let mut batch = Batch::new(sqlite, sql);
        if batch.next()?.is_some() && batch.next()?.is_some() {
            return Err(Error::MultipleStatement);
        }
    }
    sqlite.prepare_cached(sql)
}

/// Whether a text has no statement. Earlier versions lack this variant, and prepare such a text.
pub(crate) fn is_empty_text(error: &Error) -> bool {
    format!("{error:?}") == "Empty"
}

pub(crate) fn has_table(sqlite: &Connection, name: &str) -> Result<bool> {
    sqlite
        .prepare("SELECT 1 FROM sqlite_schema WHERE type = 'table' AND name = ? COLLATE NOCASE")?
        .exists([name])
}
