//! Answers nodes of other regions that keep a copy of a shard of this node.
//!
//! Not here: which records they get (`clinch-shard`), the side that asks (`super`).

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use bincode::{Decode, Encode};
use clinch_raft::{Group, Pace};
use clinch_shard::{CopyFilter, Page, Row, Wanted};
use clinch_storage::Storage;
use clinch_types::{ShardId, codec, limit};
use openraft::ReadPolicy;
use openraft::async_runtime::WatchReceiver as _;
use parking_lot::Mutex;
use tokio::time::Instant;

/// How long an answer waits for the first write. The age of an idle copy is up to twice this time.
const WAIT_MAX: Duration = Duration::from_millis(400);
/// How long an answer with writes waits for more, so that a busy shard needs few answers.
const GATHER: Duration = Duration::from_millis(50);
/// The bytes and rows of an answer, unless its first entry has more. A copy gets one answer in about three round trips of a lossy link.
const BYTES_MAX: usize = 4 << 20;
const ROWS_MAX: usize = 16_384;
/// Records of one page of the first copy, and about how many bytes.
const PAGE_MAX: usize = 2048;
const PAGE_BYTES: usize = 2 << 20;

/// The request for the next records of a copy.
#[derive(Debug, Encode, Decode)]
pub(super) struct Ask {
    pub(super) shard: ShardId,
    pub(super) wanted: Wanted,
    /// The last entry whose writes the copy has. `None` for a copy that begins.
    pub(super) after: Option<u64>,
    /// The last key that the first copy has reached.
    pub(super) page: Option<Vec<u8>>,
}

#[derive(Debug, Encode, Decode)]
pub(super) struct Answer {
    /// The writes up to this entry are in the answer.
    pub(super) index: u64,
    /// The last committed entry.
    pub(super) upto: u64,
    pub(super) rows: Vec<Row>,
    pub(super) page: Option<Page>,
    /// The log begins later, or has an import: the copy has to begin anew.
    pub(super) is_gone: bool,
}

/// The shards of a node, for copies in other regions.
#[derive(Clone)]
pub(crate) struct Source {
    pub(super) groups: Arc<Mutex<BTreeMap<ShardId, Group>>>,
    pub(super) storage: Storage,
    pub(super) pace: Pace,
}

impl Source {
    /// The answer to a request for the next records.
    pub(super) async fn answer(&self, request: &[u8]) -> anyhow::Result<Vec<u8>> {
        let ask: Ask = codec::decode(request).context("a request for a copy that cannot be read")?;
        let answer = self.read(&ask).await?;
        self.pace.sent(answer.bytes()).await;
        Ok(codec::encode(&answer)?)
    }

    async fn read(&self, ask: &Ask) -> anyhow::Result<Answer> {
        let group = self.groups.lock().get(&ask.shard).cloned();
        let group = group.context("this node has no replica of the shard")?;
        let answer = self.gather(&group, ask).await?;
        ensure!(
            ask.wanted.is_in(&group.reader)?,
            "a split has given some of the slots to another shard, or the shard still takes a namespace over"
        );
        Ok(answer)
    }

    async fn gather(&self, group: &Group, ask: &Ask) -> anyhow::Result<Answer> {
        let (mut data, begun) = (group.raft.data_metrics(), Instant::now());
        let mut answer = Answer {
            index: ask.after.unwrap_or_default(),
            upto: 0,
            rows: Vec::new(),
            page: None,
            is_gone: false,
        };
        ensure!(group.raft.is_leader(), "this node does not own the shard");
        // Everything that was acknowledged before the question is applied afterwards. Only once, because each round changes `data`.
        group.raft.ensure_linearizable(ReadPolicy::ReadIndex).await?;
        let mut bytes = 0;
        loop {
            data.borrow_watched();
            answer.upto = group.reader.applied().map_or(0, |id| id.index);
            if ask.after.is_none() {
                answer.index = answer.upto;
                // This keeps the log from here on. Otherwise a busy shard may purge it before each next request.
                self.storage.writes_after(group.id, answer.upto, answer.upto)?;
                return Ok(answer);
            }
            let entries = self.storage.writes_after(group.id, answer.index, answer.upto)?;
            let entries =
                entries.filter(|entries| !entries.iter().any(|(_, batch)| ask.wanted.is_imported_in(batch)));
            let Some(entries) = entries else {
                answer.is_gone = true;
                return Ok(answer);
            };
            let before = answer.index;
            let mut filter = CopyFilter::new(&group.reader, &ask.wanted);
            for (index, batch) in entries {
                let rows = filter.writes(&batch)?;
                bytes += bytes_of(&rows);
                if bytes > BYTES_MAX && !answer.rows.is_empty() {
                    return Ok(answer);
                }
                answer.rows.extend(rows);
                answer.index = index;
                if bytes >= BYTES_MAX || answer.rows.len() >= ROWS_MAX {
                    return Ok(answer);
                }
            }
            if let Some(after) = &ask.page
                && answer.index >= answer.upto
            {
                answer.page =
                    Some(filter.page(after.clone(), limit!("copy-source.page", PAGE_MAX), PAGE_BYTES)?);
                // The page may show later writes.
                answer.upto = group.reader.applied().map_or(0, |id| id.index);
                return Ok(answer);
            }
            if (before + 1..answer.upto).contains(&answer.index) && begun.elapsed() < WAIT_MAX {
                // The log has more than one read returns.
                continue;
            }
            let wait = if answer.rows.is_empty() { WAIT_MAX } else { GATHER };
            let left = (begun + wait).saturating_duration_since(Instant::now());
            if left.is_zero() || tokio::time::timeout(left, data.changed()).await.is_err() {
                return Ok(answer);
            }
        }
    }
}

impl Answer {
    fn bytes(&self) -> usize {
        let page = self.page.iter().flat_map(|page| &page.rows);
        bytes_of(&self.rows) + page.map(|(key, value)| key.len() + value.len()).sum::<usize>()
    }
}

fn bytes_of(rows: &[Row]) -> usize {
    rows.iter()
        .map(|(key, value)| key.len() + value.as_ref().map_or(0, Vec::len))
        .sum()
}
