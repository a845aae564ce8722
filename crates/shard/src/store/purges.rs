//! Deletes the records of which a destroyed actor may have many: KV entries, queue messages, firings of schedules, events.
//!
//! Invariant: while any are left, each batch deletes more than the batch before it has written. So deleting keeps up with any load.
//! A mark in the store names each actor that has some left, so the next owner continues.
//! Not here: the other records of the actor (`shard::life`).

use std::collections::VecDeque;
use std::io;
use std::ops::Bound;

use bytes::Bytes;
use clinch_types::{ActorId, codec, limit, planted};

use crate::store::commit::Commit;
use crate::store::keys;
use crate::store::kinds::{OnDestroy, RecordKind};
use crate::store::records::Prefix;

/// The [`cost`] of the records that are deleted together with their actor. Most actors have no more, and need no mark.
const AT_ONCE: usize = 16;
/// The [`cost`] of the records that a batch deletes, beyond that of the writes in the batch before it.
const PER_BATCH: usize = 1024;
/// Records that are read at a time.
const PAGE: usize = 16;

/// The work for a record: reading its value, and writing its key to the log.
fn cost(key: &[u8], value: &[u8]) -> usize {
    1 + key.len() / 64 + value.len() / 1024
}

/// The destroyed actors of a shard that have records left.
#[derive(Default)]
pub(crate) struct Purges {
    /// Each actor with the last key that was deleted.
    waiting: VecDeque<(ActorId, Bytes)>,
    /// The cost of what the last batch has written.
    written: usize,
}

impl Purges {
    /// Loads the marks that earlier owners left.
    pub(crate) fn load(&mut self, commit: &Commit) -> io::Result<()> {
        for (key, _) in commit.scan_all(RecordKind::PurgeMark)? {
            self.waiting.push_back((keys::parse_actor(&key)?, Bytes::new()));
        }
        Ok(())
    }

    /// Begins to delete the records of an actor, in the turn that destroys it.
    pub(crate) fn begin(&mut self, commit: &mut Commit, id: ActorId, has_conns: bool) -> io::Result<()> {
        let (mut after, mut budget) = (Bytes::new(), limit!("purges.at_once", AT_ONCE));
        if planted!("purge-too-slow") || !delete(commit, (id, has_conns), &mut after, &mut budget)? {
            commit.put(keys::purge_mark(id), Bytes::from_static(&[codec::FORMAT]));
            self.waiting.push_back((id, after));
        }
        Ok(())
    }

    /// Notes what the batch being filled writes. Called before it is cut.
    pub(crate) fn weigh(&mut self, commit: &Commit) {
        if !self.waiting.is_empty() {
            self.written = commit.puts().map(|(key, value)| cost(key, value)).sum();
        }
    }

    /// Adds the next deletions to the batch being filled.
    pub(crate) fn step(
        &mut self,
        commit: &mut Commit,
        has_conns: impl Fn(ActorId) -> bool,
    ) -> io::Result<()> {
        if self.waiting.is_empty() || commit.full() {
            return Ok(());
        }
        let mut budget = limit!("purges.per_batch", PER_BATCH) + std::mem::take(&mut self.written);
        while let Some((id, after)) = self.waiting.front_mut()
            && delete(commit, (*id, has_conns(*id)), after, &mut budget)?
        {
            commit.delete(keys::purge_mark(*id));
            self.waiting.pop_front();
            budget = if planted!("purge-too-slow") {
                0
            } else {
                budget.saturating_sub(1)
            };
        }
        commit.end(ActorId::default());
        Ok(())
    }
}

/// Deletes records of an actor after a key, until the budget is used up. Returns whether none is left.
fn delete(
    commit: &mut Commit,
    (id, has_conns): (ActorId, bool),
    after: &mut Bytes,
    budget: &mut usize,
) -> io::Result<bool> {
    let is_purged = |kind: &RecordKind| {
        kind.on_destroy() == OnDestroy::Purge
            || kind.on_destroy() == OnDestroy::PurgeUnlessConnected && !has_conns
    };
    for kind in RecordKind::in_key_order().filter(is_purged) {
        let range = Prefix::of_actor(kind, id);
        while after.first() <= Some(&kind.letter()) {
            if *budget == 0 {
                return Ok(false);
            }
            let start = match kind.has(after) {
                true => Bound::Excluded(&after[..]),
                false => range.start(),
            };
            let page = PAGE.min(*budget);
            let rows = commit.scan(start, range.end(), page)?;
            let is_last = rows.len() < page;
            for (key, value) in rows {
                *budget = budget.saturating_sub(cost(&key, &value));
                commit.delete(key.to_vec());
                *after = key;
            }
            if is_last {
                break;
            }
            if commit.full() {
                return Ok(false);
            }
        }
    }
    Ok(true)
}
