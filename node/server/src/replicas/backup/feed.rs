//! Reads a replica for a backup: the writes of its log, and then the next records of the walk.
//!
//! Invariant: only applied entries are read, and records only from a state that has all entries up to the position. A record may show a
//! later write: the log brings that write again.

use std::time::Duration;

use anyhow::{Context as _, ensure};
use clinch_backup::protocol::{Fed, Position, Read};
use clinch_backup::rows;
use clinch_raft::Group;
use clinch_shard::backup::is_backed_up;
use clinch_storage::{Batch, Storage, Write};
use clinch_types::limit;
use openraft::ReadPolicy;
use openraft::async_runtime::WatchReceiver as _;

/// How long a follower waits for entries that the backup knows to be committed.
const CATCH_UP_MAX: Duration = Duration::from_secs(1);
/// KiB with which an answer is full, and the most pages that it reads.
const ANSWER_KIB: usize = 512;
const PAGES_MAX: usize = 64;
/// Records that are read at a time, and about how many bytes at most. Entries are applied only between two such reads.
const PAGE: usize = 256;
const PAGE_BYTES: usize = 64 << 10;

/// The next writes. `None` if this replica lacks the log from the position on, or has another one. A position that `is_known` is not
/// compared with the log.
pub(super) async fn read(
    storage: &Storage,
    group: &Group,
    read: &Read,
    is_known: bool,
) -> anyhow::Result<Option<(Fed, Vec<u8>)>> {
    let applied = || group.reader.applied().map_or(0, |id| id.index);
    let needed = read.upto.or(read.after.map(|after| after.index)).unwrap_or(1);
    if applied() < needed && group.raft.is_leader() {
        let confirmed = group.raft.ensure_linearizable(ReadPolicy::ReadIndex).await;
        ensure!(confirmed.is_ok(), "it does not reach a majority of the replicas");
        if applied() < needed {
            return Ok(None);
        }
    }
    let mut data = group.raft.data_metrics();
    let caught_up = async { while applied() < needed && data.changed().await.is_ok() {} };
    tokio::time::timeout(CATCH_UP_MAX, caught_up)
        .await
        .context("its replica is behind")?;
    ensure!(group.reader.ready(), "its replica is not ready");
    let upto = read.upto.unwrap_or_else(applied);
    let (index, digest) = (upto, None);
    let mut feed = Feed {
        position: read.after.unwrap_or(Position { index, digest }),
        walked: read.walked.clone(),
        rows: Vec::new(),
    };
    if !feed.add_log(storage, group, upto, is_known).await? {
        return Ok(None);
    }
    let (is_behind, log_bytes) = (feed.position.index < upto, feed.rows.len());
    if !is_behind {
        feed.add_records(group, read.record_bytes as usize).await?;
    }
    ensure!(applied() >= feed.position.index, "its replica was set back");
    let Feed {
        position,
        walked,
        rows,
    } = feed;
    Ok(Some((
        Fed {
            position,
            walked,
            record_bytes: (rows.len() - log_bytes) as u32,
            is_behind,
        },
        rows,
    )))
}

struct Feed {
    position: Position,
    walked: Option<Vec<u8>>,
    rows: Vec<u8>,
}

impl Feed {
    fn is_full(&self) -> bool {
        self.rows.len() >= limit!("backup.answer_kib", ANSWER_KIB) << 10
    }

    /// Adds the writes of the log. Returns whether the log continues at the position.
    async fn add_log(
        &mut self,
        storage: &Storage,
        group: &Group,
        upto: u64,
        is_known: bool,
    ) -> anyhow::Result<bool> {
        // The entry at an unknown position is read again, to compare it.
        let after = self.position.index.saturating_sub(u64::from(!is_known));
        let mut entries = storage.writes_after(group.id, after, upto)?.unwrap_or_default();
        loop {
            for (index, batch) in entries {
                let digest = Some(xxhash_rust::xxh3::xxh3_64(batch.as_bytes()) as u32);
                if index > self.position.index {
                    self.add_writes(&batch)?;
                } else if self.position.digest.is_some() && self.position.digest != digest {
                    return Ok(false);
                }
                self.position = Position { index, digest };
                if self.is_full() {
                    return Ok(true);
                }
            }
            if self.position.index >= upto {
                return Ok(true);
            }
            tokio::task::yield_now().await;
            match storage.writes_after(group.id, self.position.index, upto)? {
                Some(next)
                    if next
                        .first()
                        .is_some_and(|(index, _)| *index == self.position.index + 1) =>
                {
                    entries = next
                }
                _ => return Ok(false),
            }
        }
    }

    fn add_writes(&mut self, batch: &Batch) -> anyhow::Result<()> {
        for mutation in batch.mutations() {
            let mutation = mutation?;
            // The walk reads a later key anyway.
            let is_passed = self
                .walked
                .as_deref()
                .is_none_or(|walked| *mutation.key <= *walked);
            let value = match &mutation.write {
                Write::Put(value) | Write::PutFresh(value) => Some(&value[..]),
                Write::Delete => None,
            };
            if is_passed && is_backed_up(&mutation.key) {
                rows::push(&mut self.rows, (&mutation.key, value));
            }
        }
        Ok(())
    }

    async fn add_records(&mut self, group: &Group, bytes: usize) -> anyhow::Result<()> {
        let end = self.rows.len().saturating_add(bytes);
        for _ in 0..limit!("backup.pages", PAGES_MAX) {
            let Some(walked) = self.walked.as_ref().filter(|_| self.rows.len() < end) else {
                break;
            };
            let room = PAGE_BYTES.min(end - self.rows.len());
            let page = group.reader.page(walked, limit!("backup.page", PAGE), room)?;
            self.walked = page.last().map(|(key, _)| key.to_vec());
            for (key, value) in page.iter().filter(|(key, _)| is_backed_up(key)) {
                rows::push(&mut self.rows, (key, Some(value)));
            }
            if self.is_full() {
                break;
            }
            tokio::task::yield_now().await;
        }
        Ok(())
    }
}
