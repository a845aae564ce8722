//! The records that a shard reads for a call and for the effects of a turn. While the store is cold, other threads read them first.
//!
//! Invariant: nothing here has a result. The shard reads the records again, and reports their errors.
//! Not here: the threads (`clinch-storage`), the calls that wait meanwhile (the driver of the shard).

use std::sync::Arc;

use bytes::Bytes;
use clinch_actor::{QueueOp, Turn};
use clinch_storage::GroupReader;
use clinch_types::keyed::{KeyedOp, request_id_by_key};
use clinch_types::{ActorId, CallOp, CallRequest, Key, Target, codec, limits, slot_of};

use super::keyed;
use super::keys::{self, ActorRecord, KeyHash};
use super::kinds::RecordKind;
use super::page_records::PageRecords;
use super::records::{self, Prefix};
use super::states::{Body, Head};
use crate::{Context, Provisional};

/// The messages and the runs of workflows that are read. Each may be large.
const FIRST_RECORDS: usize = 128;

/// The actor that a call is for, without the texts of its target.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Callee(pub(crate) By);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum By {
    Id(ActorId),
    Key(KeyHash),
}

impl Callee {
    /// The callee of a call with this target.
    pub fn of(target: &Target) -> Self {
        Self(match target {
            Target::Id(id) => By::Id(*id),
            Target::Key {
                namespace, name, key, ..
            } => By::Key(KeyHash::of(namespace, name, key)),
        })
    }
}

/// Reads on another thread what the shard needs to admit a call.
pub fn preload_call(
    context: &Arc<Context>,
    request: &CallRequest,
    is_awake: bool,
) -> impl Future<Output = ()> + Send + use<> {
    let (callee, inside) = (Callee::of(&request.target), context.clone());
    let (mut keyed, mut pushes) = (Vec::new(), false);
    for op in request.ops() {
        pushes |= matches!(op, CallOp::Push { .. });
        if let CallOp::Keyed(call) = op {
            pushes |= matches!(call.op, KeyedOp::Push { .. });
            keyed.push((request.target.clone(), call.key.text.clone()));
        }
    }
    context.reader.preload(move || {
        for (target, text) in keyed {
            answer(&inside.reader, &target, &text);
        }
        if !is_awake {
            actor(&inside, callee.0, pushes);
        }
    })
}

fn record(store: &GroupReader, id: ActorId) -> Option<ActorRecord> {
    codec::decode(&store.get(&keys::record(id)).ok()??).ok()
}

/// Reads the record of an idempotency key.
fn answer(store: &GroupReader, target: &Target, text: &str) -> Option<()> {
    let key_of = |namespace: &str, name: &str, key: &Key| {
        keyed::of_call(
            slot_of(namespace, name, key),
            KeyHash::of(namespace, name, key),
            request_id_by_key(namespace, name, key, text),
        )
    };
    let key = match target {
        Target::Key {
            namespace, name, key, ..
        } => key_of(namespace, name, key),
        Target::Id(id) => {
            record(store, *id).map(|record| key_of(&record.namespace, &record.name, &record.key))?
        }
    };
    store.get(&key).ok().map(drop)
}

/// Reads what an actor needs to wake, and with `pushes` to take a message.
pub(crate) fn actor(context: &Context, by: By, pushes: bool) -> Option<()> {
    let store = &context.reader;
    let get = |key: Vec<u8>| store.get(&key).ok().flatten();
    let id = match by {
        By::Id(id) => id,
        By::Key(hash) => ActorId::from_bytes(*get(keys::directory(hash))?.first_chunk()?).ok()?,
    };
    let actor_type = context.registry.get(&record(store, id)?.name)?;
    state(id, get)?;
    if (context.regions)().are_several() {
        get(keys::epoch_offset(id));
    }
    if actor_type.schema().is_some() {
        get(keys::with_id(RecordKind::PageHead, id, &[]));
    }
    if actor_type.has_run() || !actor_type.workflows().is_empty() {
        get(records::awake_mark(id));
        get(keys::kv_bytes(id));
    }
    if !actor_type.workflows().is_empty() {
        let range = Prefix::of(keys::kv(id, &clinch_actor::workflow_heads()));
        drop(store.scan(range.start(), range.end(), FIRST_RECORDS, false));
    }
    if pushes {
        queues(store, id);
    }
    Some(())
}

/// Reads a state up to its first missing part. During an import, its [head](Head::incomplete) counts 65,536 parts.
fn state(id: ActorId, mut get: impl FnMut(Vec<u8>) -> Option<Bytes>) -> Option<()> {
    if let Body::Patched(patches) = Head::read(&get(keys::state(id))?).ok()?.body {
        for part in 0..=patches.sealed {
            get(keys::state_part(id, part))?;
        }
    }
    Some(())
}

/// Reads the first messages.
fn queues(store: &GroupReader, id: ActorId) {
    let range = Prefix::of_actor(RecordKind::QueueMessage, id);
    drop(store.scan(range.start(), range.end(), FIRST_RECORDS, false));
}

/// Reads what the shard needs to check the effects of a turn against the limits, and to find the patches of its pages.
pub(crate) fn effects(store: &GroupReader, turn: &Turn) {
    let id = turn.actor.id;
    turn.peek(|effects| {
        let total = (!effects.kv.is_empty()).then(|| keys::kv_bytes(id));
        for key in effects.kv.keys().map(|key| keys::kv(id, key)).chain(total) {
            drop(store.get(&key));
        }
        for (number, _) in effects.pages.iter().flat_map(|out| &out.pages) {
            drop(PageRecords(id, *number).read(&Provisional::new(store.clone())));
        }
        if !effects.schedules.is_empty() {
            let range = Prefix::of(keys::schedules_of_actor(id));
            drop(store.scan(range.start(), range.end(), limits::SCHEDULES_MAX, false));
        }
        if effects.queue.iter().any(|op| matches!(op, QueueOp::Push { .. })) {
            queues(store, id);
        }
    });
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use clinch_types::Version;

    use super::*;

    #[test]
    fn state_of_an_unfinished_import_is_read_up_to_its_first_missing_part() {
        let id = ActorId::default();
        let store = BTreeMap::from([
            (keys::state(id), Head::incomplete(Version(1)).write().into()),
            (keys::state_part(id, 0), Bytes::new()),
        ]);
        let mut reads = 0;
        state(id, |key| {
            reads += 1;
            store.get(&key).cloned()
        });
        assert_eq!(reads, 3);
    }
}
