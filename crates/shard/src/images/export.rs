//! Reads an actor while it runs: walks over its applied records, and adds what the batches have written since the walk began.
//!
//! Invariant: each reply waits for the commit of all batches before it, so the next page reads nothing older than the writes that were
//! sent. An export lives in one ownership, and stores nothing.

use std::collections::BTreeMap;
use std::io;
use std::time::Duration;

use bytes::Bytes;
use clinch_types::{ActorId, CallError, limit, planted};
use tokio::time::Instant;

use super::{Reply, rows};
use crate::store::commit::Commit;
use crate::store::keys::{self, KeyHash};
use crate::store::kinds::{OnImage, RecordKind};
use crate::store::page_records::PageRecords;
use crate::{Context, Provisional};

/// Exports of a shard at one time.
const EXPORTS_MAX: usize = 64;
/// An export ends if no page is read for so long, or if so many bytes of writes wait.
const IDLE_MAX: Duration = Duration::from_secs(30);
const WAITING_MAX: usize = 32 << 20;
/// About the bytes of a page: from the walk, and from new writes.
const WALK_BYTES: usize = 512 << 10;
const WRITTEN_BYTES: usize = 4 << 20;

fn size(key: &[u8], value: Option<&[u8]>) -> usize {
    // The constant limits the number of small records.
    128 + key.len() + value.map_or(0, <[u8]>::len)
}

/// A write as it is sent. A page is sent whole, as `store` has it, so that its reader needs no base.
fn sent(store: &Provisional, key: &[u8], value: Option<&[u8]>) -> io::Result<(Vec<u8>, Option<Vec<u8>>)> {
    Ok(match PageRecords::of(key) {
        Some(page) => (page.base_key(), page.read(store)?.map(Vec::from)),
        None => (key.to_vec(), value.map(<[u8]>::to_vec)),
    })
}

struct Export {
    id: ActorId,
    prefixes: Vec<Vec<u8>>,
    /// The last key of the walk. `None` after its end.
    walked: Option<Bytes>,
    written: BTreeMap<Vec<u8>, Option<Vec<u8>>>,
    written_bytes: usize,
    page: u64,
    used: Instant,
}

/// The exports of a shard, by their tickets.
#[derive(Default)]
pub(crate) struct Exports(BTreeMap<u128, Export>);

impl Exports {
    pub(crate) fn watch(&mut self, ticket: u128, id: ActorId, hash: KeyHash) -> Result<Reply, CallError> {
        if self.0.len() >= EXPORTS_MAX {
            let (what, limit) = ("the exports of a shard".to_owned(), EXPORTS_MAX as u64);
            return Err(CallError::Overloaded { what, limit });
        }
        self.0.entry(ticket).or_insert_with(|| Export {
            id,
            prefixes: rows::prefixes(id, hash, |kind| kind.on_image() != OnImage::Keep),
            walked: Some(Bytes::new()),
            written: BTreeMap::new(),
            written_bytes: 0,
            page: 0,
            used: Instant::now(),
        });
        Ok(Reply::Ready)
    }

    pub(crate) fn cancel(&mut self, ticket: u128) {
        self.0.remove(&ticket);
    }

    pub(crate) fn expire(&mut self) {
        self.0.retain(|_, export| export.used.elapsed() < IDLE_MAX);
    }

    /// Notes the writes of the batch being filled. Called before it is cut.
    pub(crate) fn note(&mut self, commit: &Commit) {
        self.0.retain(|_, export| {
            for (key, value) in commit.writes().filter(|_| !planted!("export-misses-writes")) {
                if export.prefixes.iter().any(|prefix| key.starts_with(prefix))
                    || keys::parse_schedule(key).is_some_and(|(_, id, _)| id == export.id)
                {
                    let Ok((key, value)) = sent(commit.store(), key, value) else {
                        return false;
                    };
                    export.written_bytes += size(&key, value.as_deref());
                    let old = export.written.insert(key.clone(), value);
                    export.written_bytes -= old.map_or(0, |old| size(&key, old.as_deref()));
                }
            }
            export.written_bytes <= WAITING_MAX
        });
    }

    pub(crate) fn read(&mut self, context: &Context, ticket: u128, page: u64) -> io::Result<Reply> {
        let Some(export) = self.0.get_mut(&ticket).filter(|export| export.page == page) else {
            return Ok(Reply::Missing);
        };
        (export.page, export.used) = (page + 1, Instant::now());
        let walk_bytes = limit!("images.walk_bytes", WALK_BYTES);
        let (applied, mut writes, mut bytes) = (Provisional::new(context.reader.clone()), Vec::new(), 0);
        while bytes < walk_bytes
            && let Some(after) = export.walked.take()
        {
            for (key, value) in rows::next(&applied, &export.prefixes, &after)? {
                let record = match keys::schedule_in_list(&key, &value) {
                    Some(schedule) => (schedule.clone(), applied.get(&schedule)?.map(Vec::from)),
                    // The walk comes to its page later.
                    None if RecordKind::PageHead.has(&key) && PageRecords::of(&key).is_some() => {
                        (key.to_vec(), None)
                    }
                    None => sent(&applied, &key, Some(&value))?,
                };
                bytes += size(&record.0, record.1.as_deref());
                writes.push(record);
                export.walked = Some(key);
                if bytes >= walk_bytes {
                    break;
                }
            }
        }
        while bytes < WRITTEN_BYTES
            && let Some((key, value)) = export.written.pop_first()
        {
            bytes += size(&key, value.as_deref());
            export.written_bytes -= size(&key, value.as_deref());
            writes.push((key, value));
        }
        let is_last = export.walked.is_none() && export.written.is_empty();
        if is_last {
            self.cancel(ticket);
        }
        Ok(Reply::Writes { writes, is_last })
    }
}
