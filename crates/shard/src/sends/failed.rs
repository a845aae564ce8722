//! Sends that have failed for good. They are only in the store; a slow walk counts them, and deletes old ones.
//!
//! Invariant: the batch that ends a send has its record here, and the call of its sender's `on_send_failed`.
//! Not here: what operators do with them (`admin`).

use std::io;
use std::ops::Bound;
use std::time::Duration;

use bytes::Bytes;
use clinch_actor::{FailedSend, SEND_FAILED};
use clinch_types::sends::{SendId, SendStatus};
use clinch_types::{ActorError, Target, WallMs, codec};
use tokio::time::Instant;

use super::admin::actor_record;
use super::gauges::{Counts, Gauges, labels_of};
use super::stored::{FailedRecord, StoredSend, id_in, key_of};
use crate::Context;
use crate::store::commit::Commit;
use crate::store::kinds::RecordKind;
use crate::store::records::{Prefix, SendRecord};

/// How long a failed send is kept.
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
pub(super) struct FailedSends {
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
        let hook_cause = clinch_types::Trailing(send.cause.0.map(of_notice));
        let namespace = hook_cause.0.and(send.namespace()).map(str::to_owned);
        let source = actor_record(commit, id.source)?;
        let source = source.and_then(|source| context.registry.get(&source.name));
        let hook = source.and_then(|source| source.action(SEND_FAILED));
        let op = hook.map(|_| FailedSend::notice(send.record.target.clone(), &send.record.op, &error));
        let op = op.transpose().map_err(io::Error::other)?;
        let [target, action, cause] = labels_of(&send.record, &error);
        if context.troubles.may_log(&target, &action, "send") {
            tracing::warn!(send = %id, target, action, cause, error = error.message, "a send has failed; `clinch sends ls` shows it");
        }
        let record = codec::encode(&FailedRecord { at, error, send });
        commit.put_encoded(key_of(RecordKind::FailedSend, id), record, "a failed send");
        (self.next_walk, self.written) = (Instant::now(), self.written + 1);
        let target = Target::Id(id.source);
        Ok(op.map(|op| StoredSend {
            record: SendRecord { at, target, op },
            cause: hook_cause,
            namespace: clinch_types::Trailing(namespace),
            retries,
        }))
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
            if now < failed.at.max(resumed).after(KEPT) {
                *counts
                    .entry(labels_of(&failed.send.record, &failed.error))
                    .or_default() += 1;
                continue;
            }
            let id = id_in(key)?;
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
