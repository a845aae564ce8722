//! The two things that a command gives to a backup or a restore: the way to its cluster, and the way to its user.

use std::time::Duration;

use bincode::Decode;
use bytes::Bytes;
use futures_util::future::BoxFuture;
use tokio::time::Instant;

use crate::protocol::{self, Problem, Request};
use crate::{Error, Manifest};

/// Pause before a request is repeated.
pub(crate) const AGAIN: Duration = Duration::from_millis(250);
/// A problem is reported when it has lasted so long. An election is shorter.
const QUIET_MAX: Duration = Duration::from_secs(3);

/// A gateway of a cluster.
pub trait Gateway: Sync {
    /// Posts a message to a route, and returns the answer. The error is [`Error::Unavailable`] if another attempt may succeed.
    fn post(&self, path: &'static str, message: Bytes) -> BoxFuture<'_, Result<Bytes, Error>>;
}

/// What a command can tell its user.
#[derive(Debug)]
pub enum Event<'a> {
    /// A backup reads its shards.
    Reading {
        /// The shards whose walk has ended.
        whole: usize,
        /// All shards.
        shards: usize,
        /// The bytes of writes since the last cut.
        bytes: u64,
    },
    /// A cut is stored.
    Stored {
        /// Its manifest.
        cut: &'a Manifest,
        /// The bytes of its new files.
        new_bytes: u64,
        /// For how long the owners paused at most.
        pause: Duration,
    },
    /// So many old cuts are deleted.
    Deleted(usize),
    /// So many bytes of all files are checked.
    Checking(u64, u64),
    /// So many bytes of all files are restored.
    Restoring(u64, u64),
    /// Something that the user should know.
    Note(String),
}

/// Receives the events of a command.
pub type Report<'a> = &'a (dyn Fn(Event<'_>) + Sync);

/// Sends a request once. Returns the answer and its writes.
pub(crate) async fn ask<T: Decode<()>>(
    gateway: &dyn Gateway,
    request: &Request,
    rows: &[u8],
) -> Result<(T, Bytes), Error> {
    let message = protocol::encode(request, rows).map_err(|error| Error::Refused(error.to_string()))?;
    match protocol::decode(gateway.post(request.path(), message).await?) {
        Ok((Ok(answer), rows)) => Ok((answer, rows)),
        Ok((Err(Problem::Later(why)), _)) => Err(Error::Unavailable(why)),
        Ok((Err(Problem::Refused(why)), _)) => Err(Error::Refused(why)),
        Err(error) => Err(Error::Refused(format!(
            "the answer of the gateway cannot be read ({error}): check the address, and run the command of the release that the nodes have"
        ))),
    }
}

/// Decides how long a command waits for its cluster, and says why it waits.
pub(crate) struct Patience<'a> {
    /// `None` for no end.
    limit: Option<Duration>,
    report: Report<'a>,
    since: Option<Instant>,
    reported: Option<Instant>,
}

impl<'a> Patience<'a> {
    pub(crate) fn new(limit: Option<Duration>, report: Report<'a>) -> Self {
        Self {
            limit,
            report,
            since: None,
            reported: None,
        }
    }

    /// The command has made progress.
    pub(crate) fn reset(&mut self) {
        (self.since, self.reported) = (None, None);
    }

    /// Waits before the next attempt.
    ///
    /// # Errors
    /// This error, if no further attempt is to be made.
    pub(crate) async fn wait(&mut self, error: Error) -> Result<(), Error> {
        let waited = self.since.get_or_insert_with(Instant::now).elapsed();
        if !matches!(error, Error::Unavailable(_)) || self.limit.is_some_and(|limit| waited >= limit) {
            return Err(error);
        }
        let is_due = |at: Instant| at.elapsed() >= 10 * QUIET_MAX;
        if waited >= QUIET_MAX && self.reported.is_none_or(is_due) {
            self.reported = Some(Instant::now());
            (self.report)(Event::Note(format!("waiting: {error}")));
        }
        tokio::time::sleep(AGAIN.max(waited / 10).min(QUIET_MAX)).await;
        Ok(())
    }

    /// Sends a request until it has an answer.
    pub(crate) async fn ask<T: Decode<()>>(
        &mut self,
        gateway: &dyn Gateway,
        request: &Request,
        rows: &[u8],
    ) -> Result<T, Error> {
        self.reset();
        loop {
            match ask(gateway, request, rows).await {
                Ok((answer, _)) => return Ok(answer),
                Err(error) => self.wait(error).await?,
            }
        }
    }
}
