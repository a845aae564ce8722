//! Both sides of a promotion agree on an actor, unless the lost region has anything that the copy did not have.

use std::collections::BTreeMap;

use bytes::Bytes;
use clinch_actor::{MessageId, ScheduleEntry, ScheduleId};
use clinch_storage::{BatchBuilder, GroupId, MemoryGroup};
use clinch_types::{ActorId, Key, RegionId, Slot, Version, WallMs, codec};

use super::tests::Memory;
use super::{LostActor, LostQuery, PromotedSums, Side, Which};
use crate::store::keys::{self, ActorRecord};
use crate::store::records::{self, MessageRecord};
use crate::store::states::Head;

type Rows = BTreeMap<Vec<u8>, Bytes>;
type Change = fn(&mut Rows, ActorId);

const DUE: WallMs = WallMs(9);

fn id(number: u128) -> ActorId {
    ActorId::new(RegionId(1), Slot((number % 4) as u16), number)
}

fn actor(namespace: &str, number: u128) -> ActorRecord {
    ActorRecord {
        namespace: namespace.to_owned(),
        name: "cart".to_owned(),
        key: Key::new([number.to_string()]).expect("a short key"),
        created: WallMs(1),
    }
}

fn put(rows: &mut Rows, key: Vec<u8>, value: impl Into<Bytes>) {
    rows.insert(key, value.into());
}

fn push(rows: &mut Rows, id: ActorId, number: u64) {
    let message = MessageRecord {
        cause: Default::default(),
        pushed: WallMs(1),
        not_before: WallMs(0),
        retries: 0,
        waiter: None,
        body: vec![7],
    };
    let message = codec::encode(&message).expect("a message");
    put(rows, records::message(id, "orders", MessageId(number)), message);
}

/// Everything that an actor may have.
fn rows_of(namespace: &str, number: u128) -> Rows {
    let (mut rows, id) = (Rows::new(), id(number));
    put(
        &mut rows,
        keys::record(id),
        codec::encode(&actor(namespace, number)).expect("a record"),
    );
    put(
        &mut rows,
        keys::state(id),
        Head::whole(Version(5), 0, vec![0xa0]).write(),
    );
    put(&mut rows, keys::kv(id, b"ab"), vec![1; 3]);
    put(
        &mut rows,
        keys::kv_bytes(id),
        codec::encode(&5_u64).expect("a size"),
    );
    push(&mut rows, id, 1);
    let schedule = ScheduleEntry::once(ScheduleId(3), DUE, "ring".into(), Bytes::from_static(&[0x80]));
    let stored = records::write_schedule(&schedule, None).expect("a schedule");
    put(&mut rows, keys::schedule(DUE, id, ScheduleId(3)), stored);
    put(
        &mut rows,
        keys::schedule_of_actor(id, ScheduleId(3)),
        DUE.0.to_be_bytes().to_vec(),
    );
    rows
}

/// Writes what a copy had, in steps of a few records, as a promotion does.
fn promoted(rows: &Rows, namespace: &str) -> Rows {
    let mut store = Memory::default();
    let rows: Vec<_> = rows.iter().collect();
    for step in rows.chunks(3) {
        let mut now = PromotedSums::default();
        for (key, value) in step {
            let id = crate::store::owners::owner_of(key, value).expect("the record of an actor");
            let number = id.as_bytes()[8..]
                .iter()
                .fold(0, |sum, byte| sum << 8 | u128::from(*byte));
            now.add(id, &actor(namespace, number), (key, value))
                .expect("a sound record");
        }
        now.store(&mut store).expect("a store in memory");
    }
    store.0
}

fn read(rows: &Rows, side: Side, with_contents: bool) -> Vec<LostActor> {
    let group = MemoryGroup::new(GroupId(1));
    let mut batch = BatchBuilder::new();
    for (key, value) in rows {
        batch.put(key, value);
    }
    group.apply(batch.finish()).expect("a sound batch");
    let (mut found, mut after) = (Vec::new(), None);
    loop {
        let query = LostQuery {
            namespace: "shop".to_owned(),
            side,
            which: Which::After(after),
            slots: (0..4).map(Slot).collect(),
            with_contents,
        };
        let page = query.read(&group.reader()).expect("a readable store");
        let page = page.expect("no reason to refuse");
        found.extend(page.actors);
        match page.next {
            Some(next) => after = Some(next),
            None => return found,
        }
    }
}

#[test]
fn summaries_are_equal_for_equal_records_and_differ_after_each_change() {
    let copied = rows_of("shop", 1);
    let copy = read(&promoted(&copied, "shop"), Side::Copy, false);
    assert_eq!(read(&copied, Side::Lost, false), copy);
    assert_eq!(copy[0].summary.version, 5);
    let id = id(1);
    let changes: [(&str, Change); 5] = [
        ("a turn", |rows, id| {
            put(
                rows,
                keys::state(id),
                Head::whole(Version(6), 0, vec![0xa0]).write(),
            );
        }),
        ("a message more", |rows, id| push(rows, id, 2)),
        ("a message less", |rows, id| {
            rows.remove(&records::message(id, "orders", MessageId(1)));
        }),
        ("a schedule less", |rows, id| {
            rows.remove(&keys::schedule_of_actor(id, ScheduleId(3)));
            rows.remove(&keys::schedule(DUE, id, ScheduleId(3)));
        }),
        ("KV entries that the copy lacked", |rows, id| {
            put(rows, keys::kv_bytes(id), codec::encode(&9_u64).expect("a size"));
        }),
    ];
    for (what, change) in changes {
        let mut lost = copied.clone();
        change(&mut lost, id);
        assert_ne!(read(&lost, Side::Lost, false), copy, "{what}");
    }
}

#[test]
fn lost_actors_are_listed_once_with_their_contents() {
    let mut rows = Rows::new();
    for number in 1..=1300 {
        let namespace = if number % 13 == 0 { "other" } else { "shop" };
        rows.extend(rows_of(namespace, number));
    }
    let found = read(&rows, Side::Lost, true);
    assert_eq!(found.len(), 1200);
    assert!(found.is_sorted_by(|before, after| before.id < after.id));
    let contents = found[7].contents.as_ref().expect("it was asked for");
    let contents: ciborium::Value = ciborium::from_reader(&contents[..]).expect("CBOR");
    let text = format!("{contents:?}");
    for part in ["state", "\"ab\"", "orders", "ring"] {
        assert!(text.contains(part), "{part} is not in {text}");
    }
}
