//! Pauses all owners on this node for the cut of a backup, and lets them continue.
//!
//! Invariant: a shard counts as held only if a majority confirms after the pause that this node still leads it in the same term. Another
//! owner would not have paused.

use std::collections::BTreeSet;
use std::time::Duration;

use bincode::{Decode, Encode};
use clinch_shard::{CopyMark, SlotSet, backup, given_slots};
use clinch_types::{ShardId, planted};
use futures_util::future::join_all;
use openraft::ReadPolicy;
use tokio::sync::oneshot;
use tokio::time::{Instant, timeout_at};

use super::Backups;
use crate::driver::{Pause, ShardHandle, ShardMsg};

/// How long an owner waits for the confirmation of its majority.
const CONFIRM_MAX: Duration = Duration::from_secs(3);

/// A shard during its pause.
#[derive(Debug, Clone, Encode, Decode)]
pub(crate) struct Paused {
    pub(crate) shard: ShardId,
    /// Its last committed entry.
    pub(crate) index: u64,
    /// The slots that have left it.
    pub(crate) given: SlotSet,
    /// The namespaces of which it keeps copies.
    pub(crate) copied: BTreeSet<String>,
    /// The record with which its restore ends.
    pub(crate) last_record: Vec<u8>,
}

/// Pauses the shards that this node owns, for this time at most. Without an id, it only waits for their batches in flight.
pub(super) async fn pause(backups: &Backups, id: Option<u128>, within: Duration) -> Vec<Paused> {
    let until = Instant::now() + within;
    let pause = async |handle: ShardHandle| {
        let (paused, is_paused) = oneshot::channel();
        handle
            .send(ShardMsg::Pause(Pause { id, until, paused }))
            .await
            .ok()?;
        let (index, epoch) = is_paused.await.ok()?;
        let reader = backups.group(handle.id).ok()?.reader;
        let marks = CopyMark::all(&reader).ok()?.into_values();
        Some(Paused {
            shard: handle.id,
            index,
            given: given_slots(&reader).ok()?,
            copied: marks.flat_map(|mark| mark.namespaces).collect(),
            last_record: backup::last_record(&reader, epoch).ok()?,
        })
    };
    let shards = backups.dispatcher.shards().into_iter();
    let paused = join_all(shards.map(|handle| timeout_at(until, pause(handle)))).await;
    paused.into_iter().flatten().flatten().collect()
}

/// Ends the pause of a cut. Returns the shards that have held it.
pub(super) async fn finish(backups: &Backups, id: u128) -> Vec<ShardId> {
    let until = Instant::now() + CONFIRM_MAX;
    let finish = async |handle: ShardHandle| {
        let (held, has_held) = oneshot::channel();
        handle.send(ShardMsg::Continue { id, held }).await.ok()?;
        let term = has_held.await.ok()?;
        if planted!("cut-over-owner-change") {
            return Some(handle.id);
        }
        let raft = backups.group(handle.id).ok()?.raft;
        raft.ensure_linearizable(ReadPolicy::ReadIndex).await.ok()?;
        (raft.as_leader().ok()?.term() == term.0).then_some(handle.id)
    };
    let shards = backups.dispatcher.shards().into_iter();
    let held = join_all(shards.map(|handle| timeout_at(until, finish(handle)))).await;
    held.into_iter().flatten().flatten().collect()
}
