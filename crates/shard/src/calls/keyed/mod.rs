//! Calls with an idempotency key. Their answers are in the store; only the calls that run are in memory.
//!
//! Invariant: the record of a call is written in the batch that has its effects. A call is [`Running`] until its answer leaves.
//! Not here: the format (`store::keyed`), deciding whether a call runs (`admission`), deleting old records (`expiry`).

mod admission;
mod expiry;

use std::io;

use clinch_actor::ActorMeta;
use clinch_types::keyed::{Answer, Progress};
use clinch_types::{CallMeta, RequestId, Slot, WallMs, codec, planted};

pub(crate) use self::admission::{Arrived, Keys};
pub(crate) use self::expiry::Expiry;
use crate::seeded_map::SeededMap;
use crate::store::commit::Commit;
use crate::store::keyed::{self, Content, KeyedRecord};
use crate::store::keys::{self, ActorRecord, KeyHash};
use crate::store::records::Prefix;

/// The calls that run, by the request id of their key.
#[derive(Default)]
pub(crate) struct Running(SeededMap<RequestId, Call>);

struct Call {
    namespace: String,
    actor: KeyHash,
    fingerprint: u128,
    admitted: WallMs,
    is_of_step: bool,
}

impl Running {
    pub(crate) fn has(&self, request: RequestId) -> bool {
        self.0.contains_key(&request)
    }

    /// Writes how far a call is, if it has a key.
    pub(crate) fn record(&self, commit: &mut Commit, request: RequestId, meta: CallMeta, progress: Progress) {
        let Some(call) = self
            .0
            .get(&request)
            .filter(|_| !planted!("keyed-answer-not-stored"))
        else {
            return;
        };
        let fingerprint = call.fingerprint;
        let record = KeyedRecord {
            at: call.admitted,
            namespace: call.namespace.clone(),
            meta,
            content: Content::Call {
                fingerprint,
                progress,
            },
        };
        record.put(commit, keyed::of_call(meta.actor.slot(), call.actor, request));
    }

    /// Whether the step of a workflow has derived the key.
    pub(crate) fn is_of_step(&self, request: RequestId) -> bool {
        self.0.get(&request).is_some_and(|call| call.is_of_step)
    }

    /// The answer of a request leaves.
    pub(super) fn answered(&mut self, request: RequestId) {
        if !self.0.is_empty() {
            self.0.remove(&request);
        }
    }

    /// Whether a call to the actor with this key is recorded or runs. The actor may be destroyed.
    pub(crate) fn has_calls_of(&self, commit: &Commit, slot: Slot, actor: KeyHash) -> io::Result<bool> {
        let range = Prefix::of(keyed::prefix(slot, actor));
        Ok(!commit.scan(range.start(), range.end(), 1)?.is_empty()
            || self.0.values().any(|call| call.actor == actor))
    }

    /// Keeps the records of an actor reachable by its id. Call it before the actor's own record is deleted.
    pub(crate) fn destroyed(
        &self,
        commit: &mut Commit,
        actor: KeyHash,
        meta: CallMeta,
        at: WallMs,
    ) -> io::Result<()> {
        // The record may be destroyed because it cannot be read.
        if self.has_calls_of(commit, meta.actor.slot(), actor)?
            && let Some(record) = commit.get(&keys::record(meta.actor))?
            && let Ok(ActorRecord {
                namespace, name, key, ..
            }) = codec::decode(&record)
        {
            let record = KeyedRecord {
                at,
                namespace,
                meta,
                content: Content::Destroyed { name, key },
            };
            record.put(commit, keyed::of_destroyed(meta.actor));
        }
        Ok(())
    }
}

/// Records the result of a queue message, if its sender has given a key. The sender need not be waiting. Returns whether it has one.
pub(crate) fn settled(
    commit: &mut Commit,
    actor: &ActorMeta,
    request: RequestId,
    (meta, at): (CallMeta, WallMs),
    result: &Answer,
) -> bool {
    let hash = KeyHash::of(&actor.namespace, &actor.name, &actor.key);
    let key = keyed::of_call(actor.id.slot(), hash, request);
    let found = KeyedRecord::get(commit, &key).inspect_err(|error| commit.unreadable(error));
    let Ok(Some(mut record)) = found else { return false };
    if let Content::Call { progress, .. } = &mut record.content {
        *progress = Progress::Ended(result.clone());
    }
    KeyedRecord { at, meta, ..record }.put(commit, key);
    true
}
