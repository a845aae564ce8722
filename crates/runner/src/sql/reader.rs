//! Queries on the stored pages of an actor. In a read turn of its storage actor, its commits wait meanwhile. In a search they do not.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use ciborium::Value;
use clinch_actor::Error;
use clinch_actor::database::SqlStatement;
use clinch_actor::stored::StoredKv;
use clinch_sql::{Access, Connection, Error as SqlError, Outside};
use clinch_types::group;

use super::job::{Job, Message, explain};
use crate::runners::Runners;
use crate::storage::{Record, Snapshot};

/// How long a query may run. It is far less than a commit waits.
const TIME_MAX: Duration = Duration::from_secs(5);

/// The answer to the statements of an operator, as CBOR.
pub(crate) async fn answer(database: &Snapshot<'_>, statement: SqlStatement) -> Result<Vec<u8>, Error> {
    read(database, move |connection| {
        statement.answer(|parameters, each| {
            connection
                .run_all(&statement.sql, parameters, each)
                .map_err(failure)
        })
    })
    .await
}

/// Adds each row of a query to a value. A table that this version of RivetKit lacks has no rows.
pub(crate) async fn fold<T: Default + Send + 'static>(
    database: &Snapshot<'_>,
    sql: String,
    add: fn(&mut T, Vec<Value>),
) -> Result<T, Error> {
    read(database, move |connection| fold_rows(connection, &sql, add)).await
}

/// As [`fold`], on this thread and outside of a turn.
pub(crate) fn fold_stored<T: Default>(
    record: Record,
    kv: Arc<dyn StoredKv>,
    sql: &str,
    add: fn(&mut T, Vec<Value>),
) -> Result<T, Error> {
    let count = record.page_count();
    let access = Access {
        outside: Arc::new(StoredPages { record, kv }),
        count,
        count_max: count,
        now_ms: 0,
        may_write: false,
    };
    fold_rows(&mut Connection::open(access).map_err(failure)?, sql, add)
}

struct StoredPages {
    record: Record,
    kv: Arc<dyn StoredKv>,
}

impl Outside for StoredPages {
    fn page(&self, number: u32) -> Result<Vec<u8>, SqlError> {
        let page = self.record.page(number, |key| self.kv.get(key));
        page.map_err(|error| SqlError::Storage(error.to_string()))
    }

    fn goes_on(&self) -> bool {
        self.kv.goes_on()
    }

    /// The queries for states and workflows need none.
    fn random(&self) -> u128 {
        0
    }
}

fn fold_rows<T: Default>(
    connection: &mut Connection,
    sql: &str,
    add: fn(&mut T, Vec<Value>),
) -> Result<T, Error> {
    let mut all = T::default();
    let ran = connection.run(sql, &Value::Null, &mut |_, row, _| {
        add(&mut all, row);
        Ok(())
    });
    match ran {
        Err(SqlError::Failed(text)) if text.starts_with("no such table") => Ok(all),
        ran => ran.map(|_| all).map_err(failure),
    }
}

async fn read<T: Send + 'static>(
    database: &Snapshot<'_>,
    query: impl FnOnce(&mut Connection) -> Result<T, Error> + Send + 'static,
) -> Result<T, Error> {
    let (c, count) = (database.c, database.size()?);
    let (runners, now_ms) = (
        Runners::of(c).ok_or_else(|| Error::internal("the node has stopped"))?,
        c.now().0,
    );
    let served = async {
        let mut job = Job::start(&runners, c.namespace(), TIME_MAX, move |outside| {
            let access = Access {
                outside,
                count,
                count_max: count,
                now_ms,
                may_write: false,
            };
            query(&mut Connection::open(access).map_err(failure)?)
        })
        .await;
        loop {
            match job.next().await {
                Some(Message::Page(number, reply)) => drop(reply.send(database.page(number)?)),
                Some(Message::Done(result)) => return result,
                Some(Message::Commit(_)) | None => return Err(failure(SqlError::Stopped)),
            }
        }
    };
    tokio::time::timeout(TIME_MAX, served)
        .await
        .map_err(|_| failure(SqlError::Stopped))?
}

fn failure(error: SqlError) -> Error {
    let group = if error == SqlError::ReadOnly {
        group::ACTOR
    } else {
        "sql"
    };
    Error::new(group, error.code(), explain(&error, TIME_MAX))
}

/// Runs statements in a copy of a database. Returns the answer of an operator's request.
pub(crate) fn answer_in_file(file: &Path, statement: &SqlStatement) -> Result<Vec<u8>, Error> {
    statement.answer(|parameters, each| {
        clinch_sql::files::run(file, &statement.sql, parameters, each).map_err(failure)
    })
}

/// As [`answer_in_file`], for the rows. A table that this version of RivetKit lacks has none.
pub(crate) fn rows_in_file(file: &Path, sql: &str, parameters: Vec<Value>) -> Result<Vec<Vec<Value>>, Error> {
    let mut rows = Vec::new();
    match clinch_sql::files::run(file, sql, &parameters.into(), &mut |_, row, _| {
        rows.push(row);
        Ok(())
    }) {
        Err(SqlError::Failed(text)) if text.starts_with("no such table") => Ok(rows),
        ran => ran.map(|_| rows).map_err(failure),
    }
}
