//! Checkpoints: applied state is written to the state store. Only afterwards may the log delete its entries.
//!
//! Invariant: before the first key is written, the store records that the group is fuzzy up to the new index. After the
//! last key it records that the group has reached that index. After a crash in between, replaying the log repairs the
//! state, as for a snapshot taken during writes.

use std::io;
use std::sync::Arc;

use bytes::Bytes;
use clinch_types::fp;

use super::applied::Applied;
use super::cell::{Cell, Phase};
use super::generation::{Generation, KEY_COST};
use super::keys;
use crate::store::reorder;
use crate::{DiskCondition, KeyWrite, Space, digest, metric_names};

/// Keys between two flushes on a disk that is nearly full. Both engines reuse the space of replaced pages only after a flush.
const KEYS_PER_FLUSH: usize = 256;

/// A checkpoint that is written to the store but not durable yet.
#[derive(Debug)]
#[must_use = "without `finish` the group is stuck"]
pub(crate) struct Written {
    cell: Arc<Cell>,
    applied: Applied,
    /// What it has credited to the waiting writes.
    credit: u64,
}

/// Writes the waiting keys to the store, `keys_max` per call. `None` when nothing waits, another operation on the
/// group is running, or the store is not verified yet.
pub(crate) fn write(cell: &Arc<Cell>, keys_max: usize, disk: &DiskCondition) -> io::Result<Option<Written>> {
    cell.poison.check()?;
    if !cell.verification.has_passed() {
        return Ok(None);
    }
    let lacks_digest = cell.digest.is_missing();
    let (generation, old, applied) = {
        let mut state = cell.state.write();
        let is_due = state.applied != state.flushed || lacks_digest && state.applied.log_id.is_some();
        if !is_due || !cell.enter(&mut state, Phase::Checkpointing) {
            return Ok(None);
        }
        (
            state.overlay.freeze(),
            state.flushed.clone(),
            state.applied.clone(),
        )
    };
    // From here on an error poisons the storage, so the phase need not be reset.
    let credit = cell.guard(write_generation(
        cell,
        &generation,
        (keys_max, disk),
        old,
        &applied,
    ))?;
    metrics::counter!(metric_names::CHECKPOINT_KEYS).increment(generation.keys() as u64);
    Ok(Some(Written {
        cell: Arc::clone(cell),
        applied,
        credit,
    }))
}

/// Returns what it has credited.
fn write_generation(
    cell: &Cell,
    generation: &Generation,
    (keys_max, disk): (usize, &DiskCondition),
    old: Applied,
    new: &Applied,
) -> io::Result<u64> {
    let fuzzy_end = new.index().max(old.fuzzy_end).max(new.fuzzy_end);
    let fuzzy = Applied { fuzzy_end, ..old };
    let (mut writes, mut credit) = (Vec::new(), 0);
    let mut write = |writes: &mut [KeyWrite]| {
        reorder(writes);
        digest::write(cell, &fuzzy, writes)?;
        let sizes = writes
            .iter()
            .map(|(key, value)| key.len() + value.as_ref().map_or(0, Bytes::len));
        let cost = (sizes.sum::<usize>() as u64).max(writes.len() as u64 * KEY_COST);
        cell.waiting.credit(cost);
        credit += cost;
        match disk.space() {
            Space::Ample => Ok(()),
            _ => cell.store.collect_garbage(writes.len()),
        }
    };
    fp!("checkpoint.before_write");
    for (key, held) in generation.sorted() {
        let must_flush = writes.len() >= KEYS_PER_FLUSH && disk.space() > Space::Ample;
        if writes.len() >= keys_max || must_flush {
            write(&mut writes)?;
            writes.clear();
            if must_flush {
                cell.store.flush()?;
            }
            fp!("checkpoint.part_written");
        }
        writes.push((keys::data(cell.group, &key.to_bytes()), held.value.clone()));
    }
    write(&mut writes)?;
    fp!("checkpoint.keys_written");
    cell.store.apply(vec![digest::record(cell, new)?])?;
    fp!("checkpoint.after_write");
    Ok(credit)
}

impl Written {
    /// Completes the checkpoint after the store was flushed: the log may delete the entries it contains.
    pub(crate) fn finish(self) {
        fp!("checkpoint.flushed");
        let mut state = self.cell.state.write();
        let before = state.overlay.cost();
        let stored = state.overlay.thaw();
        self.cell.waiting.moved(before, state.overlay.cost());
        self.cell.waiting.end_credit(self.credit);
        state.flushed = self.applied;
        state.checkpoints += 1;
        state.phase = Phase::Idle;
        drop(state);
        self.cell.idle.notify_waiters();
        drop(stored);
    }
}
