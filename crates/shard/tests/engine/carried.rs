//! Random histories of one key in two regions. A copy, a promotion, an image and a recovery must each give the actor of that history.

use std::collections::BTreeMap;
use std::ops::Bound;
use std::time::Duration;

use bytes::Bytes;
use clinch_engine_tests::Engine;
use clinch_engine_tests::actors::post::Inbox;
use clinch_engine_tests::prelude::*;
use clinch_engine_tests::socket::{Socket, outgoing, refusal, target};
use clinch_seams::NodeRng;
use clinch_shard::images::Fold;
use clinch_shard::recovery::{Claims, ClaimsPage, Rewrite};
use clinch_shard::{CopyFilter, CopyMark, CopyPart, Discard, Wanted};
use clinch_storage::Batch;
use clinch_types::{ActorId, CallOp, Grant, RegionHint, RegionId, ShardId, Target, wire};
use serde::{Deserialize, Serialize};
use tokio::time::sleep;

use crate::record_kinds::kinds::RecordKind;
use crate::record_kinds::{all_slots, discard};

#[derive(Default, Serialize, Deserialize)]
struct Traveller {
    turns: u64,
    text: String,
}

#[clinch::actor(name = "traveller", sql = ["CREATE TABLE t (a)"])]
impl Traveller {
    /// Changes each kind of data, and returns the number of rows. A short row makes a patch of its page, and a long one a new base.
    #[action]
    fn work(&mut self, c: &Ctx<Self>, length: u32) -> Result<u64> {
        self.turns += 1;
        self.text += &"a patch of the state ".repeat(60);
        c.kv().put(self.turns.to_string(), &length)?;
        c.queue("numbers").push(&length)?;
        c.me().work(1).after(Duration::from_secs(86_400))?;
        c.sql()
            .execute("INSERT INTO t VALUES (randomblob(?))", (length,))?;
        c.sql().query_one("SELECT count(*) FROM t", ())
    }

    #[action]
    fn hoard(&mut self, c: &Ctx<Self>, first: u32) -> Result<()> {
        (first..first + 100).try_for_each(|entry| c.kv().put(entry.to_string(), &0))
    }

    #[action]
    fn end(&mut self, c: &Ctx<Self>, inbox: ActorId) -> Result<()> {
        c.get::<Inbox>("in").put(1).send()?;
        c.by_id::<Inbox>(inbox).put(1).send()?;
        c.destroy();
        Ok(())
    }
}

fn registry() -> Registry {
    Registry::new().actor::<Traveller>().actor::<Inbox>()
}

fn records(engine: &Engine) -> BTreeMap<Bytes, Bytes> {
    let all = engine
        .reader()
        .scan(Bound::Unbounded, Bound::Unbounded, usize::MAX, false);
    all.unwrap().into_iter().collect()
}

fn region(index: usize) -> RegionId {
    RegionId(index as u16)
}

/// Two regions, and how many batches of each the other one has copied.
struct World([Engine; 2], [usize; 2]);

impl World {
    fn new() -> Self {
        let engines = [0, 1].map(|index| Engine::start_in(registry(), region(index)));
        engines[0].send_moves_to(&engines[1]);
        engines[1].send_moves_to(&engines[0]);
        Self(engines, [0; 2])
    }

    /// Follows the grants as a router does. Returns the region, the actor and its version.
    async fn find(
        &self,
        target: Target,
        mut at: usize,
        mut grant: Option<u64>,
    ) -> Option<(usize, ActorId, u64)> {
        let caller = Some(region(at));
        let directory = if let Target::Id(id) = target {
            id.region()
        } else {
            region(0)
        };
        for _ in 0..8 {
            let region_hint = match grant {
                Some(Grant::PINNED) => RegionHint::Pinned,
                _ => RegionHint::Spread {
                    directory,
                    caller,
                    grant,
                },
            };
            match self.0[at]
                .call_with_region_hint(outgoing(target.clone(), CallOp::Resolve), region_hint)
                .await
            {
                Ok(reply) => return Some((at, reply.meta.actor, reply.meta.version.0)),
                Err(error) => {
                    (at, grant) =
                        wire::redirect_in(&error).map(|next| (next.region.0.into(), Some(next.generation)))?
                }
            }
        }
        panic!("the call goes in a circle");
    }

    /// Takes a random step. Returns where the actor is then.
    async fn step(&self, rng: &NodeRng) -> (usize, ActorId, u64) {
        let find = || self.find(target("traveller", "a"), (rng.u128() % 2) as usize, None);
        let (at, id, _) = find().await.unwrap();
        let actor = self.0[at].get_by_id::<Traveller>(id);
        match rng.u128() % 6 {
            0 => actor.destroy().await.unwrap(),
            1 | 2 => drop(
                self.0[at]
                    .ask(
                        id,
                        CallOp::Move {
                            region: region(1 - at),
                        },
                    )
                    .await
                    .unwrap(),
            ),
            _ => {
                for length in [900, 5] {
                    actor
                        .work(length)
                        .idempotency_key(rng.u128().to_string())
                        .await
                        .unwrap();
                }
            }
        }
        let (at, ..) = find().await.unwrap();
        // A new actor whose key has recorded answers moves to the region of its caller.
        sleep(Duration::from_secs(2)).await;
        let found = self.find(target("traveller", "a"), at, None).await.unwrap();
        sleep(Duration::from_secs(2)).await;
        found
    }

    /// Brings the copy of a region up to date, by its log or by a walk, and compares all its records.
    async fn copy(&mut self, from: usize, walks: bool) {
        let (source, keeper) = (&self.0[from], &self.0[1 - from]);
        let wanted = Wanted {
            namespaces: ["default".to_owned()].into(),
            slots: all_slots(),
        };
        let (reader, log) = (source.reader(), source.log());
        let mut filter = CopyFilter::new(&reader, &wanted);
        let batches = log[self.1[from]..].iter().filter(|_| !walks);
        let part = CopyPart {
            source: ShardId(1 << 16),
            rows: batches.flat_map(|batch| filter.writes(batch).unwrap()).collect(),
            page: walks.then(|| filter.page(Vec::new(), 100_000, usize::MAX).unwrap()),
            mark: CopyMark::new(wanted.namespaces.clone(), 0, keeper.now()),
        };
        self.1[from] = log.len();
        let (done, stored) = tokio::sync::oneshot::channel();
        keeper.with_shard(|shard| shard.store_copy(part, done)).await;
        stored.await.unwrap().unwrap();
        let (own, kept) = (records(source), records(keeper));
        // A copy forgets answers by itself.
        for kind in RecordKind::all().filter(|kind| kind.is_copied() && *kind != RecordKind::Answer) {
            let copies = kept
                .iter()
                .filter(|(key, _)| RecordKind::Copy.has(key) && kind.has(&key[1..]));
            let own = own.iter().filter(|(key, _)| kind.has(key));
            assert!(
                copies
                    .map(|(key, value)| (&key[1..], value))
                    .eq(own.map(|(key, value)| (&key[..], value))),
                "{kind:?}"
            );
        }
    }

    async fn promote(&self, to: usize) {
        for engine in &self.0 {
            engine.change_homes(|homes| homes.pinned.extend([("default".into(), region(to))]));
            sleep(Duration::from_secs(5)).await;
            engine.restart(registry()).await;
        }
        sleep(Duration::from_secs(1)).await;
    }

    /// The first actor in an image of both regions, which are read in both orders.
    fn image(&self) -> [Option<ActorId>; 2] {
        [[0, 1], [1, 0]].map(|order| {
            let mut fold = Fold::of_namespace("default");
            for index in order {
                fold.begin_shard(None).unwrap();
                for (key, value) in records(&self.0[index]) {
                    fold.apply(&key, Some(&value)).unwrap();
                }
                fold.end_shard().unwrap();
            }
            fold.next_actor(None).unwrap().map(|actor| actor.identity.id)
        })
    }

    /// The world in which a region has only its first batches, and is recovered.
    async fn recovered(&self, lost: usize, kept: usize) -> Self {
        let (world, other) = (Self::new(), 1 - lost);
        let mut claims = Claims::new(Default::default(), region(lost), Default::default());
        let mut next = Some(Vec::new());
        while let Some(after) = next {
            let source = (Default::default(), region(other));
            let mut page =
                ClaimsPage::read(&self.0[other].reader(), &[], source, &all_slots(), &after).unwrap();
            next = page.next.take();
            claims.add(page);
        }
        let mut rewrite = Rewrite::new(
            (0..clinch_types::Slot::COUNT).map(clinch_types::Slot).collect(),
            Some(claims),
            world.0[0].now(),
        );
        for (index, engine) in world.0.iter().enumerate() {
            engine.stop().await;
            let log: Vec<Batch> = self.0[index].log();
            engine.continue_from(&self.0[index], if index == lost { &log[..kept] } else { &log });
            while index == lost
                && let Some(batch) = rewrite.next_batch(&engine.reader()).unwrap()
            {
                engine.continue_from(&self.0[index], &[batch]);
            }
            engine.begin(registry());
        }
        world
    }
}

#[tokio::test(start_paused = true)]
async fn g1_copy_image_and_promotion_have_each_record_after_any_history() {
    for seed in 0..12 {
        let (mut world, rng, mut last) = (World::new(), NodeRng::new(Some(seed)), None);
        for step in 0..10 {
            let (at, id, _) = *last.insert(world.step(&rng).await);
            assert_eq!(world.image(), [Some(id); 2], "seed {seed}");
            if step % (1 + seed % 3) == 0 {
                world.copy(at, false).await;
                world.copy(1 - at, false).await;
            }
        }
        let (at, id, _) = last.unwrap();
        let rows = world.0[at].get_by_id::<Traveller>(id).work(900).await.unwrap();
        world.copy(at, false).await;
        world.promote(1 - at).await;
        assert_eq!(
            world.0[1 - at].get_by_id::<Traveller>(id).work(5).await.unwrap(),
            rows + 1,
            "seed {seed}"
        );
        discard(&world.0[at], &[Discard::Answers, Discard::Actors, Discard::Mark])
            .await
            .unwrap();
        for hint in [None, Some(0), Some(3), Some(Grant::PINNED)] {
            assert!(
                world.find(Target::Id(id), at, hint).await.is_some(),
                "seed {seed}, {hint:?}"
            );
        }
    }
}

#[tokio::test(start_paused = true)]
async fn g2_key_has_one_actor_with_unused_versions_after_a_recovery_from_any_batch() {
    for seed in 0..12 {
        let (world, rng, lost) = (World::new(), NodeRng::new(Some(seed)), seed as usize % 2);
        let mut history = Vec::new();
        for _ in 0..6 {
            history.push(world.step(&rng).await);
        }
        let (at, id, _) = history[5];
        for kept in 0..=world.0[lost].log().len() {
            let (after, case) = (
                world.recovered(lost, kept).await,
                format!("seed {seed}, batch {kept}"),
            );
            let found = after
                .find(target("traveller", "a"), kept % 2, None)
                .await
                .unwrap();
            for from in [0, 1] {
                for target in [target("traveller", "a"), Target::Id(found.1)] {
                    assert_eq!(after.find(target, from, None).await, Some(found), "{case}");
                }
                let by_id = after.find(Target::Id(id), from, None).await;
                assert!(by_id == Some(found) || by_id.is_none() && at == lost, "{case}");
            }
            assert!(
                history
                    .iter()
                    .all(|(_, id, version)| *id != found.1 || *version <= found.2),
                "{case}"
            );
        }
    }
}

#[tokio::test(start_paused = true)]
async fn g8_recovery_closes_connections_and_repeats_a_lost_split() {
    let engine = Engine::start(registry());
    let mut socket = Socket::open(&engine, &target("inbox", "a"), "user")
        .await
        .unwrap();
    let gone = engine.get::<Inbox>("b").resolve().await.unwrap();
    engine.stop().await;
    let mut rewrite = Rewrite::new([socket.actor.slot()].into_iter().collect(), None, engine.now());
    while let Some(batch) = rewrite.next_batch(&engine.reader()).unwrap() {
        engine.continue_from(&engine, &[batch]);
    }
    engine.begin(registry());
    assert!(socket.next().await[0].contains("1012"));
    sleep(Duration::from_secs(5)).await;
    assert_eq!(engine.records_of(gone), 0);
}

#[tokio::test(start_paused = true)]
async fn g5_sends_and_keys_of_a_destroyed_actor_are_promoted() {
    for walks in [false, true] {
        let mut world = World::new();
        // So its sends wait.
        world.0[0].set_quiet(true);
        world.0[0].restart(registry()).await;
        let inbox = world.0[0].get::<Inbox>("in").resolve().await.unwrap();
        let end = async |engine: &Engine| {
            engine
                .get::<Traveller>("a")
                .end(inbox)
                .idempotency_key("k")
                .await
                .unwrap()
        };
        end(&world.0[0]).await;
        world.copy(0, walks).await;
        world.promote(1).await;
        for _ in 0..2 {
            assert_eq!(world.0[1].get::<Inbox>("in").got().await.unwrap(), [1, 1]);
            end(&world.0[1]).await;
            sleep(Duration::from_secs(1)).await;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn g9_image_has_the_records_of_a_move_only_if_it_has_happened() {
    let mut outcomes = Vec::new();
    for batch in 0..3 {
        let world = World::new();
        let old = &world.0[0];
        let id = old.get::<Traveller>("a").resolve().await.unwrap();
        old.cut_power_at(old.committed().0 + batch, false);
        let has_moved = old
            .call_once(outgoing(Target::Id(id), CallOp::Move { region: region(1) }))
            .await
            .is_ok();
        if !has_moved {
            old.get_by_id::<Traveller>(id).destroy().await.unwrap();
        }
        assert_eq!(world.image(), [has_moved.then_some(id); 2]);
        outcomes.push((world.0[1].records_of(id), has_moved));
    }
    assert_eq!(outcomes, [(0, false), (1, false), (1, true)]);
}

#[tokio::test(start_paused = true)]
async fn g1_actor_with_too_many_records_stays_although_its_patches_do_not_count() {
    let world = World::new();
    let actor = world.0[0].get::<Traveller>("a");
    for length in [900, 5].repeat(60) {
        actor.work(length).await.unwrap();
    }
    // The limit is reached among the messages, which follow the pages.
    for first in 10..206 {
        actor.hoard(first * 100).await.unwrap();
    }
    let moved = world.0[0].ask(actor.resolve().await.unwrap(), CallOp::Move { region: region(1) });
    assert_eq!(refusal(moved.await), "actor.cannot_move");
}

#[tokio::test(start_paused = true)]
async fn g9_next_owner_does_not_promote_the_destroyed_actor_of_a_failed_move() {
    let mut world = World::new();
    let old = &world.0[0];
    let id = old.get::<Traveller>("a").resolve().await.unwrap();
    old.cut_power_at(old.committed().0 + 1, false);
    old.call_once(outgoing(Target::Id(id), CallOp::Move { region: region(1) }))
        .await
        .unwrap_err();
    old.get_by_id::<Traveller>(id).destroy().await.unwrap();
    world.copy(0, true).await;
    sleep(Duration::from_secs(5)).await;
    let new = &world.0[1];
    let writes = new
        .log()
        .into_iter()
        .flat_map(|batch| batch.mutations())
        .flatten();
    let stored = Vec::from_iter(writes.filter_map(|write| match write.write {
        clinch_storage::Write::Put(value) if RecordKind::MoveIn.has(&write.key) => Some(value),
        _ => None,
    }));
    assert_eq!(
        stored[1],
        [&stored[0][..], &[1]].concat(),
        "its source is missing"
    );
    new.stop().await;
    new.change_homes(|homes| homes.pinned.extend([("default".into(), region(1))]));
    new.begin(registry());
    sleep(Duration::from_secs(5)).await;
    assert_eq!(new.records_of(id), 0);
}
