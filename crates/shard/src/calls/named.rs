//! The calls that turns of other actors await, by their names: a rerun of such a turn gets the first answer, or is refused.
//!
//! Invariant: an answer is stored in the batch that has the effects of its call. It stays until the session of its latest caller
//! acknowledges it, or for a day. Every entry is running or stored.
//! Not here: deriving the names (`clinch-actor`), the caller's side (`unfinished`), floors and fences (`dedup`).

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::time::Duration;

use bincode::{Decode, Encode};
use clinch_types::keyed::Answer;
use clinch_types::{
    ActorId, CallError, CallMeta, CallNames, CallReply, RequestId, SessionId, WallMs, codec, limit, planted,
};

use super::dedup::{CLEAR_MAX, WINDOW, WINDOW_LONG};
use crate::seeded_map::SeededMap;
use crate::store::commit::{Commit, Write};
use crate::store::keys::{self, DedupRecord};

/// Time between two searches for old answers.
const SWEEP: Duration = Duration::from_secs(60);

/// The output in the [`DedupRecord`] of a named call.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub(crate) struct NamedAnswer {
    pub(crate) position: u128,
    pub(crate) namespace: u64,
    /// `None` while its message is in a queue.
    pub(crate) answer: Option<Answer>,
}

/// Whether a record is the answer to a named call of this namespace. Its actor may be destroyed.
pub(crate) fn is_of_namespace(key: &[u8], value: &[u8], name: &str) -> bool {
    let namespace = || {
        keys::parse_dedup(key).and_then(CallNames::content_in)?;
        let record: DedupRecord = codec::decode(value).ok()?;
        let named: NamedAnswer = codec::decode(&record.reply.output).ok()?;
        Some(named.namespace)
    };
    namespace() == Some(CallNames::namespace_of(name))
}

struct Entry {
    named: NamedAnswer,
    stored: Option<Stored>,
    /// The request of its latest caller. `None` if that has acknowledged it, or has not reached this owner.
    sent_as: Option<RequestId>,
    running: Option<Running>,
}

#[derive(Clone, Copy)]
struct Stored {
    batch: u64,
    at: WallMs,
    meta: CallMeta,
}

struct Running {
    stores_refusal: bool,
    actor: ActorId,
}

/// What a shard knows of a named call.
pub(super) enum Found {
    New,
    /// It runs, or its message waits in a queue.
    UnderWay,
    /// The answer may be given when this batch is committed.
    Answered(u64, Result<CallReply, CallError>),
    /// Another call has written at its position.
    Taken,
    /// Another call runs at its position, and may only read.
    Contested,
}

/// See the module.
#[derive(Default)]
pub(crate) struct NamedCalls {
    by_content: SeededMap<u128, Entry>,
    by_position: SeededMap<u128, u128>,
    by_sender: BTreeMap<RequestId, u128>,
    /// Records to delete from the store.
    garbage: BTreeSet<u128>,
    next_sweep: Option<WallMs>,
}

impl NamedCalls {
    /// Adds the record of an earlier owner, or of another region, which is in this batch.
    pub(super) fn load(&mut self, content: u128, record: &DedupRecord, batch: u64) -> io::Result<()> {
        let named: NamedAnswer = codec::decode(&record.reply.output).map_err(io::Error::other)?;
        let (at, meta) = (record.at, record.reply.meta);
        self.remove(content);
        self.garbage.remove(&content);
        self.by_position.insert(named.position, content);
        let entry = Entry {
            named,
            stored: Some(Stored { batch, at, meta }),
            sent_as: None,
            running: None,
        };
        self.by_content.insert(content, entry);
        Ok(())
    }

    pub(super) fn look(&self, names: &CallNames) -> Found {
        if let Some(entry) = self.by_content.get(&names.content) {
            return match (entry.stored, &entry.named.answer, &entry.running) {
                (Some(Stored { batch, meta, .. }), Some(answer), None) => {
                    let reply = answer.clone().map(|output| CallReply { meta, output });
                    Found::Answered(batch, reply.map_err(CallError::Failed))
                }
                _ => Found::UnderWay,
            };
        }
        match self
            .by_position
            .get(&names.position)
            .map(|other| &self.by_content[other])
        {
            Some(other) if other.stored.is_some() => Found::Taken,
            Some(_) => Found::Contested,
            None => Found::New,
        }
    }

    /// The call runs from now on. Until its turn ends, `actor` only has the slot of its target.
    pub(super) fn begin(&mut self, names: &CallNames, actor: ActorId) {
        let entry = self.by_content.entry(names.content).or_insert_with(|| {
            self.by_position.insert(names.position, names.content);
            Entry {
                named: NamedAnswer {
                    position: names.position,
                    namespace: names.namespace,
                    answer: None,
                },
                stored: None,
                sent_as: None,
                running: None,
            }
        });
        entry.running = Some(Running {
            stores_refusal: names.stores_refusal,
            actor,
        });
    }

    /// Notes whose acknowledgement ends the call.
    pub(super) fn follow(&mut self, content: u128, sent_as: RequestId) {
        let Some(entry) = self.by_content.get_mut(&content) else {
            return;
        };
        if let Some(before) = entry.sent_as.replace(sent_as) {
            self.by_sender.remove(&before);
        }
        self.by_sender.insert(sent_as, content);
    }

    pub(super) fn ran_in(&mut self, content: u128, actor: ActorId) {
        if let Some(running) = self
            .by_content
            .get_mut(&content)
            .and_then(|entry| entry.running.as_mut())
        {
            running.actor = actor;
        }
    }

    /// The target of a running call whose caller has asked to store a final error.
    pub(super) fn stores_refusal(&self, content: u128) -> Option<ActorId> {
        let running = self.by_content.get(&content)?.running.as_ref()?;
        (running.stores_refusal && !planted!("refusals-not-stored")).then_some(running.actor)
    }

    pub(super) fn is_stored(&self, content: u128) -> bool {
        self.by_content
            .get(&content)
            .is_some_and(|entry| entry.stored.is_some())
    }

    /// Keeps an answer in memory. It may leave after this batch. Returns whether the store surely has no record of the call.
    pub(super) fn remember(
        &mut self,
        content: u128,
        (meta, answer): (CallMeta, Option<Answer>),
        batch: u64,
        at: WallMs,
    ) -> bool {
        let Some(entry) = self.by_content.get_mut(&content) else {
            return false;
        };
        entry.named.answer = answer;
        entry.stored.replace(Stored { batch, at, meta }).is_none() && !self.garbage.remove(&content)
    }

    /// Stores an answer in the batch being filled, unless no caller can ask for it.
    pub(super) fn store(
        &mut self,
        commit: &mut Commit,
        content: u128,
        answer: (CallMeta, Option<Answer>),
        now: WallMs,
    ) {
        let is_fresh = self.remember(content, answer, commit.filling(), now);
        let Some(record) = self.by_content.get(&content).and_then(Entry::record) else {
            return;
        };
        let key = keys::dedup(CallNames::request_of(content));
        match record.and_then(|record| codec::encode(&record)) {
            Ok(bytes) if is_fresh => drop(commit.write(key, Write::PutFresh(bytes.into()))),
            Ok(bytes) => drop(commit.write(key, Write::Put(bytes.into()))),
            Err(error) => commit.fail(format!("the answer to a named call cannot be encoded: {error}")),
        }
    }

    /// The answer of a call leaves.
    pub(super) fn answered(&mut self, content: u128) {
        if let Some(entry) = self.by_content.get_mut(&content)
            && entry.running.take().is_some()
            && (entry.stored.is_none() || entry.sent_as.is_none())
        {
            self.remove(content);
        }
    }

    /// No turn whose calls have a lower number in this session can run again. Returns whether there was such a call.
    pub(super) fn acknowledge(&mut self, session: SessionId, acked_below: u64) -> bool {
        let (request, mut has_found) = (|seq| RequestId { session, seq }, false);
        while let Some((&sent_as, &content)) = self.by_sender.range(request(0)..request(acked_below)).next() {
            has_found = true;
            match self.by_content.get_mut(&content) {
                Some(entry) if entry.running.is_some() => entry.sent_as = None,
                _ => self.remove(content),
            }
            self.by_sender.remove(&sent_as);
        }
        has_found
    }

    fn remove(&mut self, content: u128) {
        let Some(entry) = self.by_content.remove(&content) else {
            return;
        };
        if self.by_position.get(&entry.named.position) == Some(&content) {
            self.by_position.remove(&entry.named.position);
        }
        if let Some(sent_as) = entry.sent_as {
            self.by_sender.remove(&sent_as);
        }
        if entry.stored.is_some() {
            self.garbage.insert(content);
        }
    }

    fn remove_stored(&mut self, is_void: impl Fn(&NamedAnswer, Stored) -> bool) {
        let void = self.by_content.iter().filter(|(_, entry)| {
            entry.running.is_none() && entry.stored.is_some_and(|stored| is_void(&entry.named, stored))
        });
        for content in Vec::from_iter(void.map(|(content, _)| *content)) {
            self.remove(content);
        }
    }

    /// An image has replaced the actor, and with it the effects of its calls.
    pub(crate) fn forget_actor(&mut self, id: ActorId) {
        self.remove_stored(|_, stored| stored.meta.actor == id);
    }

    /// The same for a namespace whose records are discarded. After an import, the next ownership loads what is left.
    pub(crate) fn forget_namespace(&mut self, name: &str) {
        let namespace = CallNames::namespace_of(name);
        self.remove_stored(|named, _| named.namespace == namespace);
    }

    /// Drops the answers of callers that are lost. They must go before the idempotency key of their turn does, so their age counts from
    /// their writing, or from `resumed` after a restore. The pause after a take-over lets interrupted turns run again after an outage of days.
    pub(crate) fn expire(&mut self, resumed: WallMs, now: WallMs) {
        if now < *self.next_sweep.get_or_insert(now.after(WINDOW)) {
            return;
        }
        self.next_sweep = Some(now.after(SWEEP));
        self.remove_stored(|_, stored| stored.at.max(resumed).after(WINDOW_LONG) < now);
    }

    /// The records of an actor that leaves, for the next region.
    pub(super) fn of_actor(&self, id: ActorId) -> Vec<(RequestId, DedupRecord)> {
        let all = self.by_content.iter();
        let own = all.filter(|(_, entry)| entry.stored.is_some_and(|stored| stored.meta.actor == id));
        let mut found: Vec<_> = own
            .filter_map(|(content, entry)| Some((CallNames::request_of(*content), entry.record()?.ok()?)))
            .collect();
        found.sort_unstable_by_key(|(request, _)| *request);
        found
    }

    pub(super) fn garbage_len(&self) -> usize {
        self.garbage.len()
    }

    /// Writes the deletions that fit into one batch. The same batch must have the floors of their sessions.
    pub(super) fn clear(&mut self, commit: &mut Commit) {
        for content in std::iter::from_fn(|| self.garbage.pop_first()).take(limit!("dedup.clear", CLEAR_MAX))
        {
            commit.write(keys::dedup(CallNames::request_of(content)), Write::Delete);
        }
    }
}

impl Entry {
    fn record(&self) -> Option<Result<DedupRecord, codec::CodecError>> {
        let Stored { at, meta, .. } = self.stored?;
        Some(codec::encode(&self.named).map(|output| DedupRecord {
            at,
            long: true,
            reply: CallReply { meta, output },
        }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn answer_to_a_named_call_keeps_its_bytes() {
        let named = NamedAnswer {
            position: 7,
            namespace: 8,
            answer: Some(Ok(vec![9])),
        };
        assert_eq!(codec::encode(&named), Ok(vec![1, 7, 8, 1, 0, 1, 9]));
    }
}
