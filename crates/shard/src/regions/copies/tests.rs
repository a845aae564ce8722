//! A copy equals its source as it was after one entry, whatever the source does meanwhile.

use std::collections::BTreeMap;
use std::io;
use std::ops::Bound;
use std::sync::Arc;

use bytes::Bytes;
use clinch_seams::NodeRng;
use clinch_storage::{Batch, BatchBuilder, GroupId, MemoryGroup};
use clinch_types::{
    ActorId, CallMeta, CallNames, CallReply, Key, RegionId, RequestId, SessionId, ShardId, Slot, WallMs,
    codec,
};

use super::store::CopyStore;
use super::upkeep::Upkeep;
use super::{CopyFilter, CopyMark, CopyPart, Page, Row, Wanted, store_part};
use crate::Provisional;
use crate::calls::dedup::{WINDOW, WINDOW_LONG};
use crate::store::commit::Commit;
use crate::store::keys::{self, ActorRecord, DedupRecord, KeyHash, copied};

const SOURCE: ShardId = ShardId(7);

#[derive(Default)]
pub(super) struct Memory(pub(super) BTreeMap<Vec<u8>, Bytes>);

impl CopyStore for Memory {
    fn get(&self, key: &[u8]) -> io::Result<Option<Bytes>> {
        Ok(self.0.get(key).cloned())
    }

    fn scan(&self, start: Bound<&[u8]>, end: Bound<&[u8]>, limit: usize) -> io::Result<Vec<(Bytes, Bytes)>> {
        let found = self.0.range::<[u8], _>((start, end)).take(limit);
        Ok(found
            .map(|(key, value)| (Bytes::copy_from_slice(key), value.clone()))
            .collect())
    }

    fn put(&mut self, key: Vec<u8>, value: Bytes) {
        self.0.insert(key, value);
    }

    fn delete(&mut self, key: Vec<u8>) {
        self.0.remove(&key);
    }
}

/// A shard of another region, with its log and what a copy should have after each entry.
struct Source {
    group: MemoryGroup,
    log: Vec<Batch>,
    copies: Vec<BTreeMap<Vec<u8>, Bytes>>,
    /// The living actors.
    actors: Vec<(ActorId, &'static str)>,
    next: u128,
}

impl Source {
    fn new() -> Self {
        Self {
            group: MemoryGroup::new(GroupId(1)),
            log: Vec::new(),
            copies: vec![BTreeMap::new()],
            actors: Vec::new(),
            next: 1,
        }
    }

    /// Commits an entry with some changes of some actors.
    fn work(&mut self, below: &impl Fn(usize) -> usize) {
        let (mut batch, mut copy) = (BatchBuilder::new(), self.copies.last().expect("one").clone());
        let mut write = |id: ActorId, namespace: &str, key: Vec<u8>, value: Option<Vec<u8>>| {
            let is_wanted = namespace == "shop" && id.slot().0 < 4;
            match value {
                Some(value) => {
                    batch.put(&key, &value);
                    if is_wanted {
                        copy.insert(copied(&key), value.into());
                    }
                }
                None => {
                    batch.delete(&key);
                    copy.remove(&copied(&key));
                }
            }
        };
        for _ in 0..=below(4) {
            let value = vec![below(256) as u8; 1 + below(9)];
            if self.actors.is_empty() || below(4) == 0 {
                // Some slots are copied to another shard.
                let id = ActorId::new(RegionId(1), Slot(below(6) as u16), self.next);
                let namespace = if below(3) == 0 { "other" } else { "shop" };
                let record = ActorRecord {
                    namespace: namespace.to_owned(),
                    name: "counter".to_owned(),
                    key: Key::default(),
                    created: WallMs(1),
                };
                write(
                    id,
                    namespace,
                    keys::record(id),
                    Some(codec::encode(&record).expect("a record")),
                );
                write(
                    id,
                    namespace,
                    keys::directory(KeyHash(self.next)),
                    Some(id.as_bytes().to_vec()),
                );
                write(id, namespace, keys::state(id), Some(value));
                self.actors.push((id, namespace));
                self.next += 1;
                continue;
            }
            let at = below(self.actors.len());
            let (id, namespace) = self.actors[at];
            match below(6) {
                0 => {
                    let number = id.as_bytes()[8..]
                        .iter()
                        .fold(0, |sum, byte| sum << 8 | u128::from(*byte));
                    write(id, namespace, keys::record(id), None);
                    write(id, namespace, keys::directory(KeyHash(number)), None);
                    write(id, namespace, keys::state(id), None);
                    for key in 0..3 {
                        write(id, namespace, keys::kv(id, &[key]), None);
                    }
                    self.actors.swap_remove(at);
                }
                1 => write(id, namespace, keys::kv(id, &[below(3) as u8]), None),
                2 | 3 => write(id, namespace, keys::kv(id, &[below(3) as u8]), Some(value)),
                _ => write(id, namespace, keys::state(id), Some(value)),
            }
        }
        let batch = batch.finish();
        self.group.apply(batch.clone()).expect("a sound batch");
        self.log.push(batch);
        self.copies.push(copy);
    }
}

#[test]
fn whole_copy_shows_its_source_after_one_entry() {
    for seed in 0..150 {
        let rng = NodeRng::new(Some(seed));
        let below = |limit: usize| (rng.u128() % limit as u128) as usize;
        let (mut source, mut copy, mut mark) = (Source::new(), Memory::default(), None::<CopyMark>);
        for _ in 0..below(30) {
            source.work(&below);
        }
        let wanted = Wanted {
            namespaces: ["shop".to_owned()].into(),
            slots: (0..4).map(Slot).collect(),
        };
        let mut compared = 0;
        for _ in 0..300 {
            for _ in 0..below(5).saturating_sub(2) {
                source.work(&below);
            }
            let now = source.log.len() as u64;
            // Sometimes the log begins later than the copy, which then begins anew, over what it has.
            if below(50) == 0 {
                mark = None;
            }
            let Some(known) = mark.clone() else {
                mark = Some(CopyMark::new(wanted.namespaces.clone(), now, WallMs(1)));
                continue;
            };
            let reader = source.group.reader();
            let mut filter = CopyFilter::new(&reader, &wanted);
            let upto = (known.index + below(5) as u64).min(now);
            let entries = &source.log[known.index as usize..upto as usize];
            let rows = entries
                .iter()
                .flat_map(|batch| filter.writes(batch).expect("a sound batch"))
                .collect();
            let after = known.walked.clone().filter(|_| upto == now);
            let page = after.map(|after| {
                filter
                    .page(after, 1 + below(7), usize::MAX)
                    .expect("a readable store")
            });
            let mut next = CopyMark { index: upto, ..known };
            if page.is_some() {
                next.whole_at = next.whole_at.max(now);
            }
            let part = CopyPart {
                source: SOURCE,
                rows,
                page,
                mark: next,
            };
            store_part(part, &mut copy).expect("a store in memory");
            let stored = copy.0.get(&keys::copy_mark(SOURCE)).expect("a mark");
            let stored: CopyMark = codec::decode(stored).expect("a readable mark");
            if stored.is_whole() {
                let mut found = copy.0.clone();
                found.remove(&keys::copy_mark(SOURCE));
                assert_eq!(
                    found, source.copies[stored.index as usize],
                    "seed {seed}, entry {}",
                    stored.index
                );
                compared += 1;
            }
            mark = Some(stored);
        }
        assert!(compared > 0, "seed {seed}: the copy never got whole");
    }
}

#[test]
fn first_copy_of_one_region_leaves_the_copies_of_others_alone() {
    let mut store = Memory::default();
    let mut add = |region: u16, namespace: &str| {
        let id = ActorId::new(RegionId(region), Slot(1), u128::from(region));
        let record = ActorRecord {
            namespace: namespace.to_owned(),
            name: "counter".to_owned(),
            key: Key::default(),
            created: WallMs(1),
        };
        let record = codec::encode(&record).expect("a record");
        store.put(copied(&keys::record(id)), record.into());
        store.put(copied(&keys::state(id)), Bytes::from_static(b"state"));
        let mark = CopyMark::new([namespace.to_owned()].into(), 5, WallMs(1));
        let source = ShardId(u32::from(region) << 16);
        let encoded = codec::encode(&mark).expect("a mark");
        store.put(keys::copy_mark(source), encoded.into());
        (id, source, mark)
    };
    let (kept, ..) = add(2, "game");
    let (gone, source, mark) = add(1, "shop");
    // The source has no actor any more.
    let page = Page {
        after: Vec::new(),
        upto: None,
        slots: [Slot(1)].into_iter().collect(),
        rows: Vec::new(),
    };
    let part = CopyPart {
        source,
        rows: Vec::new(),
        page: Some(page),
        mark,
    };
    store_part(part, &mut store).expect("a store in memory");
    for (id, is_there) in [(kept, true), (gone, false)] {
        for key in [keys::record(id), keys::state(id)] {
            assert_eq!(store.0.contains_key(&copied(&key)), is_there, "{id}");
        }
    }
}

/// An actor of namespace `shop`: its id, its record and its key.
fn shopper(number: u128) -> (ActorId, Row, Row) {
    let id = ActorId::new(RegionId(1), Slot(1), number);
    let record = ActorRecord {
        namespace: "shop".to_owned(),
        name: "counter".to_owned(),
        key: Key::new([number.to_string()]).expect("a short key"),
        created: WallMs(1),
    };
    let key = keys::directory(KeyHash::of("shop", "counter", &record.key));
    let record = codec::encode(&record).expect("a record");
    (
        id,
        (keys::record(id), Some(record)),
        (key, Some(id.as_bytes().to_vec())),
    )
}

#[test]
fn copy_keeps_the_key_of_an_actor_that_a_split_has_moved() {
    let mut copy = Memory::default();
    let mut apply = |rows: Vec<Row>| {
        let mark = CopyMark::new(["shop".to_owned()].into(), 5, WallMs(1));
        let (source, page) = (SOURCE, None);
        store_part(
            CopyPart {
                source,
                rows,
                page,
                mark,
            },
            &mut copy,
        )
        .expect("a store in memory");
    };
    let ((_, moved, moved_key), (_, destroyed, destroyed_key)) = (shopper(1), shopper(2));
    let deleted = [&moved_key, &destroyed, &destroyed_key].map(|(key, _)| (key.clone(), None));
    apply(vec![moved.clone(), moved_key.clone(), destroyed, destroyed_key]);
    apply(deleted.to_vec());
    let left: Vec<Vec<u8>> = copy.0.into_keys().collect();
    assert_eq!(
        left,
        [copied(&moved.0), copied(&moved_key.0), keys::copy_mark(SOURCE)]
    );
}

#[test]
fn copy_that_lacks_keys_gets_them_back() {
    let (group, mut batch) = (MemoryGroup::new(GroupId(1)), BatchBuilder::new());
    let actors: Vec<_> = (0..2500).map(shopper).collect();
    for (_, (key, record), _) in &actors {
        batch.put(&copied(key), record.as_ref().expect("a record"));
    }
    group.apply(batch.finish()).expect("a sound batch");
    let reader = group.reader();
    let mut commit = Commit::new(Arc::default(), Arc::new(Provisional::new(reader.clone())));
    let mut upkeep = Upkeep::default();
    for _ in 0..3 {
        upkeep
            .step(&reader, &mut commit, WallMs(1))
            .expect("a readable store");
        group.apply(commit.cut()).expect("a sound batch");
        commit.applied();
    }
    for (id, _, (key, _)) in actors {
        let found = reader.get(&copied(&key)).expect("a readable store");
        assert_eq!(found.as_deref(), Some(&id.as_bytes()[..]));
    }
}

#[test]
fn copy_keeps_only_the_last_answer_of_a_queue_of_sends_for_long() {
    let key = |session, seq| {
        let session = SessionId(session);
        copied(&keys::dedup(RequestId { session, seq }))
    };
    let record = DedupRecord {
        at: WallMs(1),
        long: true,
        reply: CallReply {
            meta: CallMeta {
                actor: ActorId::default(),
                shard: SOURCE,
                epoch: Default::default(),
                version: Default::default(),
                created: false,
            },
            output: Vec::new(),
        },
    };
    let (group, mut batch) = (MemoryGroup::new(GroupId(1)), BatchBuilder::new());
    let all = Vec::from_iter((1..=300).map(|seq| key(1, seq)).chain([key(2, 1)]));
    for key in &all {
        batch.put(key, &codec::encode(&record).expect("a small record"));
    }
    group.apply(batch.finish()).expect("a sound batch");
    let reader = group.reader();
    let mut commit = Commit::new(Arc::default(), Arc::new(Provisional::new(reader.clone())));
    Upkeep::default()
        .step(&reader, &mut commit, WallMs(2).after(WINDOW))
        .expect("a readable store");
    group.apply(commit.cut()).expect("a sound batch");
    let is_kept = |key: &Vec<u8>| reader.get(key).expect("a readable store").is_some();
    assert_eq!(
        Vec::from_iter(all.into_iter().filter(is_kept)),
        [key(1, 300), key(2, 1)]
    );
}

#[test]
fn copy_keeps_the_answers_to_named_calls_only_for_the_last_minutes_of_their_source() {
    let (early, late) = (WallMs(1), WallMs(2).after(WINDOW));
    let all = [(1, SOURCE, late), (2, SOURCE, early), (3, ShardId(8), early)];
    let key = |content| copied(&keys::dedup(CallNames::request_of(content)));
    let (group, mut batch) = (MemoryGroup::new(GroupId(1)), BatchBuilder::new());
    for (content, shard, at) in all {
        let meta = CallMeta {
            actor: ActorId::default(),
            shard,
            epoch: Default::default(),
            version: Default::default(),
            created: false,
        };
        let (long, output) = (true, Vec::new());
        let reply = CallReply { meta, output };
        let record = codec::encode(&DedupRecord { at, long, reply });
        batch.put(&key(content), &record.expect("a small record"));
    }
    group.apply(batch.finish()).expect("a sound batch");
    let reader = group.reader();
    let mut commit = Commit::new(Arc::default(), Arc::new(Provisional::new(reader.clone())));
    Upkeep::default()
        .step(&reader, &mut commit, early.after(WINDOW_LONG))
        .expect("a readable store");
    group.apply(commit.cut()).expect("a sound batch");
    let is_kept = |content| reader.get(&key(content)).expect("a readable store").is_some();
    assert_eq!([1, 2, 3].map(is_kept), [true, false, true]);
}
