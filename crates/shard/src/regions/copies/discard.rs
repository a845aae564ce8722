//! Deletes what this region has of a namespace whose copy another region has promoted, or that is removed.
//!
//! The records of an actor are deleted before the one that names it. So a new owner, or a repeated command, finds what is left.
//! Invariant: unless the namespace is removed or replaced, nothing is deleted in the region in which it lives, nor in one that has a copy of it.
//! Not here: asking all shards (`clinch`).

use std::io;

use bincode::{Decode, Encode};
use bytes::Bytes;
use clinch_actor::Error;
use clinch_types::{ActorId, Grant, codec, limit};
use tokio::sync::oneshot;

use super::PromotedActor;
use super::outliving::{SENDS, is_send, namespace_in};
use super::state::Copies;
use crate::Release;
use crate::calls::named::{NamedCalls, is_of_namespace};
use crate::images::versions::note_deleted;
use crate::regions::homes::put_grant;
use crate::regions::moves::Moves;
use crate::store::keyed::KeyedRecord;
use crate::store::keys::{self, ActorRecord, KeyHash};
use crate::store::kinds::{OnDiscard, RecordKind};
use crate::store::owners::answered_by;
use crate::store::records::Prefix;
use crate::store::states::Head;

/// Records that one step looks at or deletes, and about how many bytes it reads.
const STEP_MAX: usize = 1024;
const STEP_BYTES: usize = 1 << 20;
/// Records of one actor that are read at once. Each may have some KiB.
const ROWS_AT_ONCE: usize = 64;

/// The parts of a deletion, in their order.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub enum Discard {
    /// Recorded answers of old actors, and then those for idempotency keys.
    Answers,
    /// Old actors, with all that they have, and then the sends of destroyed ones.
    Actors,
    /// What a copy had when it was promoted.
    Taken,
    /// The mark that a deletion is under way.
    Mark,
    /// The first part for a removed or replaced namespace: its mark, and the actors that were on their way from another region.
    Arrivals,
}

/// How far a deletion is in one shard.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct DiscardStep {
    /// The namespace.
    pub namespace: String,
    /// What to delete.
    pub part: Discard,
    /// The last key that was looked at. Empty at the beginning.
    pub after: Vec<u8>,
    /// Whether this part is done in the shard.
    pub is_done: bool,
}

impl Copies<'_> {
    /// Deletes the next records. `done` gets the new [`DiscardStep`] after the commit. It is dropped if nothing can be deleted now.
    pub(crate) fn discard(
        &mut self,
        mut step: DiscardStep,
        (moves, named): (&mut Moves, &mut NamedCalls),
        done: oneshot::Sender<Result<Box<dyn std::any::Any + Send>, Error>>,
    ) {
        self.follow_removed();
        if self.commit.full() || !self.serving().knows_its_actors() {
            // Soon there is room, or this node has heard from the cluster.
            return;
        }
        if step.part == Discard::Taken && self.serving().is_promoting(&self.state.homes, &step.namespace) {
            // The promotion still needs these records.
            return;
        }
        if let Some(reason) = self.needs(&step) {
            // The caller may have stopped waiting.
            return drop(done.send(Err(Error::new("validation", "invalid_input", reason))));
        }
        if step.part == Discard::Arrivals {
            self.state
                .removed
                .mark(self.commit, self.context, &step.namespace);
        }
        if step.part == Discard::Answers {
            named.forget_namespace(&step.namespace);
        }
        match self.discard_some(&mut step, moves) {
            Ok(()) => {
                let release = Release::Update {
                    done,
                    value: Box::new(step),
                };
                if self.commit.has_pending() {
                    self.commit.end_with(ActorId::default(), release);
                } else {
                    self.commit.after(self.commit.horizon(), release);
                }
            }
            Err(error) => self.commit.unreadable(&error),
        }
    }

    /// Deletes the next records of a namespace that is stopped for an import.
    pub(crate) fn clear(&mut self, step: &mut DiscardStep, moves: &mut Moves) -> io::Result<()> {
        self.discard_some(step, moves)?;
        if self.commit.has_pending() {
            self.commit.end(ActorId::default());
        }
        Ok(())
    }

    /// Why this region needs the records.
    fn needs(&self, step: &DiscardStep) -> Option<String> {
        if matches!(step.part, Discard::Taken | Discard::Mark) {
            return None;
        }
        let (homes, me, name) = ((self.context.regions)(), self.context.region, &step.namespace);
        if self.state.removed.has(name) {
            // A namespace that is created again under the name would take the copy over.
            let has_copy = self.state.has_copies_of(name);
            return has_copy.then(|| {
                format!(
                    "region {} is still dropping its copy of {name}",
                    homes.name_of(me)
                )
            });
        }
        if step.part == Discard::Arrivals {
            return Some(format!(
                "its owner does not know that namespace {name} is removed"
            ));
        }
        let is_elsewhere = homes.pinned.get(name).is_some_and(|home| *home != me);
        if is_elsewhere && homes.copies.to.get(name) != Some(&me) {
            return None;
        }
        let region = homes.name_of(me);
        Some(format!(
            "region {region} serves namespace {name}, or has a copy of it: nothing is deleted there"
        ))
    }

    fn discard_some(&mut self, step: &mut DiscardStep, moves: &mut Moves) -> io::Result<()> {
        let kind = match step.part {
            Discard::Answers if RecordKind::KeyedAnswer.has(&step.after) => RecordKind::KeyedAnswer,
            Discard::Answers => RecordKind::Answer,
            Discard::Actors => SENDS
                .into_iter()
                .find(|kind| kind.has(&step.after))
                .unwrap_or(RecordKind::Actor),
            Discard::Taken => RecordKind::Promoted,
            Discard::Arrivals => {
                step.is_done = self.delete_arrivals(&step.namespace, moves)?;
                return Ok(());
            }
            Discard::Mark => {
                self.commit.delete(keys::discarded(&step.namespace));
                step.is_done = true;
                return Ok(());
            }
        };
        let mark = keys::discarded(&step.namespace);
        if step.part != Discard::Taken && self.commit.get(&mark)?.is_none() {
            self.commit.put(mark, Bytes::from_static(&[codec::FORMAT]));
        }
        if step.after.is_empty() {
            step.after = kind.prefix().to_vec();
        }
        let rows = self
            .context
            .reader
            .page(&step.after, limit!("discard.step", STEP_MAX), STEP_BYTES)?;
        let mut left = limit!("discard.step", STEP_MAX);
        for (key, value) in rows.iter().take_while(|(key, _)| kind.has(key)) {
            let is_old = match step.part {
                Discard::Taken => {
                    let promoted: PromotedActor = codec::decode(value).map_err(io::Error::other)?;
                    promoted.namespace == step.namespace
                }
                _ if kind == RecordKind::KeyedAnswer => KeyedRecord::read(value)?.namespace == step.namespace,
                _ if is_send(key) => namespace_in(key, value).as_ref() == Some(&step.namespace),
                Discard::Answers if is_of_namespace(key, value, &step.namespace) => true,
                Discard::Answers => match answered_by(value) {
                    Some(id) => self.is_in(id, &step.namespace)?,
                    None => false,
                },
                _ => {
                    let id = keys::parse_actor(key)?;
                    self.is_in(id, &step.namespace)? && {
                        left = self.delete_rows(id, value, left)?;
                        if left == 0 {
                            // The next step goes on with this actor.
                            return Ok(());
                        }
                        self.forward(id, &step.namespace);
                        true
                    }
                }
            };
            if is_old {
                self.commit.delete(key.to_vec());
            }
            step.after = key.to_vec();
        }
        step.is_done = rows.last().is_none_or(|(key, _)| !kind.has(key));
        let next = match kind {
            RecordKind::Answer => Some(RecordKind::KeyedAnswer),
            // An import deletes the sends of destroyed actors itself.
            RecordKind::Actor if !self.is_replaced(&step.namespace) => Some(RecordKind::Send),
            RecordKind::Send => Some(RecordKind::FailedSend),
            _ => None,
        };
        if let Some(next) = next.filter(|_| step.is_done) {
            (step.is_done, step.after) = (false, next.prefix().to_vec());
        }
        Ok(())
    }

    /// Callers and other regions may remember that an actor is here. Its record has sent them to the new home so far.
    fn forward(&mut self, id: ActorId, namespace: &str) {
        if let Some(&region) = self.state.homes.pinned.get(namespace)
            && region != self.context.region
            && !self.state.removed.has(namespace)
        {
            let generation = Grant::PINNED;
            put_grant(
                self.commit,
                self.context,
                keys::moved_to(id),
                Grant { region, generation },
            );
        }
    }

    fn is_replaced(&self, namespace: &str) -> bool {
        self.state.importing.has(namespace) && !self.state.removed.has(namespace)
    }

    fn is_in(&self, id: ActorId, namespace: &str) -> io::Result<bool> {
        let Some(record) = self.commit.get(&keys::record(id))? else {
            return Ok(false);
        };
        let record: ActorRecord = codec::decode(&record).map_err(io::Error::other)?;
        // No image has the pools of runners, or the views.
        let stays = clinch_types::hosted::is_built_in(&record.name) && self.is_replaced(namespace);
        Ok(record.namespace == namespace && !stays)
    }

    /// Deletes up to `left` records of an actor, but not the one that names it. Returns how many more may be deleted, 0 if some remain.
    fn delete_rows(&mut self, id: ActorId, record: &[u8], mut left: usize) -> io::Result<usize> {
        let record: ActorRecord = codec::decode(record).map_err(io::Error::other)?;
        for kind in RecordKind::in_key_order().filter(|kind| kind.on_discard() == OnDiscard::DeleteAll) {
            let range = Prefix::of_actor(kind, id);
            loop {
                let rows = self
                    .commit
                    .scan(range.start(), range.end(), ROWS_AT_ONCE.min(left))?;
                if rows.is_empty() {
                    break;
                }
                left -= rows.len();
                for (key, value) in rows {
                    if kind == RecordKind::State {
                        note_deleted(self.commit, Head::version_in(&value).unwrap_or_default())?;
                    }
                    if let Some(schedule) = keys::schedule_in_list(&key, &value) {
                        self.commit.delete(schedule);
                    }
                    self.commit.delete(key.to_vec());
                }
                if left == 0 {
                    return Ok(0);
                }
            }
        }
        let hash = KeyHash::of(&record.namespace, &record.name, &record.key);
        if self.commit.id_of(hash)? == Some(id) {
            self.commit.delete(keys::directory(hash));
        }
        Ok(left)
    }
}
