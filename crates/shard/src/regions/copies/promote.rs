//! Stores the copies that this region keeps of another one, and promotes them when that region is lost.
//!
//! Invariant: a promoted copy is written again as ordinary records. Meanwhile its actors are served from the copy (`inheriting`). Where that
//! is not possible they are refused, and the next ownership finds them like any others.
//! Not here: what is copied (`super`), refusing the actors (`serving`), asking for the records (crate `clinch`).

use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use clinch_actor::Error;
use clinch_types::{ActorId, Homes, SwitchStage, codec, limit};
use tokio::sync::oneshot;
use tokio::time::Instant;

use super::outliving::{namespace_in, outlives_actor};
use super::serving::serves;
use super::state::Copies;
use super::{CopyMark, CopyPart, PromotedSums, missing_key, store_part};
use crate::Release;
use crate::calls::Calls;
use crate::images::imports::{Mark, is_of_import};
use crate::images::versions::above_lost;
use crate::regions::moves::Moves;
use crate::regions::switches::{Fences, stage_of};
use crate::store::keys::{self, ActorRecord, KeyHash, copied};
use crate::store::kinds::RecordKind;
use crate::store::owners::owner_of;
use crate::store::page_records;
use crate::store::records::Prefix;

/// A part is stored only if the batch being filled stays below this size: one entry has to fit into a frame.
const BATCH_MAX: usize = 6 << 20;
/// Records that one step of a promotion writes, and about how many bytes.
const STEP_MAX: usize = 1024;
const STEP_BYTES: usize = 512 << 10;
/// The records of a step beside which calls are served.
const SERVED_STEP_MAX: usize = 256;
/// For this time, such steps have a pause between them: the calls that have waited come back, and their actors wake.
const GENTLE_FOR: Duration = Duration::from_secs(2);
const GENTLE_PAUSE: Duration = Duration::from_millis(200);
/// The epochs of an actor grow by this with a promotion. The lost region may have used some that the copy does not have.
pub(super) const JUMP: u64 = 1 << 32;

/// How far the promotion of copies is.
pub(super) struct Promotion {
    namespaces: BTreeSet<String>,
    /// The last batch that may have copied records. Nothing is read before it is applied.
    after: u64,
    /// The last record that was looked at.
    upto: Vec<u8>,
    began: Instant,
    /// The earliest time of the next step.
    next_at: Instant,
    /// Whether `after` is the last batch that has moved records.
    is_walked: bool,
}

impl Copies<'_> {
    pub(crate) fn load(&mut self) -> io::Result<()> {
        self.state.homes = (self.context.regions)();
        self.state.inheritance = self.commit.store().inheritance().cloned();
        self.state.fences = Fences::load(self.commit, self.context, &self.state.homes)?;
        self.load_removed()?;
        self.load_marks()
    }

    /// Stores the next records of a copy. `done` gets an answer after their commit. It is dropped if they cannot be stored now.
    pub(crate) fn store(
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
        let is_promoted = |namespace: &String| homes.pinned.get(namespace) == Some(&self.context.region);
        // The answer of the source may be from before that.
        let marks = self.state.marks.iter().chain([&part.mark]);
        let promotes = marks.flat_map(|mark| &mark.namespaces).any(is_promoted)
            || self.threatens_inherited(&part, &homes);
        if promotes || self.commit.has_pending() && self.commit.pending_bytes() + bytes + page > BATCH_MAX {
            return;
        }
        match self.may_store(&part, &homes) {
            Ok(true) => self.state.fences.mark_news(self.commit, self.context, &homes),
            Ok(false) => return,
            Err(error) => return self.commit.unreadable(&error),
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

    /// A switch relies on how far the copy is. So a part that was asked for long ago must not set it back.
    fn may_store(&self, part: &CopyPart, homes: &Homes) -> io::Result<bool> {
        let pair = (homes.region_of_shard(part.source), Some(self.context.region));
        let mut switches = homes.copies.switches.iter();
        let closing = switches
            .find(|(_, switch)| switch.stage == SwitchStage::Closing && (switch.from, switch.to) == pair);
        if let Some((name, _)) = closing
            && let Some(stored) = self.commit.get(&keys::copy_mark(part.source))?
        {
            let stored: CopyMark = codec::decode(&stored).map_err(io::Error::other)?;
            if part.mark.index < stored.index || !part.mark.namespaces.contains(name) {
                return Ok(false);
            }
        }
        Ok(!self.state.fences.is_behind())
    }

    fn write_copy(&mut self, part: CopyPart) -> io::Result<()> {
        store_part(part, self.commit)?;
        self.load_marks()?;
        self.forget_dropped();
        Ok(())
    }

    fn load_marks(&mut self) -> io::Result<()> {
        let marks = Prefix::of_kind(RecordKind::CopyMark);
        let marks = self.commit.scan(marks.start(), marks.end(), usize::MAX)?;
        let marks = marks
            .into_iter()
            .map(|(_, value)| codec::decode(&value).map_err(io::Error::other));
        self.state.marks = marks.collect::<io::Result<_>>()?;
        Ok(())
    }

    /// Continues to promote copies whose namespaces live here now, and notices when another region has promoted one.
    pub(crate) fn tick(&mut self, moves: &mut Moves, calls: &mut Calls) {
        self.follow_removed();
        let (homes, me) = ((self.context.regions)(), self.context.region);
        if !Arc::ptr_eq(&homes, &self.state.homes) {
            let before = std::mem::replace(&mut self.state.homes, homes.clone());
            // A promoted copy has no actors before its records are written.
            let has_changed = |name: &String| {
                serves(&before, me, name) != serves(&homes, me, name)
                    && !self.serving().awaits_promotion(&homes, name)
            };
            let known = before.pinned.keys().chain(before.copies.to.keys());
            let serves_others = known.chain(homes.copies.left.keys()).any(has_changed);
            let fences = &mut self.state.fences;
            fences.mark_news(self.commit, self.context, &homes);
            if serves_others || fences.closed_by(self.context, &homes) != fences.closed {
                self.begin_again(before.copies.switches != homes.copies.switches);
            }
        }
        if self.state.marks.is_empty() || self.state.fences.is_behind() {
            return;
        }
        let ours = self.promoted(&homes);
        let done = if ours.is_empty() {
            self.tend()
        } else {
            self.promote_some(&ours, moves, calls)
        };
        if let Err(error) = done {
            self.commit.unreadable(&error);
        }
    }

    /// The copied namespaces that live in this region.
    fn promoted(&self, homes: &Homes) -> BTreeSet<String> {
        let names = self.state.marks.iter().flat_map(|mark| &mark.namespaces);
        names
            .filter(|name| homes.pinned.get(*name) == Some(&self.context.region))
            .cloned()
            .collect()
    }

    /// Writes some copied records of these namespaces as ordinary ones.
    fn promote_some(
        &mut self,
        namespaces: &BTreeSet<String>,
        moves: &mut Moves,
        calls: &mut Calls,
    ) -> io::Result<()> {
        if self.commit.full() || self.state.must_begin_again.is_some() || self.waits_for_room(namespaces) {
            return Ok(());
        }
        // Another namespace may follow while the records are written. Then all of them are looked at again.
        let promotion = self
            .state
            .promotion
            .take()
            .filter(|known| known.namespaces == *namespaces);
        if promotion.is_none() {
            let mut unserved = namespaces.clone();
            unserved.retain(|name| !self.state.inherits(name));
            if !self.end_moves_in(&unserved, moves)? || self.begin_inheriting(&unserved)? {
                return Ok(());
            }
        }
        let (now, is_served) = (Instant::now(), self.state.inheritance.is_some());
        let promotion = self
            .state
            .promotion
            .insert(promotion.unwrap_or_else(|| Promotion {
                namespaces: namespaces.clone(),
                after: self.commit.horizon(),
                upto: RecordKind::Copy.prefix().to_vec(),
                began: now,
                next_at: now,
                is_walked: false,
            }));
        if self.commit.committed() < promotion.after || now < promotion.next_at {
            return Ok(());
        }
        let most = limit!("promote.step", STEP_MAX).min(if is_served { SERVED_STEP_MAX } else { STEP_MAX });
        let mut rows = self.context.reader.page(&promotion.upto, most, STEP_BYTES)?;
        let has_more = rows.last().is_some_and(|(key, _)| RecordKind::Copy.has(key));
        rows.retain(|(key, _)| RecordKind::Copy.has(key));
        let Some((last, _)) = rows.last() else {
            // Searches read the applied store as soon as the promotion has ended.
            if is_served && !std::mem::replace(&mut promotion.is_walked, true) {
                promotion.after = self.commit.horizon();
            }
            if self.commit.committed() < promotion.after {
                return Ok(());
            }
            return self.end_promotion(namespaces);
        };
        promotion.upto = last.to_vec();
        if is_served && has_more && now < promotion.began + GENTLE_FOR {
            promotion.next_at = now + GENTLE_PAUSE;
        }
        self.promote_rows(namespaces, &rows, calls)?;
        if is_served && !self.commit.has_pending() {
            // These were the copies of other namespaces. The next step follows a commit, or waits for a tick.
            self.put_ready_mark();
        }
        self.commit.end(ActorId::default());
        Ok(())
    }

    /// Moves a copied record that is served already. Returns whether nothing is left to do with it.
    fn take_inherited(&mut self, key: &[u8], calls: &mut Calls) -> io::Result<bool> {
        let Some(inheritance) = &self.state.inheritance else {
            return Ok(false);
        };
        if let Some(request) = keys::parse_dedup(key) {
            calls.recall(self.commit, request, self.context.clock.wall())?;
        }
        inheritance.take(self.commit, key)
    }

    fn promote_rows(
        &mut self,
        namespaces: &BTreeSet<String>,
        rows: &[(Bytes, Bytes)],
        calls: &mut Calls,
    ) -> io::Result<()> {
        let mut promoted = PromotedSums::default();
        for (key, value) in rows {
            let inner = &key[1..];
            let Some(id) = owner_of(inner, value) else {
                continue;
            };
            // A split deletes the records of the slots that have left.
            if self.commit.store().hides(id) || self.take_inherited(inner, calls)? {
                continue;
            }
            if is_of_import(inner) {
                self.promote_import(id, namespaces, inner, value)?;
                continue;
            }
            match self.record_to_promote(id)? {
                Some(record) if !namespaces.contains(&record.namespace) => continue,
                Some(record) => {
                    promoted.add(id, &record, (inner, value))?;
                    if RecordKind::Actor.has(inner) {
                        // From here on, the actor is known to come from the copy.
                        std::mem::take(&mut promoted).store(self.commit)?;
                    }
                    self.promote_record((id, &record.namespace), inner, value)?;
                    if RecordKind::Actor.has(inner)
                        && let Some(key) = missing_key(self.commit, &record)?
                    {
                        self.commit.put(key, Bytes::copy_from_slice(id.as_bytes()));
                    }
                }
                None if namespace_in(inner, value).is_some_and(|name| !namespaces.contains(&name)) => {
                    continue;
                }
                None if outlives_actor(inner)
                    && self.commit.get(&keys::record(id))?.is_none()
                    && self.commit.get(inner)?.is_none() =>
                {
                    self.commit.put(inner.to_vec(), value.clone());
                }
                // The actor has come to this region since it was copied, or its key has another actor here.
                None => {}
            }
            self.commit.delete(key.to_vec());
        }
        promoted.store(self.commit)
    }

    /// An import that is decided goes on in this region. The records of any other are deleted. Its mark comes before its rows.
    fn promote_import(
        &mut self,
        id: ActorId,
        namespaces: &BTreeSet<String>,
        key: &[u8],
        value: &Bytes,
    ) -> io::Result<()> {
        let own = Mark::read(self.commit.get(&Mark::key_of(id))?)?;
        let goes_on = match Mark::read(self.commit.get(&copied(&Mark::key_of(id)))?)? {
            Some(mark) if !namespaces.contains(mark.namespace()) => return Ok(()),
            Some(mark) => mark.is_decided() && own.is_none(),
            None => own.is_some_and(|own| own.is_decided()),
        };
        if goes_on && self.record_to_promote(id)?.is_some() {
            self.commit.put(key.to_vec(), value.clone());
        }
        self.commit.delete(copied(key));
        Ok(())
    }

    /// The record of an actor of which this region has a copy. `None` if the copy is out of date.
    fn record_to_promote(&self, id: ActorId) -> io::Result<Option<ActorRecord>> {
        if let Some(record) = self.commit.get(&keys::record(id))? {
            let record = codec::decode(&record).map_err(io::Error::other)?;
            return Ok(self.serving().is_from_copy(id)?.then_some(record));
        }
        let Some(record) = self.commit.get(&copied(&keys::record(id)))? else {
            return Ok(None);
        };
        let record: ActorRecord = codec::decode(&record).map_err(io::Error::other)?;
        let key = KeyHash::of(&record.namespace, &record.name, &record.key);
        Ok(self
            .commit
            .id_of(key)?
            .is_none_or(|own| own == id)
            .then_some(record))
    }

    fn promote_record(
        &mut self,
        (id, namespace): (ActorId, &str),
        key: &[u8],
        value: &Bytes,
    ) -> io::Result<()> {
        let value = match RecordKind::of(key) {
            // After a switch the copy has every version. A jump would look like a restore to the actor.
            Some(RecordKind::State)
                if stage_of(&self.state.homes, namespace) != Some(SwitchStage::Clearing) =>
            {
                above_lost(value, self.context.clock.wall())?.into()
            }
            // Written with the record of the actor.
            Some(RecordKind::EpochOffset) => return Ok(()),
            Some(RecordKind::Actor) => {
                if self.commit.get(&keys::moved_to(id))?.is_some() {
                    self.commit.delete(keys::moved_to(id));
                }
                let before = self.commit.get(&copied(&keys::epoch_offset(id)))?;
                let before: u64 = before
                    .map_or(Ok(0), |epoch_offset| codec::decode(&epoch_offset))
                    .map_err(io::Error::other)?;
                self.commit.put_encoded(
                    keys::epoch_offset(id),
                    codec::encode(&(before + JUMP)),
                    "an epoch",
                );
                value.clone()
            }
            _ => value.clone(),
        };
        self.commit.put(key.to_vec(), value);
        Ok(())
    }

    /// All records are written. Unless this ownership serves the actors, the next one does.
    fn end_promotion(&mut self, namespaces: &BTreeSet<String>) -> io::Result<()> {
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
        if self.end_inheriting(namespaces) {
            self.state.promotion = None;
            self.load_marks()?;
        } else {
            let is_switched =
                |name: &String| stage_of(&self.state.homes, name) == Some(SwitchStage::Clearing);
            self.begin_again(namespaces.iter().all(is_switched));
        }
        self.commit.end(ActorId::default());
        tracing::info!(shard = %self.context.id, ?namespaces, "this region has taken over the actors of a copy");
        Ok(())
    }

    /// Looks after the copied records, unless they are being promoted.
    pub(crate) fn tend(&mut self) -> io::Result<()> {
        if !self.state.keeps_copies()
            || self.state.promotion.is_some()
            || self.state.inheritance.is_some()
            || !self.promoted(&self.state.homes).is_empty()
        {
            return Ok(());
        }
        let now = self.context.clock.wall();
        self.state.upkeep.step(&self.context.reader, self.commit, now)?;
        self.mark_ready()
    }

    pub(super) fn begin_again(&mut self, is_planned: bool) {
        self.state.is_planned =
            is_planned && (self.state.is_planned || self.state.must_begin_again.is_none());
        self.state.must_begin_again.get_or_insert_with(Instant::now);
    }

    /// Keeps what an actor has when it moves away as its copy, until the other region sends newer records.
    pub(crate) fn keep_as_copy(&mut self, mut rows: Vec<(Vec<u8>, Vec<u8>)>) -> io::Result<()> {
        let Some((key, record)) = rows.first().filter(|_| !self.state.marks.is_empty()) else {
            return Ok(());
        };
        let record: ActorRecord = codec::decode(record).map_err(io::Error::other)?;
        // A copy of an earlier stay in the other region still gets the writes of that stay, which do not fit these records.
        if self.state.has_copies_of(&record.namespace) && self.commit.get(&copied(key))?.is_none() {
            // The other region deletes only the records that it has got.
            page_records::join_all(&mut rows);
            for (key, value) in rows {
                self.commit.put(copied(&key), value.into());
            }
        }
        Ok(())
    }
}
