//! Walks over the copied records of a shard: deletes answers for which no retry can ask any more, and restores keys that earlier releases
//! have deleted.
//!
//! Not here: the records that the source sends (`store`).

use std::collections::BTreeMap;
use std::io;
use std::time::Duration;

use bytes::Bytes;
use clinch_storage::GroupReader;
use clinch_types::{ActorId, CallNames, ShardId, WallMs, codec, limit};
use tokio::time::Instant;

use super::missing_key;
use crate::calls::dedup::{WINDOW, WINDOW_LONG};
use crate::store::commit::{Commit, Write};
use crate::store::keys::{self, DedupRecord, copied};
use crate::store::kinds::RecordKind;

/// Records that one step reads, and about how many bytes.
const STEP_MAX: usize = 1024;
const STEP_BYTES: usize = 512 << 10;
/// Pause between two searches for old answers.
const EXPIRE_EVERY: Duration = Duration::from_secs(60);

/// How far the walks of one ownership are.
#[derive(Default)]
pub(crate) struct Upkeep {
    answers: Walk,
    /// When the next search for old answers begins.
    again_at: Option<Instant>,
    /// The time of the latest answer that was read, for each source.
    latest: BTreeMap<ShardId, WallMs>,
    actors: Walk,
    pub(super) has_all_keys: bool,
}

impl Upkeep {
    /// Takes the next step of each walk.
    pub(crate) fn step(&mut self, reader: &GroupReader, commit: &mut Commit, now: WallMs) -> io::Result<()> {
        if commit.full() {
            return Ok(());
        }
        let before = commit.pending_bytes();
        if !self.has_all_keys {
            self.restore_keys(reader, commit)?;
        }
        if self.again_at.is_none_or(|at| at <= Instant::now()) {
            self.expire_answers(reader, commit, now)?;
        }
        if commit.pending_bytes() > before {
            commit.end(ActorId::default());
        }
        Ok(())
    }

    fn restore_keys(&mut self, reader: &GroupReader, commit: &mut Commit) -> io::Result<()> {
        let rows = self.actors.next(reader, RecordKind::Actor)?;
        self.has_all_keys = rows.is_empty();
        for (key, record) in rows {
            let record = codec::decode(&record).map_err(io::Error::other)?;
            // The actor may be deleted in a batch that is not applied yet.
            if let Some(missing) = missing_key(commit, &record)?
                && commit.get(&key)?.is_some()
            {
                let id = keys::parse_actor(&key[1..])?;
                commit.put(copied(&missing), Bytes::copy_from_slice(id.as_bytes()));
            }
        }
        Ok(())
    }

    fn expire_answers(&mut self, reader: &GroupReader, commit: &mut Commit, now: WallMs) -> io::Result<()> {
        let rows = self.answers.next(reader, RecordKind::Answer)?;
        self.again_at = rows.is_empty().then(|| Instant::now() + EXPIRE_EVERY);
        let session = |key: &[u8]| keys::parse_dedup(&key[1..]).map(|request| request.session);
        for (at, (key, record)) in rows.iter().enumerate() {
            let record: DedupRecord = codec::decode(record).map_err(io::Error::other)?;
            // Only the sends of a queue share a session and the long window, and the answer to one settles all earlier ones.
            let is_settled = rows
                .get(at + 1)
                .is_some_and(|(next, _)| session(next) == session(key));
            let window = if record.long && !is_settled {
                WINDOW_LONG
            } else {
                WINDOW
            };
            let latest = self.latest.entry(record.reply.meta.shard).or_default();
            *latest = record.at.max(*latest);
            // A copy does not learn that a named call is acknowledged. The last ones of a lost source stay for the reruns after a promotion.
            let name = keys::parse_dedup(&key[1..]).and_then(CallNames::content_in);
            let is_overtaken = name.is_some() && record.at.after(WINDOW) < *latest;
            if is_overtaken || record.at.after(window) < now {
                commit.write(key.to_vec(), Write::Delete);
            }
        }
        Ok(())
    }
}

/// The last key that a walk over one kind of copied records has read.
#[derive(Default)]
struct Walk(Option<Bytes>);

impl Walk {
    /// The next records. Empty at the end, and then the walk begins again.
    fn next(&mut self, reader: &GroupReader, kind: RecordKind) -> io::Result<Vec<(Bytes, Bytes)>> {
        let prefix = copied(kind.prefix());
        let mut rows = reader.page(
            self.0.as_deref().unwrap_or(&prefix),
            limit!("copy-upkeep.step", STEP_MAX),
            STEP_BYTES,
        )?;
        rows.retain(|(key, _)| key.starts_with(&prefix));
        self.0 = rows.last().map(|(key, _)| key.clone());
        Ok(rows)
    }
}
