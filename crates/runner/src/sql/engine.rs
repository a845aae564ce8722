//! The SQL of one generation whose runner has no SQLite: RivetKit on WebAssembly, and Rivet's Rust SDK.
//!
//! Invariant: a request is answered after the storage actor has all that SQLite has committed. If that fails, the generation ends,
//! because its connection has seen those pages.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use clinch_sql::{Changes, Error, Session};

use super::job::{Job, Link, Message, explain};
use crate::protocol::{SqlOp, SqliteAnswer, SqliteOp};
use crate::runners::Runners;
use crate::storage::{Sqlite, StoreError};

/// How long a request may run. Its runner gives up after 30 s.
const TIME_MAX: Duration = Duration::from_secs(20);
/// Pages that a request keeps of those that it has read, and pages that are committed at once: 4 MiB.
const PAGES_IN_MEMORY: usize = 1024;

/// The session, unless it could not be opened, and the encoded results.
type Done = (Option<Box<Session>>, Result<Vec<u8>, Error>);

/// See the module.
#[derive(Default)]
pub(crate) struct Engine {
    /// The lock only lets a task that has it be shared.
    session: parking_lot::Mutex<Option<Box<Session>>>,
    /// The number of commits that the session has seen.
    head: u64,
}

impl Engine {
    pub(crate) fn is_in_transaction(&self) -> bool {
        self.session
            .lock()
            .as_ref()
            .is_some_and(|session| session.is_in_transaction())
    }

    pub(crate) async fn run(
        &mut self,
        runners: &Runners,
        namespace: &str,
        pages: &mut Sqlite,
        op: SqlOp,
    ) -> Result<SqliteAnswer, StoreError> {
        let (session, clock, mut size) = (self.session.get_mut().take(), runners.clock.clone(), 0);
        if session.is_none() {
            (self.head, size) = pages.extent().await?;
        }
        let work = move |link: Arc<Link<Done>>| match session
            .map_or_else(|| Session::open(link.clone(), size).map(Box::new), Ok)
        {
            Ok(mut session) => {
                let result = execute(&mut session, &link, clock.wall().0, &op);
                (Some(session), result)
            }
            Err(error) => (None, Err(error)),
        };
        let job = Job::start(runners, namespace, TIME_MAX, work).await;
        let (session, result) = self.serve(job, pages).await.map_err(|error| match error {
            StoreError::Refused(reason) => StoreError::Replaced(reason),
            other => other,
        })?;
        let is_broken = session.as_ref().is_some_and(|session| session.is_broken());
        *self.session.get_mut() = session.filter(|_| !is_broken);
        let failure = if is_broken {
            StoreError::Replaced
        } else {
            StoreError::Refused
        };
        result
            .map(SqliteAnswer::Rows)
            .map_err(|error| failure(explain(&error, TIME_MAX)))
    }

    async fn serve(&mut self, mut job: Job<Done>, pages: &mut Sqlite) -> Result<Done, StoreError> {
        let mut read = BTreeMap::new();
        loop {
            match job.next().await {
                Some(Message::Page(number, reply)) => {
                    if !read.contains_key(&number) {
                        if read.len() >= PAGES_IN_MEMORY {
                            read.clear();
                        }
                        let get = SqliteOp::GetPages {
                            pages: vec![number],
                            head: Some(self.head),
                        };
                        if let SqliteAnswer::Pages { pages, .. } = pages.run(get).await? {
                            read.extend(pages);
                        }
                    }
                    drop(reply.send(read.get(&number).cloned().flatten().unwrap_or_default()));
                }
                Some(Message::Commit(changes)) => {
                    read.clear();
                    Box::pin(commit(changes, self.head, pages)).await?;
                    self.head += 1;
                }
                Some(Message::Done(done)) => return Ok(done),
                None => return Err(StoreError::Replaced(explain(&Error::Stopped, TIME_MAX))),
            }
        }
    }
}

fn execute(session: &mut Session, link: &Arc<Link<Done>>, now_ms: u64, op: &SqlOp) -> Result<Vec<u8>, Error> {
    let commit = |changes| link.send(Message::Commit(changes));
    let results = session.request(link.clone(), now_ms, &commit, |request| match op {
        SqlOp::Script(sql) => Ok(vec![request.script(sql)?]),
        SqlOp::Statement((sql, values)) => Ok(vec![request.statement(sql, values)?]),
        SqlOp::Batch(statements) => request.batch(statements),
    })?;
    Ok(op.encode_results(&results))
}

/// Sends the requests that a runner with SQLite would send.
async fn commit(mut changes: Changes, head: u64, to: &mut Sqlite) -> Result<SqliteAnswer, StoreError> {
    let (size, segments) = (changes.count(), changes.left().div_ceil(PAGES_IN_MEMORY) as u32);
    let (txid, head) = (head + 1, Some(head));
    let mut next = || {
        changes
            .take(PAGES_IN_MEMORY, <[u8]>::to_vec)
            .map_err(|error| StoreError::Refused(error.to_string()))
    };
    if segments <= 1 {
        return to
            .run(SqliteOp::Commit {
                pages: next()?,
                size,
                head,
            })
            .await;
    }
    to.run(SqliteOp::StageBegin { head }).await?;
    for first in 0..segments {
        to.run(SqliteOp::StageSegment {
            txid,
            first,
            pages: next()?,
        })
        .await?;
    }
    to.run(SqliteOp::Finalize {
        txid,
        size,
        firsts: (0..segments).collect(),
    })
    .await
}
