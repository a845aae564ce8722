//! Answers of hosted actors, which leave before their records are written. So a call from Rust needs one commit, and not two.
//!
//! Invariant: the next batch has the record, or a floor above it. Until then the call's mark in the storage actor keeps a retry from
//! reaching the runner again: that mark is committed before the call, and deleted by a later batch.
//! The effects of the call are committed, and its generation is confirmed, before its answer comes here. An error waits for its record.
//! Not here: those steps, and the marks (`clinch-runner`).

use std::sync::Arc;

use clinch_types::{ActorError, CallNames, CallReply, RequestId, WallMs, code, codec, delays_work, group};

use super::Calls;
use super::dedup::Known;
use crate::PendingCall;
use crate::store::commit::{Commit, Write};
use crate::store::keys::{self, DedupRecord};

/// Most bytes of records that wait. They come on top of a full batch.
const BYTES_MAX: usize = 256 << 10;

/// The records that wait for the next batch.
#[derive(Default)]
pub(super) struct Deferred {
    records: Vec<(RequestId, Vec<u8>)>,
    bytes: usize,
}

impl Calls {
    /// Records the answer of a hosted actor in memory. If it returns false, the answer needs a commit like any other.
    pub(crate) fn defer(&mut self, call: &PendingCall, reply: &CallReply, now: WallMs) -> bool {
        let request = call.request;
        // Sends, keys and names promise the first answer to each repetition.
        let is_plain = request.seq > 0
            && !call.long_dedup
            && call.send.is_none()
            && CallNames::content_in(request).is_none()
            && self.delayed_attempt(call).is_none();
        if !is_plain || self.deferred.bytes + reply.output.len() > BYTES_MAX {
            return false;
        }
        let record = DedupRecord {
            at: now,
            long: false,
            reply: reply.clone(),
        };
        let Ok(bytes) = codec::encode(&record) else {
            return false;
        };
        self.deferred.bytes += bytes.len();
        self.deferred.records.push((request, bytes));
        self.dedup.record(request, 0, now, false, Arc::new(record.reply));
        true
    }

    /// Whether this error of a hosted actor needs a record. The action keeps its changes, and its mark is soon deleted. Sends and
    /// idempotency keys have their own records, and other errors that delay work say that the action has not run.
    pub(crate) fn keeps_hosted_error(&self, call: &PendingCall, error: &ActorError) -> bool {
        call.request.seq > 0
            && !call.long_dedup
            && call.send.is_none()
            && !self.keyed.has(call.request)
            && (!delays_work(error) || error.is(group::GUARD, code::REQUEST_TIMEOUT))
    }

    /// Adds the records that wait to the batch being filled, unless their callers have acknowledged them.
    pub(crate) fn write_deferred(&mut self, commit: &mut Commit) {
        for (request, bytes) in std::mem::take(&mut self.deferred).records {
            if matches!(self.dedup.look(request), Known::Answered { .. }) {
                commit.write(keys::dedup(request), Write::Put(bytes.into()));
            }
        }
    }
}
