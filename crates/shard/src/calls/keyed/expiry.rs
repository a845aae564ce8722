//! Deletes the records of idempotency keys after their time: a page in each tick, and more in step with the writes of new ones.

use std::io;
use std::time::Duration;

use bytes::Bytes;
use clinch_types::{ActorId, WallMs, limit};

use crate::Context;
use crate::store::commit::Commit;
use crate::store::keyed::KeyedRecord;
use crate::store::kinds::RecordKind;

/// The promised 24 hours, and one for the difference between the clocks of two owners.
const KEPT_FOR: Duration = Duration::from_secs(25 * 3600);
/// Pause before each walk. That before the first one lets interrupted work repeat its calls after an outage of days.
const PAUSE: Duration = Duration::from_secs(20 * 60);
/// Records that one step reads, and about how many bytes.
const STEP_MAX: usize = 1024;
const STEP_BYTES: usize = 1 << 20;
/// Records that a walk reads for each one that is written. At a steady rate, it then takes at most a seventh of [`KEPT_FOR`].
const READS_PER_WRITE: usize = 8;

/// How far the walk of one ownership is.
#[derive(Default)]
pub(crate) struct Expiry {
    begins: Option<WallMs>,
    after: Option<Bytes>,
    /// Records by which the walk lags behind the writes.
    owed: usize,
}

impl Expiry {
    /// Notes the records that the batch being filled writes. Call it before the batch is cut.
    pub(crate) fn weigh(&mut self, commit: &Commit) {
        if self.after.is_some() {
            let written = commit.puts().filter(|(key, _)| RecordKind::KeyedAnswer.has(key));
            self.owed += READS_PER_WRITE * written.count();
        }
    }

    /// Takes the steps that the writes have made due, as far as the batch has room.
    pub(crate) fn keep_up(&mut self, context: &Context, commit: &mut Commit, now: WallMs) -> io::Result<()> {
        while self.owed >= STEP_MAX {
            let before = self.owed;
            self.step(context, commit, now)?;
            if self.owed == before {
                break;
            }
        }
        Ok(())
    }

    /// Takes the next step. `now` is from a clock that does not jump.
    pub(crate) fn step(&mut self, context: &Context, commit: &mut Commit, now: WallMs) -> io::Result<()> {
        if now < *self.begins.get_or_insert(now.after(PAUSE)) || commit.full() {
            return Ok(());
        }
        // The work in a backup runs again after its restore, however old it is.
        let Some(resumed) = (context.resumed)() else {
            return Ok(());
        };
        let kind = RecordKind::KeyedAnswer;
        let after = self.after.as_deref().unwrap_or(kind.prefix());
        let mut rows = context
            .reader
            .page(after, limit!("keyed-expiry.step", STEP_MAX), STEP_BYTES)?;
        rows.retain(|(key, _)| kind.has(key));
        self.after = rows.last().map(|(key, _)| key.clone());
        self.owed = self.owed.saturating_sub(rows.len());
        if rows.is_empty() {
            (self.begins, self.owed) = (None, 0);
        }
        // The wall clock may have been corrected since the take-over.
        let (now, before) = (now.min(context.clock.wall()), commit.pending_bytes());
        for (key, value) in rows {
            let is_old = KeyedRecord::read(&value)?.at.max(resumed).after(KEPT_FOR) < now;
            // A batch that is not applied yet may have written it again.
            if is_old && commit.get(&key)? == Some(value) {
                commit.delete(key.to_vec());
            }
        }
        if commit.pending_bytes() > before {
            commit.end(ActorId::default());
        }
        Ok(())
    }
}
