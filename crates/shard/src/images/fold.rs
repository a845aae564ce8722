//! Turns the writes of shards into the rows of the actors with some names, in one pass. Values wait in a file, and keys in memory.
//!
//! Invariant: a write in the slot of a wanted name is kept until its actor is known to have another name. The pages of a large first turn
//! come before the record that names their actor.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, Read, Seek, SeekFrom, Write};

use bytes::Bytes;
use clinch_types::{ActorId, Version, WallMs, codec};

use super::{Identity, Name, rows};
use crate::SlotSet;
use crate::regions::moves::MovedRecords;
use crate::split::slots::Given;
use crate::store::keyed;
use crate::store::keys::{self, ActorRecord};
use crate::store::kinds::{OnImage, RecordKind};
use crate::store::states::{self, Head};

/// The offset and the length of a value in the file.
type Place = (u64, usize);
type Places = BTreeMap<Vec<u8>, Place>;

/// An actor that a [`Fold`] has found.
#[derive(Debug)]
pub struct Folded {
    /// The actor.
    pub identity: Identity,
    version: Version,
    rows: Places,
}

impl Folded {
    /// Of several actors with one name, the highest counts: the others are what a lost region or a move has left.
    fn rank(&self) -> (WallMs, Version) {
        (self.identity.created, self.version)
    }
}

/// What is known of the shard whose writes are read.
#[derive(Default)]
struct OfShard {
    slots: SlotSet,
    wanted: BTreeMap<ActorId, Identity>,
    others: BTreeSet<ActorId>,
    /// By the part of their keys that names the actor.
    rows: BTreeMap<Vec<u8>, Places>,
    /// The marks of namespaces that are being deleted.
    discarded: BTreeSet<Vec<u8>>,
    arriving: Places,
}

/// See the module.
pub struct Fold<F> {
    file: F,
    /// By the prefix of their idempotency keys, without its letter.
    names: BTreeMap<Vec<u8>, Name>,
    shard: OfShard,
    found: BTreeMap<Name, Folded>,
}

fn keyed_part(name: &Name) -> Vec<u8> {
    keyed::prefix(name.slot(), name.hash()).split_off(1)
}

impl<F: Read + Write + Seek> Fold<F> {
    /// Looks for these names, and keeps values in an empty file.
    pub fn new(file: F, names: impl IntoIterator<Item = Name>) -> Self {
        let names = names.into_iter().map(|name| (keyed_part(&name), name)).collect();
        Self {
            file,
            names,
            shard: OfShard::default(),
            found: BTreeMap::new(),
        }
    }

    /// Begins a shard. One of a backup has a last record, which names the slots that have left it. Returns whether it may have a name.
    ///
    /// # Errors
    /// When that record cannot be read.
    pub fn begin_shard(&mut self, last_record: Option<&[u8]>) -> io::Result<bool> {
        let given = last_record.map(codec::decode::<Given>).transpose();
        let given = given.map_err(io::Error::other)?.unwrap_or_default().slots;
        let slots = self
            .names
            .values()
            .map(Name::slot)
            .filter(|slot| !given.contains(*slot))
            .collect();
        self.shard = OfShard {
            slots,
            ..OfShard::default()
        };
        Ok(!self.shard.slots.is_empty())
    }

    /// Applies the next write of the shard.
    ///
    /// # Errors
    /// When the file cannot be written.
    pub fn apply(&mut self, key: &[u8], value: Option<&[u8]>) -> io::Result<()> {
        let (shard, kind) = (&mut self.shard, RecordKind::of(key));
        if kind == Some(RecordKind::DiscardMark) {
            shard.discarded.remove(key);
            shard.discarded.extend(value.map(|_| key.to_vec()));
        }
        // A kind of a later release is kept, so that the check of the rows refuses the actor.
        let is_read = kind.is_none_or(|kind| kind.on_image() != OnImage::Keep || kind == RecordKind::MoveIn);
        if !is_read || !shard.slots.has(key, &[]) {
            return Ok(());
        }
        let Some((actor, row)) = rows::split(key) else {
            return Ok(());
        };
        let id = actor.try_into().ok().and_then(|id| ActorId::from_bytes(id).ok());
        let (places, key) = match (kind, id) {
            (_, Some(id)) if shard.others.contains(&id) => return Ok(()),
            (_, None) if !self.names.contains_key(actor) => return Ok(()),
            (Some(RecordKind::Actor), Some(id)) => {
                self.name_actor(id, value);
                return Ok(());
            }
            (Some(RecordKind::MoveIn), _) => (&mut shard.arriving, key.to_vec()),
            _ => (shard.rows.entry(actor.to_vec()).or_default(), row),
        };
        let Some(value) = value else {
            places.remove(&key);
            return Ok(());
        };
        places.insert(key, (self.file.seek(SeekFrom::End(0))?, value.len()));
        self.file.write_all(value)
    }

    fn name_actor(&mut self, id: ActorId, record: Option<&[u8]>) {
        let Some(Ok(record)) = record.map(codec::decode::<ActorRecord>) else {
            self.shard.wanted.remove(&id);
            return;
        };
        let (created, name) = (record.created, Name::of(record));
        if self.names.contains_key(&keyed_part(&name)) {
            self.shard.wanted.insert(id, Identity { id, name, created });
        } else {
            self.shard.others.insert(id);
            self.shard.rows.remove(&id.as_bytes()[..]);
        }
    }

    /// All writes of the shard are applied.
    ///
    /// # Errors
    /// When the file fails, or a record of a wanted actor cannot be read.
    pub fn end_shard(&mut self) -> io::Result<()> {
        self.collect(true)?;
        // An actor between two regions may be nowhere else.
        for place in std::mem::take(&mut self.shard.arriving).into_values() {
            let moved: MovedRecords = codec::decode(&self.value(place)?).map_err(io::Error::other)?;
            for (key, value) in &moved.rows {
                self.apply(key, Some(value))?;
            }
            self.collect(false)?;
        }
        Ok(())
    }

    fn collect(&mut self, wins_ties: bool) -> io::Result<()> {
        let mut all = std::mem::take(&mut self.shard.rows);
        for (id, identity) in std::mem::take(&mut self.shard.wanted) {
            let (name, mut rows) = (
                identity.name.clone(),
                all.remove(&id.as_bytes()[..]).unwrap_or_default(),
            );
            let is_whole = !self.shard.discarded.contains(&keys::discarded(&name.namespace));
            let Some(&place) = rows.get(RecordKind::State.prefix()).filter(|_| is_whole) else {
                continue;
            };
            let version = Head::version_in(&self.value(place)?)?;
            rows.extend(all.remove(&keyed_part(&name)).unwrap_or_default());
            let new = Folded {
                identity,
                version,
                rows,
            };
            if self
                .found
                .get(&name)
                .is_none_or(|old| (new.rank(), wins_ties) > (old.rank(), false))
            {
                self.found.insert(name, new);
            }
        }
        Ok(())
    }

    fn value(&mut self, (offset, len): Place) -> io::Result<Bytes> {
        let mut value = vec![0; len];
        self.file.seek(SeekFrom::Start(offset))?;
        self.file.read_exact(&mut value)?;
        Ok(value.into())
    }

    /// Takes the actor with a name, if a shard has it.
    pub fn take(&mut self, name: &Name) -> Option<Folded> {
        self.found.remove(name)
    }

    /// The row of an actor's state, which has no patches. `None` if the state is damaged, or an import was replacing the actor.
    ///
    /// # Errors
    /// When the file cannot be read.
    pub fn state(&mut self, actor: &Folded) -> io::Result<Option<Vec<u8>>> {
        let head =
            Head::read(&self.value(actor.rows[RecordKind::State.prefix()])?).map_err(io::Error::other)?;
        let parts = actor
            .rows
            .iter()
            .filter(|(key, _)| RecordKind::StatePart.has(key));
        let parts = parts
            .map(|(_, place)| self.value(*place))
            .collect::<io::Result<Vec<_>>>()?;
        let state = states::join(head.body, &parts);
        Ok(state.map(|state| Head::whole(head.version, head.code, state).write()))
    }

    /// Passes the rows of an actor to `each`, in order. `state` is from [`Fold::state`].
    ///
    /// # Errors
    /// When the file cannot be read, or `each` fails.
    pub fn rows(
        &mut self,
        actor: &Folded,
        state: &[u8],
        mut each: impl FnMut(&[u8], &[u8]) -> io::Result<()>,
    ) -> io::Result<()> {
        for (key, place) in &actor.rows {
            match RecordKind::of(key) {
                Some(RecordKind::State) => each(key, state)?,
                Some(kind) if kind.on_image() == OnImage::Rebuild => {}
                _ => each(key, &self.value(*place)?)?,
            }
        }
        Ok(())
    }
}
