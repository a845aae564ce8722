//! Keeps the copies that another region has asked for, makes them its own when that region is lost, and does not serve what another
//! region has taken over.
//!
//! A copy that takes over is written again as ordinary records, while its actors are refused. Then the ownership of the shard ends, and the
//! next one finds the actors like any others.
//! Invariant: of two regions, only the home of a namespace serves it. A region that was lost learns of the new home before it serves
//! anything that had a copy.
//! Not here: what is copied (`crate::regions::copies`), asking for it (`clinch`).

use std::collections::BTreeSet;
use std::io;

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use clinch_actor::Error;
use clinch_types::{ActorId, CallError, Grant, Homes, Homing, RegionId, Version, codec, limit};
use tokio::sync::oneshot;
use tokio::time::Instant;

use super::Shard;
use crate::Release;
use crate::durable::outbox::Outbox;
use crate::regions::copies::{CopyMark, CopyPart, TakenNow, Upkeep, missing_key, store_part};
use crate::store::keys::{self, ActorRecord, KeyHash, copied};
use crate::store::kinds::RecordKind;
use crate::store::owners::owner_of;
use crate::store::records::Prefix;

/// A part is stored only if the batch being filled stays below this size: one entry has to fit into a frame.
const BATCH_MAX: usize = 6 << 20;
/// Records that one step of a take-over writes, and about how many bytes.
const STEP_MAX: usize = 1024;
const STEP_BYTES: usize = 512 << 10;
/// Versions and epochs of an actor grow by this with a take-over. The lost region may have used some that the copy does not have.
const JUMP: u64 = 1 << 32;
/// How long an ownership that must begin again waits for a moment without a batch.
const PATIENCE: Duration = Duration::from_secs(1);

/// The copies of a shard in one epoch.
#[derive(Default)]
pub(crate) struct Copying {
    /// The marks of the source shards.
    marks: Vec<CopyMark>,
    /// What this node knew of the regions at the last look.
    homes: Arc<Homes>,
    /// The copies that are being taken over.
    adoption: Option<Adoption>,
    upkeep: Upkeep,
    /// Since when the ownership must begin again, because the actors of the shard have changed.
    must_begin_again: Option<Instant>,
}

/// How far the take-over of copies is.
struct Adoption {
    namespaces: BTreeSet<String>,
    /// The last batch that may have copied records. Nothing is read before it is applied.
    after: u64,
    /// The last record that was looked at.
    upto: Vec<u8>,
}

/// Whether a region serves what it has of a namespace.
fn serves(homes: &Homes, me: RegionId, namespace: &str) -> bool {
    let is_home = homes.pinned.get(namespace).is_none_or(|home| *home == me);
    is_home && !(homes.copies.may_be_old && homes.copies.to.contains_key(namespace))
}

impl Shard {
    pub(super) fn load_copies(&mut self) -> io::Result<()> {
        self.copying.homes = (self.context.regions)();
        self.load_marks()
    }

    /// Why this region does not serve the actors of a namespace. They may be here from before another region took it over.
    pub(super) fn not_served(&self, namespace: &str) -> Option<CallError> {
        let (known, me) = (&self.copying.homes, self.context.region);
        // A copy may take over at any moment.
        if serves(known, me, namespace) && !self.has_copies_of(namespace) {
            return None;
        }
        // The last look may have been before the namespace came here.
        let homes = (self.context.regions)();
        if let Some(&region) = homes.pinned.get(namespace).filter(|home| **home != me) {
            let generation = Grant::PINNED;
            return Some(Grant { region, generation }.refusal());
        }
        let reason = if !serves(&homes, me, namespace) {
            format!(
                "this node has not heard from the cluster since its start, and another region may have taken over namespace {namespace:?}"
            )
        } else if self.is_taking_over(&homes, namespace) {
            let name = homes.name_of(me);
            format!("region {name} is taking over namespace {namespace:?}")
        } else {
            return None;
        };
        let shard = self.context.id;
        Some(CallError::Unavailable { shard, reason })
    }

    /// Whether a call comes from a node that knows more than this one: that the namespace has only this region now. Its copies may have
    /// the key of the call.
    pub(super) fn is_behind(&self, namespace: &str, homing: Option<Homing>) -> bool {
        homing == Some(Homing::Pinned) && self.has_copies_of(namespace) && !self.is_only_home(namespace)
    }

    /// Whether the copies of a namespace become the actors of this region.
    fn is_taking_over(&self, homes: &Homes, namespace: &str) -> bool {
        self.has_copies_of(namespace) && homes.pinned.get(namespace) == Some(&self.context.region)
    }

    /// Whether this shard keeps copies of actors in this namespace.
    fn has_copies_of(&self, namespace: &str) -> bool {
        let mut marks = self.copying.marks.iter();
        marks.any(|mark| mark.namespaces.contains(namespace))
    }

    /// Whether this region serves an actor although it is taking the namespace over: the actor was here before.
    pub(super) fn is_own(&self, id: ActorId, namespace: &str) -> io::Result<bool> {
        let is_here = self.is_taking_over(&(self.context.regions)(), namespace);
        Ok(is_here && self.commit.get(&keys::record(id))?.is_some() && !self.is_adopted(id)?)
    }

    /// As [`Shard::is_own`], for a key.
    pub(super) fn has_own(&self, namespace: &str, key: KeyHash) -> io::Result<bool> {
        match self.id_of(key)? {
            Some(id) => self.is_own(id, namespace),
            None => Ok(false),
        }
    }

    /// Whether the records of an actor come from a copy.
    fn is_adopted(&self, id: ActorId) -> io::Result<bool> {
        let Some(ahead) = self.commit.get(&keys::ahead(id))? else {
            return Ok(false);
        };
        let ahead: u64 = codec::decode(&ahead).map_err(io::Error::other)?;
        Ok(ahead >= JUMP)
    }

    /// Loads the one-way sends that earlier owners left. Those of actors that another region serves never leave from here.
    pub(super) fn load_sends(&mut self) -> io::Result<()> {
        let mut outbox = std::mem::replace(
            &mut self.outbox,
            Outbox::new(self.context.clone(), self.ownership),
        );
        outbox.load(&self.commit, |id| Ok(!self.is_elsewhere(id)?))?;
        self.outbox = outbox;
        Ok(())
    }

    /// Stores the next records of a copy. `done` gets an answer after their commit. It is dropped if they cannot be stored now.
    pub fn store_copy(
        &mut self,
        part: CopyPart,
        done: oneshot::Sender<Result<Box<dyn std::any::Any + Send>, Error>>,
    ) {
        let bytes: usize = part
            .rows
            .iter()
            .map(|(key, value)| key.len() + value.as_ref().map_or(0, Vec::len))
            .sum();
        let page: usize = part
            .page
            .iter()
            .flat_map(|page| &page.rows)
            .map(|(key, value)| key.len() + value.len())
            .sum();
        let homes = (self.context.regions)();
        let is_taken_over = |namespace: &String| homes.pinned.get(namespace) == Some(&self.context.region);
        // The answer of the source may be from before that.
        let marks = self.copying.marks.iter().chain([&part.mark]);
        let takes_over = marks.flat_map(|mark| &mark.namespaces).any(is_taken_over);
        if takes_over || self.commit.has_pending() && self.commit.pending_bytes() + bytes + page > BATCH_MAX {
            return;
        }
        match self.write_copy(part) {
            Ok(()) => {
                let release = Release::Update {
                    done,
                    value: Box::new(()),
                };
                self.commit.end_with(ActorId::default(), release);
            }
            Err(error) => self.commit.unreadable(&error),
        }
    }

    fn write_copy(&mut self, part: CopyPart) -> io::Result<()> {
        store_part(part, &mut self.commit)?;
        self.load_marks()
    }

    fn load_marks(&mut self) -> io::Result<()> {
        let marks = Prefix::of_kind(RecordKind::CopyMark);
        let marks = self.commit.scan(marks.start(), marks.end(), usize::MAX)?;
        let marks = marks
            .into_iter()
            .map(|(_, value)| codec::decode(&value).map_err(io::Error::other));
        self.copying.marks = marks.collect::<io::Result<_>>()?;
        Ok(())
    }

    /// Continues to take over copies whose namespaces live here now, and notices when another region has taken something over.
    pub(super) fn tick_copies(&mut self) {
        let (homes, me) = ((self.context.regions)(), self.context.region);
        if !Arc::ptr_eq(&homes, &self.copying.homes) {
            let before = std::mem::replace(&mut self.copying.homes, homes.clone());
            // A copy that takes over has no actors before its records are written.
            let has_changed = |name: &String| {
                serves(&before, me, name) != serves(&homes, me, name) && !self.is_taking_over(&homes, name)
            };
            let known = before.pinned.keys().chain(before.copies.to.keys());
            if known.chain(homes.copies.left.keys()).any(has_changed) {
                self.begin_again();
            }
        }
        if self.copying.marks.is_empty() {
            return;
        }
        let names = self.copying.marks.iter().flat_map(|mark| &mark.namespaces);
        let ours: BTreeSet<String> = names
            .filter(|name| homes.pinned.get(*name) == Some(&me))
            .cloned()
            .collect();
        let done = if ours.is_empty() {
            self.tend_copies()
        } else {
            self.adopt_some(ours)
        };
        if let Err(error) = done {
            self.commit.unreadable(&error);
        }
    }

    /// Writes some copied records of these namespaces as ordinary ones.
    fn adopt_some(&mut self, namespaces: BTreeSet<String>) -> io::Result<()> {
        if self.commit.full() || self.copying.must_begin_again.is_some() {
            return Ok(());
        }
        // Another namespace may follow while the records are written. Then all of them are looked at again.
        let adoption = self
            .copying
            .adoption
            .take()
            .filter(|known| known.namespaces == namespaces);
        if adoption.is_none() && !self.end_journeys(&namespaces)? {
            return Ok(());
        }
        let adoption = self.copying.adoption.insert(adoption.unwrap_or_else(|| Adoption {
            namespaces: namespaces.clone(),
            after: self.commit.horizon(),
            upto: RecordKind::Copy.prefix().to_vec(),
        }));
        if self.commit.committed() < adoption.after {
            return Ok(());
        }
        let page = self
            .context
            .reader
            .page(&adoption.upto, limit!(STEP_MAX), STEP_BYTES)?;
        let rows: Vec<(Bytes, Bytes)> = page
            .into_iter()
            .take_while(|(key, _)| RecordKind::Copy.has(key))
            .collect();
        let Some((last, _)) = rows.last() else {
            return self.end_adoption(&namespaces);
        };
        adoption.upto = last.to_vec();
        let mut taken = TakenNow::default();
        for (key, value) in &rows {
            let inner = &key[1..];
            let Some(id) = owner_of(inner, value) else {
                continue;
            };
            match self.record_to_adopt(id)? {
                Some(record) if !namespaces.contains(&record.namespace) => continue,
                Some(record) => {
                    taken.add(id, &record, (inner, value))?;
                    self.adopt(id, inner, value)?;
                    if RecordKind::Actor.has(inner)
                        && let Some(key) = missing_key(&self.commit, &record)?
                    {
                        self.commit.put(key, Bytes::copy_from_slice(id.as_bytes()));
                    }
                }
                // The actor has come to this region since it was copied, or its key has another actor here.
                None => {}
            }
            self.commit.delete(key.to_vec());
        }
        taken.store(&mut self.commit)?;
        self.commit.end(ActorId::default());
        Ok(())
    }

    /// The record of an actor of which this region has a copy. `None` if the copy is out of date.
    fn record_to_adopt(&self, id: ActorId) -> io::Result<Option<ActorRecord>> {
        if let Some(record) = self.commit.get(&keys::record(id))? {
            let record = codec::decode(&record).map_err(io::Error::other)?;
            return Ok(self.is_adopted(id)?.then_some(record));
        }
        let Some(record) = self.commit.get(&copied(&keys::record(id)))? else {
            return Ok(None);
        };
        let record: ActorRecord = codec::decode(&record).map_err(io::Error::other)?;
        let key = KeyHash::of(&record.namespace, &record.name, &record.key);
        Ok(self.id_of(key)?.is_none_or(|own| own == id).then_some(record))
    }

    fn adopt(&mut self, id: ActorId, key: &[u8], value: &Bytes) -> io::Result<()> {
        let value = match RecordKind::of(key) {
            Some(RecordKind::State) => {
                let (version, code, state) = keys::read_state(value).map_err(io::Error::other)?;
                keys::write_state(Version(version.0 + JUMP), code, &state).into()
            }
            // Written with the record of the actor.
            Some(RecordKind::EpochOffset) => return Ok(()),
            Some(RecordKind::Actor) => {
                let before = self.commit.get(&copied(&keys::ahead(id)))?;
                let before: u64 = before
                    .map_or(Ok(0), |ahead| codec::decode(&ahead))
                    .map_err(io::Error::other)?;
                self.commit
                    .put_encoded(keys::ahead(id), codec::encode(&(before + JUMP)), "an epoch");
                value.clone()
            }
            _ => value.clone(),
        };
        self.commit.put(key.to_vec(), value);
        Ok(())
    }

    /// All records are written. The next ownership serves the actors.
    fn end_adoption(&mut self, namespaces: &BTreeSet<String>) -> io::Result<()> {
        let marks = Prefix::of_kind(RecordKind::CopyMark);
        for (key, value) in self.commit.scan(marks.start(), marks.end(), usize::MAX)? {
            let mut mark: CopyMark = codec::decode(&value).map_err(io::Error::other)?;
            mark.namespaces.retain(|name| !namespaces.contains(name));
            if mark.namespaces.is_empty() {
                self.commit.delete(key.to_vec());
            } else {
                self.commit
                    .put_encoded(key.to_vec(), codec::encode(&mark), "the mark of a copy");
            }
        }
        self.commit.end(ActorId::default());
        self.begin_again();
        tracing::info!(shard = %self.context.id, ?namespaces, "this region has taken over the actors of a copy");
        Ok(())
    }

    /// Looks after the copied records, unless they are being taken over.
    pub(super) fn tend_copies(&mut self) -> io::Result<()> {
        if !self.keeps_copies() || self.copying.adoption.is_some() {
            return Ok(());
        }
        let now = self.context.clock.wall();
        self.copying
            .upkeep
            .step(&self.context.reader, &mut self.commit, now)
    }

    fn begin_again(&mut self) {
        self.copying.must_begin_again.get_or_insert_with(Instant::now);
    }

    /// Whether the ownership must end now, and begin again.
    pub fn must_begin_again(&self) -> bool {
        let since = self.copying.must_begin_again;
        since.is_some_and(|since| !self.commit.busy() || since.elapsed() >= PATIENCE)
    }

    /// Keeps what an actor has at its departure as its copy, until the other region sends newer records.
    pub(super) fn keep_as_copy(&mut self, rows: &[(Vec<u8>, Vec<u8>)]) -> io::Result<()> {
        let Some((_, record)) = rows.first().filter(|_| !self.copying.marks.is_empty()) else {
            return Ok(());
        };
        let record: ActorRecord = codec::decode(record).map_err(io::Error::other)?;
        if self.has_copies_of(&record.namespace) {
            for (key, value) in rows {
                self.commit.put(copied(key), Bytes::copy_from_slice(value));
            }
        }
        Ok(())
    }

    /// Whether this shard has records of another region.
    pub(super) fn keeps_copies(&self) -> bool {
        !self.copying.marks.is_empty()
    }

    /// Whether the actors in memory are those that this region serves, as far as this node knows.
    pub(super) fn knows_its_actors(&self) -> bool {
        let homes = (self.context.regions)();
        self.copying.must_begin_again.is_none()
            && !homes.copies.may_be_old
            && Arc::ptr_eq(&homes, &self.copying.homes)
    }

    /// Continues to take over copies. Called after each commit, so that it takes no longer than the writing.
    pub(super) fn continue_adoption(&mut self) {
        if self.copying.adoption.is_some() {
            self.tick_copies();
        }
    }

    /// Whether another region serves a sleeping actor, although its records are here.
    pub(super) fn is_elsewhere(&self, id: ActorId) -> io::Result<bool> {
        Ok(self.refusal_of(id)?.is_some())
    }

    /// Whether another region has taken an actor over, whose old records are here.
    pub(super) fn was_taken_over(&self, id: ActorId) -> io::Result<bool> {
        Ok(self
            .refusal_of(id)?
            .is_some_and(|error| Grant::of(&error).is_some()))
    }

    /// Why this region does not serve an actor whose records are here.
    pub(super) fn refusal_of(&self, id: ActorId) -> io::Result<Option<CallError>> {
        let homes = &self.copying.homes;
        if homes.pinned.is_empty() && homes.copies.to.is_empty() {
            return Ok(None);
        }
        let Some(record) = self.commit.get(&keys::record(id))? else {
            return Ok(None);
        };
        let record: ActorRecord = codec::decode(&record).map_err(io::Error::other)?;
        match self.not_served(&record.namespace) {
            Some(error) if !self.is_own(id, &record.namespace)? => Ok(Some(error)),
            _ => Ok(None),
        }
    }
}
