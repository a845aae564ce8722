//! What a program without the feature `sql` answers in place of running SQLite.

use std::path::Path;
use std::sync::Arc;

use ciborium::Value;
use clinch_actor::Error;
use clinch_actor::database::SqlStatement;
use clinch_actor::stored::StoredKv;

use crate::protocol::{SqlOp, SqliteAnswer};
use crate::runners::Runners;
use crate::storage::{Record, Snapshot, Sqlite, StoreError};

const MISSING: &str =
    "this node cannot run SQL for an actor of RivetKit: build Clinch with the feature `sql`";

#[derive(Default)]
pub(crate) struct Engine {}

impl Engine {
    pub(crate) fn is_in_transaction(&self) -> bool {
        false
    }

    pub(crate) async fn run(
        &mut self,
        _: &Runners,
        _: &str,
        _: &mut Sqlite,
        _: SqlOp,
    ) -> Result<SqliteAnswer, StoreError> {
        Err(StoreError::Refused(MISSING.to_owned()))
    }
}

pub(crate) async fn answer(_: &Snapshot<'_>, _: SqlStatement) -> Result<Vec<u8>, Error> {
    Err(Error::new("sql", "unavailable", MISSING))
}

pub(crate) async fn fold<T>(_: &Snapshot<'_>, _: String, _: fn(&mut T, Vec<Value>)) -> Result<T, Error> {
    Err(Error::new("sql", "unavailable", MISSING))
}

pub(crate) fn fold_stored<T>(
    _: Record,
    _: Arc<dyn StoredKv>,
    _: &str,
    _: fn(&mut T, Vec<Value>),
) -> Result<T, Error> {
    Err(Error::new("sql", "unavailable", MISSING))
}

pub(crate) fn answer_in_file(_: &Path, _: &SqlStatement) -> Result<Vec<u8>, Error> {
    Err(Error::new("sql", "unavailable", MISSING))
}

pub(crate) fn read_guarded(_: &Path, _: &str) -> Result<Vec<Vec<Value>>, Error> {
    Err(Error::new("sql", "unavailable", MISSING))
}

pub(crate) fn write_guarded(_: &Path, _: Vec<(&str, Vec<Value>)>) -> Result<(), Error> {
    Err(Error::new("sql", "unavailable", MISSING))
}

pub(crate) fn rows_in_file(_: &Path, _: &str, _: Vec<Value>) -> Result<Vec<Vec<Value>>, Error> {
    Err(Error::new("sql", "unavailable", MISSING))
}
