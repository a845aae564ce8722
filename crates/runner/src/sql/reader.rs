//! Queries on the stored pages of an actor, in a read turn of its storage actor. The actor's commits wait meanwhile.

use std::time::Duration;

use ciborium::Value;
use clinch_actor::Error;
use clinch_actor::database::SqlStatement;
use clinch_sql::{Access, Connection, Error as SqlError};
use clinch_types::group;

use super::job::{Job, Message, explain};
use crate::runners::Runners;
use crate::storage::Snapshot;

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
    read(database, move |connection| {
        let mut all = T::default();
        let ran = connection.run(&sql, &Value::Null, &mut |_, row, _| {
            add(&mut all, row);
            Ok(())
        });
        match ran {
            Err(SqlError::Failed(text)) if text.starts_with("no such table") => Ok(all),
            ran => ran.map(|_| all).map_err(failure),
        }
    })
    .await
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
