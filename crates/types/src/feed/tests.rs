//! A consumer follows a model of a cluster through generated histories.

use std::collections::BTreeMap;
use std::io;
use std::ops::Range;
use std::time::Duration;

use proptest::prelude::*;

use super::place::place;
use super::*;
use crate::find::Query;
use crate::{ActorId, ClusterId, RegionId, Slot};

const ACTORS: u16 = 24;

/// Pairs of actors share a tiny span. Each third actor is of another namespace.
fn spot(actor: u16) -> Spot {
    let unique = (u128::from(actor / 2) << 80) + u128::from(actor) * 1000 + 500;
    Spot::of(ActorId::new(RegionId(0), Slot(actor / 2 * 90), unique))
}

fn is_foreign(at: Spot) -> bool {
    (0..ACTORS).step_by(3).any(|actor| spot(actor) == at)
}

type Actors = BTreeMap<Spot, u64>;

struct Shard {
    id: ShardId,
    region: RegionId,
    slots: Range<u16>,
    /// The entries from index 0 on: a unique number, the events, and the actors afterwards.
    log: Vec<(u32, Vec<Event>, Actors)>,
    purged: u64,
    /// No entry up to here is lost.
    safe: usize,
}

impl Shard {
    fn actors(&self) -> Actors {
        self.log[self.log.len() - 1].2.clone()
    }

    fn has(&self, spot: Spot) -> bool {
        self.slots.contains(&spot.id().slot().0)
    }
}

impl Source for Shard {
    type Record = u64;
    type Actor = ();

    fn shard(&self) -> ShardId {
        self.id
    }

    fn applied(&self) -> u64 {
        self.log.len() as u64 - 1
    }

    fn has_given(&self, slots: &Range<u16>) -> io::Result<bool> {
        Ok(slots.end > self.slots.end)
    }

    fn mark(&self, index: u64) -> io::Result<Option<Mark>> {
        let entry = self.log.get(index as usize).filter(|_| index >= self.purged);
        Ok(entry.map(|(number, ..)| Mark {
            shard: self.id,
            index,
            term: 1,
            digest: Some(*number),
        }))
    }

    fn entries(&self, _: u16, after: u64, upto: u64) -> io::Result<Vec<Entry>> {
        let indexes = (after.max(self.purged) + 1..=upto).take(2);
        Ok(indexes
            .map(|index| (index, self.log[index as usize].1.clone()))
            .collect())
    }

    fn keep(&self, _: u64) {}

    fn records(&mut self, span: Span) -> io::Result<Records<u64>> {
        let actors = self.actors();
        let found = Vec::from_iter(
            actors
                .range(span.first..=span.last)
                .take(2)
                .map(|(a, b)| (*a, *b)),
        );
        let upto = found.get(1).map_or(span.last, |(spot, _)| *spot);
        Ok((found, upto))
    }

    fn look(&mut self, spot: Spot, version: u64) -> io::Result<Look<()>> {
        Ok(match version {
            _ if is_foreign(spot) => Look::Foreign,
            _ if version.is_multiple_of(5) => Look::Unmatched,
            _ => Look::Shown(version, (), 1),
        })
    }

    fn worked(&mut self) -> Duration {
        Duration::ZERO
    }
}

#[derive(Debug, Clone)]
enum Op {
    /// Writes or destroys these actors, with one entry in each shard.
    Write(Vec<(u16, bool)>),
    Split(usize),
    /// A round with this limit, in which the shards with this remainder are away. The consumer may drop its page.
    Round(u32, u32, bool),
    Purge(usize),
    /// A recovery loses the last entry.
    Lose(usize),
    /// Another region takes over, and loses one actor.
    Promote,
    Restart,
}

#[derive(Default)]
struct World {
    shards: Vec<Shard>,
    number: u32,
    rows: BTreeMap<Place, u64>,
    cursor: Option<String>,
    has_walked: bool,
}

impl World {
    fn add_shard(&mut self, region: RegionId, slots: Range<u16>, actors: Actors) {
        self.number += 1;
        let copy = actors.keys().map(|spot| Event::Wrote(*spot)).collect();
        let began = vec![Event::Began(self.number.into())];
        let log = [Vec::new(), copy, began].map(|events| (self.number, events, actors.clone()));
        self.shards.push(Shard {
            id: ShardId(self.number),
            region,
            slots,
            log: log.into(),
            purged: 0,
            safe: 2,
        });
    }

    fn write(&mut self, writes: &[(u16, bool)]) {
        for shard in &mut self.shards {
            let (mut actors, mut events) = (shard.actors(), Vec::new());
            for (actor, lives) in writes.iter().filter(|(actor, _)| shard.has(spot(*actor))) {
                self.number += 1;
                events.push(if *lives {
                    actors.insert(spot(*actor), self.number.into());
                    Event::Wrote(spot(*actor))
                } else {
                    actors.remove(&spot(*actor));
                    Event::Deleted(spot(*actor))
                });
            }
            if !events.is_empty() {
                shard.log.push((self.number, events, actors));
            }
        }
    }

    fn split(&mut self, at: usize) {
        let old = &mut self.shards[at];
        let (region, end) = (old.region, old.slots.end);
        let first = (old.slots.start + end).div_ceil(2);
        if first == end {
            return;
        }
        old.slots.end = first;
        let (kept, given): (Actors, Actors) = old.actors().into_iter().partition(|(spot, _)| old.has(*spot));
        let epoch = u64::from(self.number) + 1;
        let deleted = given.keys().map(|spot| Event::Deleted(*spot)).collect();
        old.log
            .push((epoch as u32, vec![Event::Gave(first, epoch)], old.actors()));
        old.log.push((epoch as u32, deleted, kept));
        old.safe = old.log.len() - 1;
        self.add_shard(region, first..end, given);
    }

    fn apply(&mut self, op: &Op) {
        let count = self.shards.len();
        match *op {
            Op::Write(ref writes) => self.write(writes),
            Op::Split(at) => self.split(at % count),
            Op::Round(limit, away, is_kept) => drop(self.round(limit, away, is_kept)),
            Op::Purge(at) => {
                let shard = &mut self.shards[at % count];
                (shard.purged, shard.safe) = (shard.applied(), shard.log.len() - 1);
            }
            Op::Lose(at) => {
                let shard = &mut self.shards[at % count];
                shard.log.truncate((shard.log.len() - 1).max(shard.safe + 1));
            }
            Op::Promote => {
                let region = RegionId((self.shards[0].region.0 + 1) % 3);
                let actors = self
                    .shards
                    .drain(..)
                    .flat_map(|shard| shard.actors())
                    .skip(1)
                    .collect();
                self.add_shard(region, 0..Slot::COUNT, actors);
            }
            Op::Restart => self.cursor = None,
        }
    }

    fn matches(&self) -> BTreeMap<Place, u64> {
        let mut rows = BTreeMap::new();
        for shard in &self.shards {
            for (spot, version) in shard.actors() {
                if !is_foreign(spot) && !version.is_multiple_of(5) {
                    rows.insert(place(shard.region, spot), version);
                }
            }
        }
        rows
    }

    fn ask(&mut self, part: Part, task: Task, share: Share, away: u32) -> Outcome<()> {
        let owner = |slot: u16| self.shards.iter().position(|shard| shard.slots.contains(&slot));
        let (own, asked) = (owner(part.slots.start), owner(part.slot_for(&task).0));
        let request = Request {
            cluster: ClusterId(0),
            shard: self.shards[own.unwrap()].id,
            query: Query::default(),
            part,
            task,
            share,
        };
        let shard = &mut self.shards[asked.unwrap()];
        match step(shard, &request).unwrap().filter(|_| shard.id.0 % 8 != away) {
            Some(answer) if answer.listed.is_empty() => Outcome::Answered(answer),
            Some(answer) => self.ask(answer.part, Task::Read(answer.listed), share, away),
            None => Outcome::Away(shard.id, String::new()),
        }
    }

    /// Checks the laws of one page, and returns whether it is current.
    fn round(&mut self, limit: u32, away: u32, is_kept: bool) -> bool {
        let shards = Vec::from_iter(
            self.shards
                .iter()
                .map(|shard| (shard.region, shard.slots.clone())),
        );
        let cursor = self.cursor.as_ref().map(|text| text.parse().unwrap());
        let round = Round::begin(cursor, Subject { source: 1, query: 2 }, &shards, limit).unwrap();
        self.has_walked |= round.parts().iter().any(Part::is_walking);
        let ask = |part: &Part| self.ask(part.clone(), part.task(), round.share(), away);
        let outcomes = round.parts().iter().map(ask).collect();
        let (page, mut rows, matches) = (round.end(outcomes).0, self.rows.clone(), self.matches());
        for change in page.changes {
            match change {
                Change::Put { place, version, .. } => {
                    assert_eq!(matches.get(&place), Some(&version), "a put is a present state");
                    rows.insert(place, version);
                }
                Change::Clear { first, last } => {
                    let [from, to] = [&first, &last].map(|end| u128::from_str_radix(&end[4..], 16).unwrap());
                    let near = [from, to, to.saturating_add(1)];
                    assert!(!near.into_iter().any(|at| is_foreign(Spot(at))), "a foreign id");
                    rows.retain(|place, _| !(&first..=&last).contains(&place));
                }
            }
        }
        let is_removed = |place: &Place| self.rows.contains_key(place) && !rows.contains_key(place);
        assert!(!matches.keys().any(is_removed), "a living match is removed");
        if page.current {
            assert_eq!(rows, matches);
        }
        if is_kept {
            (self.rows, self.cursor) = (rows, Some(page.cursor));
        }
        page.current
    }

    fn catch_up(&mut self, limit: u32) {
        assert!(
            (0..2000).any(|_| self.round(limit, u32::MAX, true)),
            "the feed stands still"
        );
    }

    fn begin() -> Self {
        let mut world = Self::default();
        world.add_shard(RegionId(1), 0..Slot::COUNT, Actors::new());
        world
    }
}

fn harmless() -> impl Strategy<Value = Op> {
    prop_oneof![
        5 => prop::collection::vec((0..ACTORS, prop::bool::weighted(0.8)), 1..8).prop_map(Op::Write),
        1 => (0..8_usize).prop_map(Op::Split),
        5 => (1..12_u32, 0..32_u32, prop::bool::weighted(0.9)).prop_map(|(a, b, c)| Op::Round(a, b, c)),
    ]
}

fn any_op() -> impl Strategy<Value = Op> {
    prop_oneof![
        24 => harmless(),
        2 => (0..8_usize).prop_map(Op::Purge),
        4 => (0..8_usize).prop_map(Op::Lose),
        1 => Just(Op::Promote),
        1 => Just(Op::Restart),
    ]
}

proptest! {
    #[test]
    fn feed_ends_with_all_matches_after_any_history(ops in prop::collection::vec(any_op(), 0..60), limit in 1..9_u32) {
        let mut world = World::begin();
        for op in &ops {
            world.apply(op);
        }
        world.catch_up(limit);
    }

    #[test]
    fn feed_needs_no_walk_for_splits_and_outages(ops in prop::collection::vec(harmless(), 0..60), limit in 1..9_u32) {
        let mut world = World::begin();
        world.catch_up(limit);
        world.has_walked = false;
        for op in &ops {
            world.apply(op);
        }
        world.catch_up(limit);
        prop_assert!(!world.has_walked);
    }
}

#[test]
fn feed_drops_a_lost_write_that_it_has_shown_ahead_of_its_position() {
    let mut world = World::begin();
    world.catch_up(100);
    for actor in [1, 2, 4, 1, 1] {
        world.write(&[(actor, true)]);
    }
    assert!(!world.round(1, u32::MAX, true) && world.rows.len() == 1);
    world.apply(&Op::Lose(0));
    world.apply(&Op::Lose(0));
    world.catch_up(100);
}

#[test]
fn walk_reaches_every_actor_although_each_round_finds_a_gap() {
    let mut world = World::begin();
    world.write(&Vec::from_iter((0..ACTORS).map(|actor| (actor, true))));
    for _ in 0..2 * ACTORS {
        world.write(&[(0, true)]);
        world.apply(&Op::Purge(0));
        world.round(2, u32::MAX, true);
    }
    assert_eq!(world.rows, world.matches());
}

#[test]
fn cursor_is_refused_if_it_is_damaged_or_of_another_cluster() {
    let shards = [(RegionId(0), 0..Slot::COUNT)];
    let begin = |cursor, source| Round::begin(cursor, Subject { source, query: 2 }, &shards, 10);
    let away = Outcome::<()>::Away(ShardId(0), String::new());
    let (page, cursor) = begin(None, 1).unwrap().end(vec![away]);
    let bytes = "010102010000fb000400000100feffffffffffffffffffffffffffffff0301000002";
    assert_eq!(&page.cursor[..page.cursor.len() - 8], bytes);
    assert_eq!(page.cursor.parse(), Ok(cursor.clone()));
    for text in ["", "é", &page.cursor[1..], &page.cursor.replacen("02", "03", 1)] {
        assert!(text.parse::<Cursor>().is_err(), "{text}");
    }
    assert_eq!(begin(Some(cursor), 2).unwrap_err(), other_cluster());
}

#[test]
fn removed_namespace_is_cleared_by_one_page() {
    let mut world = World::begin();
    world.write(&[(1, true)]);
    world.catch_up(10);
    let mut cursor: Cursor = world.cursor.take().unwrap().parse().unwrap();
    for changes in [1, 0] {
        let shards = [(RegionId(1), 0..Slot::COUNT)];
        let round = Round::begin(Some(cursor), Subject { source: 1, query: 2 }, &shards, 10).unwrap();
        let page;
        (page, cursor) = round.end(vec![Outcome::<()>::Removed(ShardId(1))]);
        assert_eq!((page.changes.len(), page.current), (changes, true));
    }
    (world.rows, world.cursor) = (BTreeMap::new(), Some(cursor.to_string()));
    world.catch_up(10);
}
