//! Sends and single schedules that have failed for good. They are only in the store; a slow walk counts them, and deletes old ones.
//!
//! Invariant: the batch that ends a send has its record here, and the call of its sender's `on_send_failed`. A record expires only
//! after that hook has committed, or if it is the schedule of an actor that is gone.
//! Not here: what operators do with them (`admin`).

use std::io;
use std::ops::Bound;
use std::time::Duration;

use bytes::Bytes;
use clinch_actor::{Error, FailedSend, SEND_FAILED, ScheduleEntry, Turn};
use clinch_types::sends::{SendId, SendStatus};
use clinch_types::{ActorError, CallOp, Target, Trailing, WallMs, codec, group, hosted, planted};
use tokio::time::Instant;

use super::admin::actor_record;
use super::gauges::{Counts, Gauges, labels_of};
use super::stored::{FailedRecord, Mark, StoredSend, id_in, key_of};
use crate::Context;
use crate::store::commit::Commit;
use crate::store::kinds::RecordKind;
use crate::store::records::{Prefix, SendRecord};

/// How long a failed send is kept at least.
const KEPT: Duration = Duration::from_secs(30 * 24 * 3600);
/// Time between two walks while no send fails. A move or the removal of a namespace changes the records too.
const WALK_EVERY: Duration = Duration::from_secs(60);
/// Records that one step reads. Each new record adds one, so that deleting keeps up.
const STEP: usize = 64;
/// Bytes of the message and of the metadata of an error that are kept.
const ERROR_MAX: usize = 4 << 10;

/// The error, cut to the size that is kept.
pub(crate) fn bounded(mut error: ActorError) -> ActorError {
    for (text, max) in [
        (&mut error.group, 128),
        (&mut error.code, 128),
        (&mut error.message, ERROR_MAX),
    ] {
        text.truncate(text.floor_char_boundary(max));
    }
    error.metadata.take_if(|metadata| metadata.len() > ERROR_MAX);
    error
}

/// The failed sends of a shard.
pub(crate) struct FailedSends {
    gauges: Gauges,
    /// The last key of the walk that is under way, and what it has counted.
    walk: Option<(Bytes, Counts)>,
    next_walk: Instant,
    /// Records that were written since the last step.
    written: usize,
}

impl FailedSends {
    pub(super) fn new() -> Self {
        Self {
            gauges: Gauges::new(SendStatus::Failed),
            walk: None,
            next_walk: Instant::now(),
            written: 0,
        }
    }

    /// Keeps a send. Returns the call of its sender's hook, if there is one.
    pub(super) fn keep(
        &mut self,
        (commit, context): (&mut Commit, &Context),
        id: SendId,
        send: StoredSend,
        error: ActorError,
    ) -> io::Result<Option<StoredSend>> {
        let (at, retries, error) = (context.clock.wall(), send.retries, bounded(error));
        let of_notice = |cause: clinch_types::RequestId| {
            clinch_actor::derived_request(&[cause.to_string().as_bytes(), &retries.to_be_bytes()])
        };
        let hook_cause = Trailing(send.cause.0.map(of_notice));
        let namespace = hook_cause.0.and(send.namespace()).map(str::to_owned);
        let source = actor_record(commit, id.source)?;
        let source = source.and_then(|source| context.registry.get(&source.name));
        let hook = source.and_then(|source| source.action(SEND_FAILED));
        let hook = hook.filter(|_| send.mark.0 != Some(Mark::Schedule));
        let op = hook.map(|_| FailedSend::notice(send.record.target.clone(), &send.record.op, &error));
        let op = op.transpose().map_err(io::Error::other)?;
        let [target, action, cause] = labels_of(&send.record, &error);
        if context.troubles.may_log(&target, &action, "send") {
            tracing::warn!(send = %id, target, action, cause, error = error.message, "a send has failed; `clinch sends ls` shows it");
        }
        self.add(commit, id, &FailedRecord { at, error, send });
        let target = Target::Id(id.source);
        Ok(op.map(|op| StoredSend {
            record: SendRecord { at, target, op },
            cause: hook_cause,
            namespace: Trailing(namespace),
            retries,
            mark: Trailing(None),
        }))
    }

    /// Keeps a firing that has failed as a send of its actor to itself, unless the schedule repeats or the actor has refused it.
    pub(crate) fn keep_schedule(
        &mut self,
        (commit, context): (&mut Commit, &Context),
        (entry, turn): (&ScheduleEntry, &Turn),
        error: &Error,
    ) {
        if entry.name.is_some()
            || error.group() == group::USER
            || hosted::is_hosted(&turn.actor.name)
            || !(context.has_newest_layout)()
        {
            return;
        }
        let (source, at) = (turn.actor.id, context.clock.wall());
        // A failed turn has no version, from which the numbers of sends come. A retry is alone in its queue, so any unused number serves.
        let number = context.rng.u128() as u64 >> 1;
        let op = CallOp::Action {
            name: entry.action.clone(),
            args: entry.args.to_vec(),
        };
        let target = Target::Id(source);
        let send = StoredSend {
            record: SendRecord { at, target, op },
            retries: 0,
            cause: Trailing(Some(turn.request_id())),
            namespace: Trailing(Some(turn.actor.namespace.to_string())),
            mark: Trailing(Some(Mark::Schedule)),
        };
        let error = bounded(error.to_actor_error());
        self.add(
            commit,
            SendId { source, number },
            &FailedRecord { at, error, send },
        );
    }

    pub(super) fn add(&mut self, commit: &mut Commit, id: SendId, failed: &FailedRecord) {
        let key = key_of(RecordKind::FailedSend, id);
        commit.put_encoded(key, codec::encode(failed), "a failed send");
        (self.next_walk, self.written) = (Instant::now(), self.written + 1);
    }

    /// The `on_send_failed` of a send has committed, so its record may expire.
    pub(super) fn note_told(&mut self, commit: &mut Commit, id: SendId) -> io::Result<()> {
        // An operator may have dropped it.
        let Some(value) = commit.get(&key_of(RecordKind::FailedSend, id))? else {
            return Ok(());
        };
        let mut failed: FailedRecord = codec::decode(&value).map_err(io::Error::other)?;
        // The hook may have destroyed its actor.
        let source = actor_record(commit, id.source)?.map(|source| source.namespace);
        if let Some(namespace) = source.or_else(|| failed.send.namespace().map(str::to_owned)) {
            failed.send.set_mark(id, &namespace, Mark::Told);
            self.add(commit, id, &failed);
        }
        Ok(())
    }

    pub(super) fn delete(&mut self, commit: &mut Commit, id: SendId) {
        commit.delete(key_of(RecordKind::FailedSend, id));
        self.next_walk = Instant::now();
    }

    /// Takes the next step of the walk. After a restore, the age of a record counts from `resumed`.
    pub(super) fn step(&mut self, commit: &mut Commit, now: WallMs, resumed: WallMs) -> io::Result<()> {
        if self.walk.is_none() && self.next_walk <= Instant::now() {
            self.next_walk = Instant::now() + WALK_EVERY;
            self.walk = Some((Bytes::from_static(RecordKind::FailedSend.prefix()), Counts::new()));
        }
        let Some((after, mut counts)) = self.walk.take_if(|_| !commit.full()) else {
            return Ok(());
        };
        let (all, most) = (
            Prefix::of_kind(RecordKind::FailedSend),
            STEP + std::mem::take(&mut self.written),
        );
        let rows = commit.scan(Bound::Excluded(&after), all.end(), most)?;
        for (key, value) in &rows {
            let failed: FailedRecord = codec::decode(value).map_err(io::Error::other)?;
            let id = id_in(key)?;
            let has_expired = failed.at.max(resumed).after(KEPT) <= now
                && match failed.send.mark.0 {
                    Some(Mark::Told) => true,
                    Some(Mark::Schedule) => actor_record(commit, id.source)?.is_none(),
                    None => planted!("untold-send-expires"),
                };
            if !has_expired {
                *counts
                    .entry(labels_of(&failed.send.record, &failed.error))
                    .or_default() += 1;
                continue;
            }
            tracing::warn!(send = %id, "a send that failed 30 days ago is deleted");
            commit.delete(key.to_vec());
            commit.end(id.source);
        }
        match rows.get(most - 1) {
            Some((last, _)) => self.walk = Some((last.clone(), counts)),
            None => self.gauges.set(counts),
        }
        Ok(())
    }
}
