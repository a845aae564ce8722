//! This node's part of `clinch verify`: it reads a replica, and computes its digest at a log index.
//!
//! Invariant: a replica is read only while a request waits, so an interrupted command leaves no work behind.
//! Not here: comparing the replicas (`api::verify`).

use std::collections::BTreeMap;
use std::io;
use std::time::Duration;

use clinch_storage::{Digest, GroupId, GroupReader, Storage, Walk};
use clinch_types::codec::{Decode, Encode};
use parking_lot::Mutex;
use tokio::time::Instant;

/// How long one request reads or waits.
const STEP: Duration = Duration::from_secs(1);
/// A read that nobody continues is forgotten after this time.
const KEPT: Duration = Duration::from_secs(120);
const RETRY: Duration = Duration::from_millis(20);

/// A request to one replica. The body of `kinds::VERIFY` is the pair of a group number and a question.
#[derive(Debug, Clone, Copy, Encode, Decode)]
pub(crate) enum Question {
    /// Begins or continues a read of all records. The caller chooses the number that identifies it.
    Read(u64),
    /// The digest after the entry with this index.
    DigestAt(u64),
}

/// The answer to a [`Question`].
#[derive(Debug, Clone, Default, Encode, Decode)]
pub(crate) struct Answer {
    /// Bytes that are read so far, and about how many there are.
    pub(crate) read: u64,
    pub(crate) size: u64,
    /// Whether all records are read, and match the digest of the replica.
    pub(crate) is_read: bool,
    pub(crate) applied: Option<u64>,
    pub(crate) digest: Option<Digest>,
    /// Whether the read has found damage, or the disk has failed.
    pub(crate) is_damaged: bool,
    pub(crate) error: Option<String>,
}

struct Read {
    /// `None` after its end.
    walk: Option<Walk>,
    /// The segments of the log that are still to be read, each with its next offset. The control group, which each node has, reads them.
    log: Vec<(u64, u64)>,
    bytes: u64,
    used: Instant,
}

/// The reads under way.
pub(crate) struct Verifier {
    storage: Storage,
    reads: Mutex<BTreeMap<(GroupId, u64), Read>>,
}

impl Verifier {
    pub(super) fn new(storage: Storage) -> Self {
        Self {
            storage,
            reads: Mutex::default(),
        }
    }

    pub(crate) async fn answer(&self, group: GroupId, question: Question) -> Answer {
        self.try_answer(group, question)
            .await
            .unwrap_or_else(|error| Answer {
                is_damaged: self.storage.poisoned().borrow().is_some(),
                error: Some(error.to_string()),
                ..Answer::default()
            })
    }

    async fn try_answer(&self, group: GroupId, question: Question) -> io::Result<Answer> {
        if !self.storage.has_state(group) {
            return Err(io::Error::other("the node does not have the data yet"));
        }
        let (reader, until) = (self.storage.group(group)?.2, Instant::now() + STEP);
        let mut answer = Answer {
            size: reader.stored_bytes(),
            ..Answer::default()
        };
        match question {
            Question::Read(number) => {
                (answer.read, answer.is_read) = self.read(&reader, number, until).await?
            }
            Question::DigestAt(index) => loop {
                answer.digest = self.storage.digest_at(group, index)?;
                if answer.digest.is_some() || reader.stats().flushed > Some(index) || Instant::now() >= until
                {
                    break;
                }
                tokio::time::sleep(RETRY).await;
            },
        }
        answer.applied = reader.stats().applied;
        Ok(answer)
    }

    async fn read(&self, reader: &GroupReader, number: u64, until: Instant) -> io::Result<(u64, bool)> {
        let key = (reader.group(), number);
        let known = self.reads.lock().remove(&key);
        if known.is_none() {
            self.storage.check_files()?;
        }
        let segments = self
            .storage
            .log_segments()
            .into_iter()
            .filter(|_| reader.group() == GroupId::CONTROL);
        let (mut walk, mut log, mut bytes) = known.map_or_else(
            || (Some(reader.walk()), segments.map(|seq| (seq, 0)).collect(), 0),
            |read| (read.walk, read.log, read.bytes),
        );
        while let Some(open) = walk.as_mut().filter(|_| Instant::now() < until) {
            let begun = Instant::now();
            let page = open.page()?;
            bytes += page
                .iter()
                .map(|(key, value)| (key.len() + value.len()) as u64)
                .sum::<u64>();
            walk.take_if(|_| page.is_empty());
            // Calls get at least half of the time.
            tokio::time::sleep(begun.elapsed()).await;
        }
        while let Some((seq, offset)) = log.pop_if(|_| Instant::now() < until) {
            let begun = Instant::now();
            log.extend(self.storage.scrub_log(seq, offset).map(|next| (seq, next)));
            if let Some(file) = self.storage.damaged_log_file() {
                return Err(io::Error::other(format!(
                    "its file {file} is damaged: check the disk, and restart the node, which repairs its log"
                )));
            }
            tokio::time::sleep(begun.elapsed()).await;
        }
        let (is_read, mut reads) = (walk.is_none() && log.is_empty(), self.reads.lock());
        reads.retain(|_, read| read.used.elapsed() < KEPT);
        reads.insert(
            key,
            Read {
                walk,
                log,
                bytes,
                used: Instant::now(),
            },
        );
        Ok((bytes, is_read))
    }
}
