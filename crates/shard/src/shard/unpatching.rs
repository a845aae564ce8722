//! Stores patched pages and states whole, before a backup copies the shard in full. Their bases have values that were overwritten.
//!
//! Invariant: a step changes nothing that an actor can read, nor its version, and wakes none. All its writes are in one batch. It
//! depends on no earlier step, so any owner can take the next one.
//! Not here: the entries of TypeScript actors (`clinch-runner`), the pace (`clinch-backup`).

use std::any::{Any, TypeId};
use std::io;
use std::ops::Bound;

use bytes::Bytes;
use clinch_actor::Error;
use clinch_actor::stored::{HostedUnpatcher, IdleKv, UnpatchedKv};
use clinch_types::{ActorId, codec, hosted};
use tokio::sync::oneshot;

use super::Shard;
use crate::store::commit::Commit;
use crate::store::keys::{self, ActorRecord};
use crate::store::kinds::RecordKind;
use crate::store::page_records::PageRecords;
use crate::store::states::{self, Head, Patched, StateError};
use crate::{Activation, Release};

/// The kinds that are patches or have them, in the order of their keys.
const KINDS: [RecordKind; 3] = [RecordKind::Kv, RecordKind::PageHead, RecordKind::StatePart];
/// Records at which a step looks at most, and the bytes that it reads and writes with which it ends.
const STEP_RECORDS: usize = 64;
const STEP_BYTES: usize = 256 << 10;

/// See the module.
pub struct Unpatching<'a>(pub &'a mut Shard);

/// What a step has done.
#[derive(Debug, Default)]
pub struct Unpatched {
    /// The key at which the next step begins. `None` after the last one.
    pub next: Option<Vec<u8>>,
    /// About how many bytes it has read and written.
    pub bytes: usize,
    /// Whether it has ended at a busy actor, or at a full batch.
    pub waits: bool,
    /// Whether it has left out a busy actor.
    pub has_left_out: bool,
    /// A TypeScript actor with a dictionary that only the node of its runner can delete.
    pub running: Option<ActorId>,
}

impl Unpatching<'_> {
    /// Takes the step that begins at a key. The first one is empty. Unless it `may_wait`, it leaves busy actors out.
    /// `done` gets an [`Unpatched`] after the commit. It is dropped if nothing can be written now.
    pub fn step(
        &mut self,
        (from, may_wait): (Vec<u8>, bool),
        done: oneshot::Sender<Result<Box<dyn Any + Send>, Error>>,
    ) {
        let mut step = Unpatched {
            next: Some(from),
            waits: self.0.commit.full(),
            ..Unpatched::default()
        };
        if step.waits {
            if may_wait {
                drop(done.send(Ok(Box::new(step))));
            }
            return;
        }
        let written = self.0.commit.pending_bytes();
        for _ in 0..STEP_RECORDS {
            let Some(from) = step.next.take() else { break };
            if let Err(error) = self.visit(from, may_wait, &mut step) {
                return self.0.commit.unreadable(&error);
            }
            let is_long = step.bytes + self.0.commit.pending_bytes().saturating_sub(written) >= STEP_BYTES;
            if is_long || step.waits || step.running.is_some() || self.0.commit.full() {
                break;
            }
        }
        let commit = &mut self.0.commit;
        step.bytes += commit.pending_bytes().saturating_sub(written);
        let value = Box::new(step);
        match commit.has_pending() {
            true => commit.end_with(ActorId::default(), Release::Update { done, value }),
            false => commit.after(commit.horizon(), Release::Update { done, value }),
        }
    }

    /// Handles the first record from a key on, and notes where to go on.
    fn visit(&mut self, from: Vec<u8>, may_wait: bool, step: &mut Unpatched) -> io::Result<()> {
        let Some(kind) = KINDS
            .into_iter()
            .find(|kind| from.first() <= Some(&kind.letter()))
        else {
            return Ok(());
        };
        let (from, end) = (from.max(kind.prefix().to_vec()), keys::end_of(kind.prefix()));
        let (start, before) = (Bound::Included(&from[..]), Bound::Excluded(&end[..]));
        // A scan of the provisional view would copy all pending writes of the kind. They are changes for the next full copy.
        let Some((key, value)) = self.0.context.reader.scan(start, before, 1, false)?.pop() else {
            step.next = Some(end);
            return Ok(());
        };
        step.bytes += key.len() + value.len();
        let (of_actor, rest) = key.split_at(key.len().min(keys::KV_PREFIX));
        let id = keys::parse_actor(of_actor)?;
        step.next = Some(keys::end_of(of_actor));
        let Some(record) = self.record(id)? else {
            return Ok(());
        };
        let actor = self.0.actors.get(&id);
        let is_busy = match kind {
            RecordKind::Kv if !hosted::is_hosted(&record.name) => return Ok(()),
            RecordKind::Kv => actor.is_some_and(has_turn),
            RecordKind::StatePart => actor.is_some_and(|actor| !actor.takes_messages()),
            _ => false,
        };
        match kind {
            _ if is_busy && may_wait => (step.next, step.waits) = (Some(key.to_vec()), true),
            _ if is_busy => step.has_left_out = true,
            RecordKind::Kv => self.entries(id, rest, step)?,
            RecordKind::StatePart => self.state(id)?,
            _ => {
                step.next = Some([&key[..], &[0]].concat());
                self.page(&key)?;
            }
        }
        Ok(())
    }

    /// The record of an actor whose data may be written here now.
    fn record(&self, id: ActorId) -> io::Result<Option<ActorRecord>> {
        let shard = &*self.0;
        if shard.given().contains(id.slot())
            || shard.copies.is_draining()
            || shard.is_held(id)
            || shard.serving().is_elsewhere(id)?
        {
            return Ok(None);
        }
        let record = shard.commit.get(&keys::record(id))?;
        record
            .map(|record| codec::decode(&record).map_err(io::Error::other))
            .transpose()
    }

    /// Turns may run meanwhile: their patches are made when they end. A damaged page stays as it is.
    fn page(&mut self, key: &[u8]) -> io::Result<()> {
        if let Some(records) = PageRecords::of(key)
            && let Some(page) = records.read(self.0.commit.store())?
            && !page.is_empty()
        {
            records.put_whole(&mut self.0.commit, page)?;
        }
        Ok(())
    }

    fn state(&mut self, id: ActorId) -> io::Result<()> {
        let shard = &mut *self.0;
        if let Some(actor) = shard.actors.get(&id) {
            // A state that may be lost is saved a little earlier.
            if actor.patched.as_deref().is_some_and(Patched::has_patches)
                && let Ok(Some((code, state))) = shard.base(id)
            {
                let commit = &mut shard.commit;
                shard.actors.with_patched(id, |patched| {
                    patched.code = code;
                    patched.write_whole(commit, id, &state);
                });
                shard.write_state(id, None);
                shard.commit.end(id);
            }
            return Ok(());
        }
        let stored = match states::read(shard.commit.store(), id) {
            Ok(Some(stored)) => stored,
            Ok(None) | Err(StateError::Damaged(_)) => return Ok(()),
            Err(StateError::Store(error)) => return Err(error),
        };
        let (version, code) = (stored.version, stored.code);
        let patched = stored.patches.map(|patches| Patched::new(patches, code));
        if let Some(mut patched) = patched.filter(Patched::has_patches) {
            patched.write_whole(&mut shard.commit, id, &stored.state);
            let body = patched.body();
            // The actor may wake before the head is applied, so that is in the provisional view.
            let head = Head { version, code, body }.write();
            shard.commit.put(keys::state(id), head.into());
        }
        Ok(())
    }

    /// Takes a step in the entries of a storage actor. Those that cannot be read stay as they are.
    fn entries(&mut self, id: ActorId, from: &[u8], step: &mut Unpatched) -> io::Result<()> {
        let shard = &mut *self.0;
        let unpatcher = shard.context.registry.data_of(TypeId::of::<HostedUnpatcher>());
        let unpatcher = unpatcher.and_then(|data| data.downcast::<HostedUnpatcher>().ok());
        let (Some(unpatcher), Ok(Some((_, state)))) = (unpatcher, shard.base(id)) else {
            return Ok(());
        };
        let Ok(found) = (unpatcher.0)(&state, from, &Entries(&shard.commit, id)) else {
            return Ok(());
        };
        let UnpatchedKv {
            writes,
            next,
            is_in_use,
        } = found;
        let total = shard.commit.check_kv(id, usize::MAX, &writes);
        let total = total.map_err(|error| io::Error::other(error.to_string()))?;
        // The version matters only to a planted bug.
        shard.commit.write_kv(id, 1, writes, total);
        step.running = is_in_use.then_some(id);
        if let Some(next) = next {
            step.next = Some(keys::kv(id, &next));
        }
        Ok(())
    }
}

/// Whether a turn may have read a base, and may be about to write a patch for it.
fn has_turn(actor: &Activation) -> bool {
    let busy = actor.busy.as_ref();
    busy.is_some_and(|busy| busy.running.is_some() || busy.readers > 0)
}

struct Entries<'a>(&'a Commit, ActorId);

impl IdleKv for Entries<'_> {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, Error> {
        self.0.get(&keys::kv(self.1, key)).map_err(Error::internal)
    }

    fn keys(&self, start: &[u8], end: &[u8], most: usize) -> Result<Vec<Vec<u8>>, Error> {
        let (start, end) = (keys::kv(self.1, start), keys::kv(self.1, end));
        let found = self
            .0
            .scan(Bound::Included(&start[..]), Bound::Excluded(&end[..]), most);
        let found = found.map_err(Error::internal)?.into_iter();
        Ok(found.map(|(key, _)| key[keys::KV_PREFIX..].to_vec()).collect())
    }
}
