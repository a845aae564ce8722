//! Turns the writes of shards into the rows of some actors, in one pass. All that it keeps is in a [`ScratchMap`].
//!
//! Invariant: a write in a wanted slot is kept until its actor is known to be another one. The pages of a large first turn come before
//! the record that names their actor.
//! Not here: what only a namespace needs (`namespace`), what only a search needs (`searched`, `open_sends`).

mod namespace;
mod open_sends;
mod searched;

use std::collections::BTreeSet;
use std::io;

use bincode::{Decode, Encode};
use bytes::Bytes;
use clinch_actor::database::patching;
use clinch_storage::ScratchMap;
use clinch_types::{ActorId, Slot, Version, WallMs, codec, hosted};

pub use self::open_sends::OpenSend;
pub use self::searched::ShardMark;
use super::{Identity, Name, Row, rows};
use crate::SlotSet;
use crate::regions::copies::closed;
use crate::regions::homes::GrantRecord;
use crate::regions::moves::MovedRecords;
use crate::split::slots::Given;
use crate::store::keyed::{self, KeyedRecord};
use crate::store::keys::{self, ActorRecord};
use crate::store::kinds::{OnImage, RecordKind};
use crate::store::states::{self, Head};

/// The first byte of a key in the map. Each comment names the rest of the key, and then the value. A *source* is the number of a shard,
/// or of an actor that is on its way to one.
#[derive(Clone, Copy)]
enum Table {
    /// Source, id: the identity of a wanted actor.
    Wanted,
    /// Source, id: a mark that the actor is not wanted.
    Other,
    /// Source, id, key of a row: its value.
    Rows,
    /// Source, slot and hash of a name, key of a row: the record of an idempotency key.
    Keyed,
    /// Source, id: the records of an actor that comes from another region.
    Arriving,
    /// Id, generation: a mark that the actor has left its old region under this grant.
    Left,
    /// The place of an actor: a [`Folded`].
    Found,
    /// Source, id: a mark that the actor has had sends.
    Senders,
    /// Session: the number below which its sends have arrived.
    Arrived,
    /// Id: the identity of a destroyed actor that stores sends.
    Destroyed,
    /// Session: a mark that it has got the answer `true`. That of `on_send_failed` dismisses its send.
    Dismissed,
}

impl Table {
    fn key(self, source: u32, parts: &[&[u8]]) -> Vec<u8> {
        [&[&[self as u8][..], &source.to_be_bytes()], parts]
            .concat()
            .concat()
    }
}

/// The actors that a [`Fold`] looks for.
enum Scope {
    /// By [`keyed_part`].
    Names(BTreeSet<Vec<u8>>),
    Namespace(String),
}

/// Chooses among the actors of a namespace.
type Choice = Box<dyn Fn(&Name) -> bool + Send + Sync>;

/// An actor that a [`Fold`] has found.
#[derive(Debug, Clone, Encode, Decode)]
pub struct Folded {
    /// The actor.
    pub identity: Identity,
    /// The version of its state.
    pub version: Version,
    source: u32,
}

impl Folded {
    /// Of several actors with one name, the highest counts: the others are what a lost region or a move has left.
    fn rank(&self) -> (WallMs, Version) {
        (self.identity.created, self.version)
    }

    fn key(&self, row: &[u8]) -> Vec<u8> {
        Table::Rows.key(self.source, &[self.identity.id.as_bytes(), row])
    }
}

/// See the module. All methods fail if a temporary file does, or if a record of a wanted actor cannot be read.
pub struct Fold {
    map: ScratchMap,
    scope: Scope,
    /// Without it, all actors of the namespace are wanted.
    choice: Option<Choice>,
    /// The stored names of the types that have had an actor in the namespace.
    pub types: BTreeSet<String>,
    wanted_slots: SlotSet,
    highest: Version,
    /// The number of sources.
    sources: u32,
    /// The source whose writes are read, its wanted slots, and its marks of namespaces that are being deleted or imported.
    source: u32,
    slots: SlotSet,
    discarded: BTreeSet<Vec<u8>>,
    /// The namespaces that live in another region than the shard whose writes are read. It has at most their old records.
    pub elsewhere: BTreeSet<String>,
    /// The arrivals that no shard has confirmed so far: their keys in [`Table::Left`] and in [`Table::Arriving`].
    arrivals: Vec<(Vec<u8>, Vec<u8>)>,
    /// The namespace is closed, but the caller knows that none of its records has changed since.
    pub is_intact: bool,
    /// Whether it has found a TypeScript actor.
    pub has_hosted: bool,
}

/// The prefix of an actor's idempotency keys, without its letter.
fn keyed_part(name: &Name) -> Vec<u8> {
    keyed::prefix(name.slot(), name.hash()).split_off(1)
}

fn place_bytes((is_destroyed, slot, hash): (bool, Slot, u128)) -> Vec<u8> {
    [
        &[is_destroyed.into()][..],
        &slot.0.to_be_bytes(),
        &hash.to_be_bytes(),
    ]
    .concat()
}

fn decode<T: Decode<()>>(value: &[u8]) -> io::Result<T> {
    codec::decode(value).map_err(io::Error::other)
}

impl Fold {
    /// Looks for the actors with these names.
    pub fn of_names<'a>(names: impl IntoIterator<Item = &'a Name>) -> Self {
        let (names, slots) = names
            .into_iter()
            .map(|name| (keyed_part(name), name.slot()))
            .unzip();
        Self::new(Scope::Names(names), slots)
    }

    fn new(scope: Scope, wanted_slots: SlotSet) -> Self {
        Self {
            map: ScratchMap::default(),
            scope,
            choice: None,
            types: BTreeSet::new(),
            wanted_slots,
            highest: Version(0),
            sources: 0,
            source: 0,
            slots: SlotSet::default(),
            discarded: BTreeSet::new(),
            elsewhere: BTreeSet::new(),
            arrivals: Vec::new(),
            is_intact: false,
            has_hosted: false,
        }
    }

    fn get<T: Decode<()>>(&self, key: &[u8]) -> io::Result<Option<T>> {
        self.map.get(key)?.as_deref().map(decode).transpose()
    }

    fn put(&mut self, key: &[u8], value: &impl Encode) -> io::Result<()> {
        self.map
            .set(key, Some(&codec::encode(value).map_err(io::Error::other)?))
    }

    /// Begins a shard. One of a backup has a last record, which names the slots that have left it. Returns whether it has a wanted slot.
    pub fn begin_shard(&mut self, last_record: Option<&[u8]>) -> io::Result<bool> {
        let given = last_record
            .map(decode::<Given>)
            .transpose()?
            .unwrap_or_default()
            .slots;
        let own = (0..Slot::COUNT).map(Slot).filter(|slot| !given.contains(*slot));
        self.slots = self.wanted_slots.common(&own.collect());
        self.next_source();
        self.discarded.clear();
        Ok(!self.slots.is_empty())
    }

    fn next_source(&mut self) {
        self.sources += 1;
        self.source = self.sources;
    }

    /// Applies the next write of the shard.
    pub fn apply(&mut self, key: &[u8], value: Option<&[u8]>) -> io::Result<()> {
        let (kind, source) = (RecordKind::of(key), self.source);
        if kind == Some(RecordKind::DiscardMark) {
            self.discarded.remove(key);
            self.discarded.extend(
                value
                    .filter(|mark| !closed::has_ended(mark))
                    .map(|_| key.to_vec()),
            );
        }
        if kind == Some(RecordKind::MovedTo)
            && self.slots.has(key, &[])
            && let Some(Ok(GrantRecord { grant, .. })) = value.map(decode)
        {
            self.map.set(
                &Table::Left.key(0, &[&key[1..], &grant.generation.to_be_bytes()]),
                Some(&[]),
            )?;
        }
        self.note_sends(key, value)?;
        // A kind of a later release is kept, so that the check of the rows refuses the actor.
        let is_read = kind.is_none_or(|kind| kind.on_image() != OnImage::Keep || kind == RecordKind::MoveIn);
        let Some((actor, row)) = (is_read && self.slots.has(key, &[]))
            .then(|| rows::split(key))
            .flatten()
        else {
            return Ok(());
        };
        let table = match kind {
            Some(RecordKind::Actor) => return self.name_actor(keys::parse_actor(key)?, value),
            Some(RecordKind::KeyedAnswer) if self.wants_call(actor, value) => Table::Keyed,
            Some(RecordKind::KeyedAnswer) => return Ok(()),
            _ if self.map.get(&Table::Other.key(source, &[actor]))?.is_some() => return Ok(()),
            Some(RecordKind::MoveIn) => Table::Arriving,
            _ => Table::Rows,
        };
        self.map.set(&table.key(source, &[actor, &row]), value)
    }

    fn wants_call(&self, actor: &[u8], record: Option<&[u8]>) -> bool {
        match &self.scope {
            Scope::Names(names) => names.contains(actor),
            Scope::Namespace(wanted) => {
                !matches!(record.map(KeyedRecord::read), Some(Ok(record)) if record.namespace != *wanted)
            }
        }
    }

    fn name_actor(&mut self, id: ActorId, record: Option<&[u8]>) -> io::Result<()> {
        let [wanted, other] =
            [Table::Wanted, Table::Other].map(|table| table.key(self.source, &[id.as_bytes()]));
        let Some(Ok(record)) = record.map(codec::decode::<ActorRecord>) else {
            return self.map.set(&wanted, None);
        };
        let (created, name) = (record.created, Name::of(record));
        let is_wanted = match &self.scope {
            Scope::Names(names) => names.contains(&keyed_part(&name)),
            Scope::Namespace(wanted) => name.namespace == *wanted && !hosted::is_built_in(&name.actor_type),
        };
        if is_wanted && !self.types.contains(&name.actor_type) {
            self.types.insert(name.actor_type.clone());
        }
        match is_wanted && self.choice.as_ref().is_none_or(|is_chosen| is_chosen(&name)) {
            true => self.put(&wanted, &Identity { id, name, created }),
            false => self.map.set(&other, Some(&[])),
        }
    }

    /// All writes of the shard are applied.
    pub fn end_shard(&mut self) -> io::Result<()> {
        if let Scope::Namespace(name) = &self.scope
            && !self.is_intact
            && [closed::REMOVED, closed::IMPORTED].iter().any(|suffix| {
                self.discarded
                    .contains(&keys::discarded(&format!("{name}{suffix}")))
            })
        {
            return Err(io::Error::other(format!(
                "namespace {name:?} was being removed or imported at this cut: choose another one"
            )));
        }
        self.collect(true)?;
        let (arriving, mut after) = (Table::Arriving.key(self.source, &[]), Vec::new());
        while let Some((key, value)) = self.map.next(&arriving, &after)? {
            let moved: MovedRecords = decode(&value)?;
            if moved.namespace().is_some_and(|name| self.counts(&name)) {
                let left = Table::Left.key(0, &[moved.id.as_bytes(), &moved.generation.to_be_bytes()]);
                self.arrivals.push((left, [&arriving[..], &key].concat()));
            }
            after = key;
        }
        self.collect_arrivals()
    }

    /// Whether the shard's actors of a namespace are whole and current.
    fn counts(&self, namespace: &str) -> bool {
        !self.elsewhere.contains(namespace) && !self.discarded.contains(&keys::discarded(namespace))
    }

    /// An actor that has left its old region may be nowhere else. The records of any other move are those of an actor that has stayed
    /// there, and may have been destroyed since.
    fn collect_arrivals(&mut self) -> io::Result<()> {
        self.slots = self.wanted_slots.clone();
        self.discarded.clear();
        self.elsewhere.clear();
        for (left, arriving) in std::mem::take(&mut self.arrivals) {
            if self.map.get(&left)?.is_none() {
                self.arrivals.push((left, arriving));
                continue;
            }
            let moved: MovedRecords = decode(&self.map.get(&arriving)?.unwrap_or_default())?;
            self.next_source();
            for (key, value) in &moved.rows {
                self.apply(key, Some(value))?;
            }
            for (request, answer) in &moved.answers {
                self.apply(
                    &keys::dedup(*request),
                    Some(&codec::encode(answer).map_err(io::Error::other)?),
                )?;
            }
            self.collect(false)?;
        }
        Ok(())
    }

    fn collect(&mut self, wins_ties: bool) -> io::Result<()> {
        let (source, mut after) = (self.source, Vec::new());
        while let Some((id, identity)) = self.map.next(&Table::Wanted.key(source, &[]), &after)? {
            after = id;
            let mut new = Folded {
                identity: decode(&identity)?,
                version: Version(0),
                source,
            };
            let is_whole = self.counts(&new.identity.name.namespace);
            let Some(state) = self
                .map
                .get(&new.key(RecordKind::State.prefix()))?
                .filter(|_| is_whole)
            else {
                continue;
            };
            new.version = Head::version_in(&state.into())?;
            self.highest = self.highest.max(new.version);
            self.has_hosted |= new.identity.name.is_hosted();
            if self
                .actor(&new.identity.name)?
                .is_none_or(|old| (new.rank(), wins_ties) > (old.rank(), false))
            {
                self.found(&new)?;
            }
        }
        Ok(())
    }

    fn found(&mut self, actor: &Folded) -> io::Result<()> {
        self.put(
            &Table::Found.key(0, &[&place_bytes(actor.identity.place())]),
            actor,
        )
    }

    /// The actor with a name, if a shard has it.
    pub fn actor(&self, name: &Name) -> io::Result<Option<Folded>> {
        self.get(&Table::Found.key(0, &[&place_bytes((false, name.slot(), name.hash().0))]))
    }

    /// The row of an actor's state, which has no patches.
    fn state(&self, actor: &Folded) -> io::Result<Option<Vec<u8>>> {
        let Some(head) = self.map.get(&actor.key(RecordKind::State.prefix()))? else {
            return Ok(None);
        };
        let head = Head::read(&head.into()).map_err(io::Error::other)?;
        let (mut parts, mut after) = (Vec::<Bytes>::new(), Vec::new());
        while let Some((number, part)) = self
            .map
            .next(&actor.key(RecordKind::StatePart.prefix()), &after)?
        {
            parts.push(part.into());
            after = number;
        }
        let state = states::join(head.body, &parts);
        Ok(state.map(|state| Head::whole(head.version, head.code, state).write()))
    }

    /// The rows of an actor, in order. `None` if its state is damaged, or an import was replacing it.
    pub fn rows(&self, actor: &Folded) -> io::Result<Option<Rows<'_>>> {
        let state = self.state(actor)?;
        if state.is_none() && !actor.identity.is_destroyed() {
            return Ok(None);
        }
        let prefixes = [
            actor.key(&[]),
            Table::Keyed.key(actor.source, &[&keyed_part(&actor.identity.name)]),
        ];
        let next = [
            self.map.next(&prefixes[0], &[])?,
            self.map.next(&prefixes[1], &[])?,
        ];
        Ok(Some(Rows {
            map: &self.map,
            state,
            prefixes,
            next,
        }))
    }
}

/// The rows of an actor: those under its id, merged with those under its name.
pub struct Rows<'a> {
    map: &'a ScratchMap,
    /// `None` for a destroyed actor, of which only the sends count.
    state: Option<Vec<u8>>,
    prefixes: [Vec<u8>; 2],
    next: [Option<Row>; 2],
}

impl Rows<'_> {
    /// The row of a page with its patch applied.
    fn whole_page(&self, key: Vec<u8>, base: Vec<u8>) -> io::Result<Row> {
        let page = match self
            .map
            .get(&[&self.prefixes[0], RecordKind::PageHead.prefix(), &key[1..]].concat())?
        {
            Some(patch) => patching::join(&base, &patch),
            None => Some(base).filter(|page| !page.is_empty()),
        };
        Ok((
            key,
            page.ok_or_else(|| io::Error::other("a page of an actor's SQL database is damaged"))?,
        ))
    }

    /// The next row.
    pub fn row(&mut self) -> io::Result<Option<Row>> {
        loop {
            let [by_id, by_name] = &self.next;
            let first = usize::from(by_id.is_none() || (by_name.is_some() && by_name < by_id));
            let Some((key, value)) = self.next[first].take() else {
                return Ok(None);
            };
            self.next[first] = self.map.next(&self.prefixes[first], &key)?;
            match (RecordKind::of(&key), &mut self.state) {
                (Some(RecordKind::State), Some(state)) => return Ok(Some((key, std::mem::take(state)))),
                (Some(RecordKind::Page), Some(_)) => return self.whole_page(key, value).map(Some),
                (Some(RecordKind::PageHead), _) if key.len() > 1 => {}
                (Some(kind), _) if kind.on_image() == OnImage::Rebuild => {}
                (Some(RecordKind::Send | RecordKind::FailedSend), _) | (_, Some(_)) => {
                    return Ok(Some((key, value)));
                }
                (_, None) => {}
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn namespace_is_whole_after_a_switch_but_not_during_its_removal_or_import() {
        let is_whole = |mark| {
            let mut fold = Fold::of_namespace("shop");
            fold.apply(&keys::discarded(mark), Some(&[1])).unwrap();
            fold.end_shard().is_ok()
        };
        assert_eq!(
            ["shop switched", "shop removed", "shop imported"].map(is_whole),
            [true, false, false]
        );
    }
}
