//! A promoted copy is served before its records are written again.

use std::ops::Bound;
use std::time::Duration;

use clinch_engine_tests::prelude::*;
use clinch_engine_tests::socket::target;
use clinch_engine_tests::{Engine, eventually};
use clinch_shard::{CopyFilter, CopyMark, CopyPart, LostQuery, Side, Wanted, Which};
use clinch_types::{CallOp, CallRequest, ListRequest, RegionId, RequestId, SessionId, ShardId};
use serde::{Deserialize, Serialize};
use tokio::sync::oneshot;
use tokio::time::sleep;

use crate::record_kinds::all_slots;
use crate::record_kinds::kinds::RecordKind;

const NAMESPACE: &str = "default";
const NEW_HOME: RegionId = RegionId(0);
const SECOND: Duration = Duration::from_secs(1);

#[derive(Default, Serialize, Deserialize)]
struct Shelf {
    count: u64,
}

#[clinch::actor(name = "shelf")]
impl Shelf {
    #[action]
    fn add(&mut self) -> u64 {
        self.count += 1;
        self.count
    }

    #[action]
    fn count(&self) -> u64 {
        self.count
    }

    /// Stores a hundred entries of a KB each.
    #[action]
    fn fill(&mut self, c: &Ctx<Self>, first: u32) -> Result<()> {
        (first..first + 100).try_for_each(|entry| c.kv().put(format!("{entry:04}"), &"x".repeat(1000)))
    }

    #[action]
    fn remove(&mut self, c: &Ctx<Self>, entry: String) -> Result<()> {
        c.kv().delete(entry)
    }

    #[action]
    fn entries(&self, c: &Ctx<Self>, prefix: String) -> Result<usize> {
        Ok(c.kv().list(prefix)?.len())
    }

    /// Leaves work that needs no call: a schedule, and a send.
    #[action]
    fn plan(&mut self, c: &Ctx<Self>, other: String) -> Result<()> {
        c.get::<Shelf>(other).add().send()?;
        c.me().add().after(SECOND).map(drop)
    }
}

fn registry() -> Registry {
    Registry::new().actor::<Shelf>()
}

/// A region with a complete copy of another one.
async fn copy_of(home: &Engine, has_newest_layout: bool) -> Engine {
    let copy = Engine::start_in(registry(), NEW_HOME);
    copy.set_newest_layout(has_newest_layout);
    let wanted = Wanted {
        namespaces: [NAMESPACE.to_owned()].into(),
        slots: all_slots(),
    };
    let mut after = Some(Vec::new());
    while let Some(key) = after {
        let page = CopyFilter::new(&home.reader(), &wanted)
            .page(key, 512, usize::MAX)
            .unwrap();
        after = page.upto.clone();
        let part = CopyPart {
            source: ShardId(1 << 16),
            rows: Vec::new(),
            page: Some(page),
            mark: CopyMark::new(wanted.namespaces.clone(), 0, copy.now()),
        };
        let (done, stored) = oneshot::channel();
        copy.with_shard(|shard| shard.store_copy(part, done)).await;
        stored.await.unwrap().unwrap();
    }
    sleep(2 * SECOND).await;
    copy
}

/// Returns when the ownership has begun that serves the namespace.
async fn promote(copy: &Engine) {
    copy.change_homes(|homes| homes.pinned.extend([(NAMESPACE.into(), NEW_HOME)]));
    eventually("the ownership must begin again", || {
        copy.with_shard(|shard| shard.must_begin_again())
    })
    .await;
    copy.take_over_again();
}

fn logged(engine: &Engine) -> usize {
    engine.log().iter().map(|batch| batch.as_bytes().len()).sum()
}

/// The number of copied records, and of the marks of copies.
fn left_in_copy(engine: &Engine) -> usize {
    let all = engine
        .reader()
        .scan(Bound::Unbounded, Bound::Unbounded, usize::MAX, false);
    let all = all.unwrap().into_iter();
    all.filter(|(key, _)| RecordKind::Copy.has(key) || RecordKind::CopyMark.has(key))
        .count()
}

#[tokio::test(start_paused = true)]
async fn pause_of_a_promotion_logs_neither_all_bytes_nor_all_actors() {
    let home = Engine::start_in(registry(), RegionId(1));
    for number in 0..1000 {
        home.get::<Shelf>(format!("{number}")).add().await.unwrap();
    }
    for hundreds in 0..20 {
        home.get::<Shelf>("large").fill(100 * hundreds).await.unwrap();
    }
    for has_newest_layout in [true, false] {
        let copy = copy_of(&home, has_newest_layout).await;
        let before = logged(&copy);
        promote(&copy).await;
        let large = copy.get::<Shelf>("large");
        assert_eq!(large.add().await.unwrap(), 1);
        assert_eq!(large.entries("19".to_owned()).await.unwrap(), 100);
        assert_eq!(copy.get::<Shelf>("999").add().await.unwrap(), 2);
        let bytes = logged(&copy) - before;
        if has_newest_layout {
            // One step of the walk may have begun.
            assert!(bytes < 200_000, "{bytes} bytes");
        } else {
            assert!(
                bytes > 2_000_000,
                "the last release must find all records: {bytes} bytes"
            );
        }
    }
}

#[tokio::test(start_paused = true)]
async fn destruction_deletes_the_copy_of_an_actor_while_the_walk_waits_for_room() {
    let home = Engine::start_in(registry(), RegionId(1));
    for hundreds in 0..10 {
        home.get::<Shelf>("a").fill(100 * hundreds).await.unwrap();
    }
    let copy = copy_of(&home, true).await;
    promote(&copy).await;
    copy.set_full(true);
    sleep(5 * SECOND).await;
    assert!(left_in_copy(&copy) > 300);
    let id = copy.get::<Shelf>("a").resolve().await.unwrap();
    copy.get_by_id::<Shelf>(id).destroy().await.unwrap();
    sleep(5 * SECOND).await;
    assert!(left_in_copy(&copy) < 20, "at most answers and the mark stay");
    assert!(copy.records_of(id) < 5);
}

#[tokio::test(start_paused = true)]
async fn promoted_copy_is_served_whole_while_its_records_move_and_its_owners_change() {
    let home = Engine::start_in(registry(), RegionId(1));
    // Nothing fires or leaves in the old home.
    home.set_quiet(true);
    home.restart(registry()).await;
    let (name, args) = ("add".to_owned(), vec![0x80]);
    let mut retried = CallRequest::new(target("shelf", "a"), CallOp::Action { name, args });
    let session = SessionId(7);
    retried.set_id(RequestId { session, seq: 1 }, 1);
    let first = home.request(&retried).await.unwrap();
    let shelf = home.get::<Shelf>("a");
    assert_eq!(shelf.add().idempotency_key("once").await.unwrap(), 2);
    for hundreds in 0..6 {
        shelf.fill(100 * hundreds).await.unwrap();
    }
    let gone = home.get::<Shelf>("gone").resolve().await.unwrap();
    home.get::<Shelf>("gone").fill(0).await.unwrap();
    home.get::<Shelf>("target").resolve().await.unwrap();
    let planner = home.get::<Shelf>("planner");
    planner.plan("target".to_owned()).await.unwrap();

    let copy = copy_of(&home, true).await;
    promote(&copy).await;
    // With a full disk, only what is written leaves the copy.
    copy.set_full(true);
    sleep(5 * SECOND).await;
    let shelf = copy.get::<Shelf>("a");
    let (_, meta) = shelf.count().meta().await.unwrap();
    assert!(meta.epoch.0 > 1 << 32 && meta.version.0 > 1 << 32, "{meta:?}");
    copy.get_by_id::<Shelf>(gone).destroy().await.unwrap();
    assert!(left_in_copy(&copy) > 300);

    let mut rounds = 0;
    while left_in_copy(&copy) > 0 {
        assert_eq!(copy.request(&retried).await.unwrap().output, first.output);
        assert_eq!(shelf.add().idempotency_key("once").await.unwrap(), 2);
        assert_eq!(shelf.count().await.unwrap(), 2);
        for key in ["planner", "target"] {
            assert_eq!(copy.get::<Shelf>(key).count().await.unwrap(), 1, "{key}");
        }
        assert!(copy.get_by_id::<Shelf>(gone).count().await.is_err());
        rounds += 1;
        shelf.remove(format!("{:04}", 600 - rounds)).await.unwrap();
        assert_eq!(shelf.entries("05".to_owned()).await.unwrap(), 100 - rounds);
        let all = ListRequest {
            shard: meta.shard,
            namespace: NAMESPACE.to_owned(),
            name: None,
            ids: Vec::new(),
            after: None,
            limit: 10,
        };
        let listed = copy.with_shard(move |shard| shard.list(&all)).await;
        assert_eq!(listed.unwrap().actors.len(), 3);
        copy.set_full(false);
        copy.take_over_again();
        sleep(SECOND / 4).await;
    }
    assert!(rounds > 1);
    assert_eq!(shelf.entries("05".to_owned()).await.unwrap(), 100 - rounds);
    assert_eq!(shelf.entries("00".to_owned()).await.unwrap(), 100);
    assert!(copy.records_of(gone) < 5, "its entries are deleted");

    // The comparison with the lost region does not see the later writes.
    let had = |engine: &Engine, side| {
        let query = LostQuery {
            namespace: NAMESPACE.into(),
            side,
            which: Which::After(None),
            slots: all_slots(),
            with_contents: false,
        };
        query.read(&engine.reader()).unwrap().unwrap().actors
    };
    assert_eq!(had(&copy, Side::Copy), had(&home, Side::Lost));
}
