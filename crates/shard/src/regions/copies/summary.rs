//! What a region has of an actor, in a form that two regions can compare.
//!
//! A promoted copy keeps a [`PromotedActor`] for each actor, because its records change from then on.
//! Invariant: both regions compute a [`Summary`] from the same records. So the summaries differ if the lost region has written anything for
//! the actor that the copy does not have.
//! Not here: reading them for an operator (`super::lost`).

use std::collections::BTreeMap;
use std::io;

use bincode::{Decode, Encode};
use bytes::Bytes;
use clinch_types::{ActorId, Key, codec, hash_128};

use super::store::CopyStore;
use crate::store::keys::{self, ActorRecord, KV_PREFIX};
use crate::store::kinds::{OnCompare, RecordKind};
use crate::store::states::Head;

/// What a region has of an actor.
///
/// Each turn that writes makes the version grow. Queues and schedules also change without a turn. KV entries do not, but a copy that
/// was not complete may lack some.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Encode, Decode)]
pub struct Summary {
    /// The version of the state. 0 if there is none.
    pub version: u64,
    /// The size of all KV keys and values.
    pub(crate) kv_bytes: u64,
    /// The sum of the hashes of all schedules and queue messages, so that their order does not matter.
    pub(crate) others: u128,
}

impl Summary {
    /// Adds a record of the actor.
    pub(crate) fn add(&mut self, key: &[u8], value: &Bytes) -> io::Result<()> {
        match RecordKind::of(key).map_or(OnCompare::Ignore, RecordKind::on_compare) {
            OnCompare::Version => self.version = Head::version_in(value)?.0,
            OnCompare::KvSize => self.kv_bytes += (key.len() - KV_PREFIX + value.len()) as u64,
            OnCompare::Hash => self.others = self.others.wrapping_add(hash_128(&[key, value])),
            OnCompare::Ignore => {}
        }
        Ok(())
    }

    fn unite(&mut self, other: Self) {
        self.version = self.version.max(other.version);
        self.kv_bytes += other.kv_bytes;
        self.others = self.others.wrapping_add(other.others);
    }
}

/// What a copy had of an actor when it was promoted.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub(crate) struct PromotedActor {
    pub(crate) namespace: String,
    pub(crate) name: String,
    pub(crate) key: Key,
    pub(crate) summary: Summary,
}

/// Adds up the records that one step of a promotion writes.
#[derive(Default)]
pub(crate) struct PromotedSums(BTreeMap<ActorId, (Option<PromotedActor>, Summary)>);

impl PromotedSums {
    /// Adds a record of an actor. The step that writes the record of the actor itself is the first one.
    pub(crate) fn add(
        &mut self,
        id: ActorId,
        actor: &ActorRecord,
        (key, value): (&[u8], &Bytes),
    ) -> io::Result<()> {
        let (begun, summary) = self.0.entry(id).or_default();
        if RecordKind::Actor.has(key) {
            *begun = Some(PromotedActor {
                namespace: actor.namespace.clone(),
                name: actor.name.clone(),
                key: actor.key.clone(),
                summary: Summary::default(),
            });
        }
        summary.add(key, value)
    }

    /// Stores the sums, together with those of earlier steps.
    pub(crate) fn store(self, store: &mut impl CopyStore) -> io::Result<()> {
        for (id, (begun, summary)) in self.0 {
            let promoted = match begun {
                Some(promoted) => Some(promoted),
                None if summary == Summary::default() => continue,
                None => {
                    let stored = store.get(&keys::promoted(id))?;
                    let stored = stored.map(|bytes| codec::decode(&bytes));
                    stored.transpose().map_err(io::Error::other)?
                }
            };
            // Without one, an earlier release has begun the promotion.
            let Some(mut promoted) = promoted else { continue };
            promoted.summary.unite(summary);
            let bytes = codec::encode(&promoted).map_err(io::Error::other)?;
            store.put(keys::promoted(id), bytes.into());
        }
        Ok(())
    }
}
