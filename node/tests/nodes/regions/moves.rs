//! Connections, requests and background work of an actor that moves to another region.

use std::cell::Cell;
use std::sync::atomic::{AtomicUsize, Ordering};

use clinch::prelude::*;
use clinch_client::RoutedCall;
use clinch_engine_tests::actors::visited::Room;
use clinch_engine_tests::socket::{Socket, target};
use clinch_types::{CallOp, Dedup, RegionId, RequestId, SessionId, Target};
use futures_util::{StreamExt as _, stream};
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::basics::World;
use crate::common::{Counter, PATIENCE, eventually};

#[derive(Event)]
struct Moved(String);

#[derive(Default, Serialize, Deserialize)]
struct Cursor(u32);

#[clinch::actor(name = "cursor", events(Moved), durability = "may lose 10s")]
impl Cursor {
    #[action]
    fn step(&mut self, c: &Ctx<Self>) {
        self.0 += 1;
        c.broadcast(Moved(self.0.to_string()));
    }
}

/// How often the `run` hook of the keeper has begun.
static RUNS: AtomicUsize = AtomicUsize::new(0);

#[derive(Default, Serialize, Deserialize)]
struct Keeper;

#[clinch::actor(name = "keeper", sleep_after = "never")]
impl Keeper {
    #[hook]
    async fn run(c: Ctx<Self>) -> Result<()> {
        RUNS.fetch_add(1, Ordering::Relaxed);
        c.cancelled().await;
        Ok(())
    }
}

#[derive(Default, Serialize, Deserialize)]
struct Crate;

#[clinch::actor(name = "crate", events(Moved))]
impl Crate {
    /// Stores 50 KB, and sends 25 KB to its connections.
    #[action]
    fn fill(&mut self, c: &Ctx<Self>, part: u32) -> Result<()> {
        c.broadcast(Moved("x".repeat(25_000)));
        c.kv().put_bytes(part.to_string(), vec![0; 50_000])
    }
}

async fn two_regions(registry: Registry) -> (World, Cluster) {
    let world = World::start(2, registry).await;
    world.add_us().await;
    eventually("both nodes know that `us` has shards", || async {
        (0..2).all(|node| {
            world
                .cluster
                .node(node)
                .cluster()
                .router()
                .maps()
                .1
                .has_shards_in(RegionId(1))
        })
    })
    .await;
    let eu = world.cluster.node(0).cluster().clone();
    (world, eu)
}

async fn move_to(world: &World, actor: &Target, region: &str) {
    let Target::Id(id) = actor else {
        panic!("no id: {actor:?}")
    };
    let path = format!("/actors/{id}/move?region={region}");
    let (status, answer) = world.request("POST", &path, &Value::Null).await;
    assert_eq!(status, 200, "{answer}");
}

#[tokio::test(flavor = "multi_thread")]
async fn g8_connections_move_with_their_actor_and_keep_their_order() {
    let (world, eu) = two_regions(Registry::new().actor::<Room>()).await;
    let (room, us) = (target("room", "a"), world.cluster.node(1).cluster());
    let mut amy = Socket::open(&eu, &room, "amy").await.unwrap();
    amy.subscribe("said").await.unwrap();
    assert_eq!(amy.next().await, ["said:welcome amy, 1 here"]);
    let bob = Socket::open(us, &room, "bob").await.unwrap();
    let is_over = Cell::new(false);
    let travel = async {
        for region in ["us", "eu", "us"] {
            move_to(&world, &bob.actor, region).await;
        }
        is_over.set(true);
    };
    let speak = async {
        let numbers = (0..).take_while(|_| !is_over.get());
        let calls = stream::iter(numbers).map(|n: u32| bob.act("say", [n.to_string()]));
        let counts: Vec<u64> = calls
            .buffered(4)
            .map(|said| said.unwrap().0.as_u64().unwrap())
            .collect()
            .await;
        assert!(
            counts.is_sorted_by(|a, b| a + 1 == *b),
            "the state of the connection: {counts:?}"
        );
        bob.act("say", ["the end"]).await.unwrap();
        counts.len()
    };
    let listen = async {
        let mut heard: Vec<String> = Vec::new();
        while heard.pop_if(|text| text == "said:the end").is_none() {
            heard.extend(amy.next().await);
        }
        heard
    };
    let all = async { tokio::join!(travel, speak, listen) };
    let ((), said, heard) = tokio::time::timeout(PATIENCE * 2, all).await.unwrap();
    assert_eq!(heard, Vec::from_iter((0..said).map(|n| format!("said:{n}"))));
    bob.leave().await;
    assert_eq!(eu.get::<Room>("a").log().await.unwrap(), ["+amy", "+bob", "-bob"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn connections_whose_events_are_not_stored_are_closed_once() {
    let (world, eu) = two_regions(Registry::new().actor::<Cursor>()).await;
    let cursor = target("cursor", "a");
    let mut amy = Socket::open(&eu, &cursor, "amy").await.unwrap();
    let actor = amy.actor.clone();
    tokio::join!(move_to(&world, &actor, "us"), async {
        assert_eq!(amy.next().await, ["close:1012:the actor moves to another region"]);
        amy.leave().await;
    });
    let mut amy = Socket::open(&eu, &cursor, "amy").await.unwrap();
    // A gateway begins with the epoch of its first answer.
    amy.epoch = amy.subscribe("moved").await.unwrap().meta.epoch;
    eu.get::<Cursor>("a").step().await.unwrap();
    assert_eq!(amy.next().await, ["moved:1"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_actor_that_is_too_large_with_its_connections_moves_without_them() {
    let (world, eu) = two_regions(Registry::new().actor::<Crate>()).await;
    let mut amy = Socket::open(&eu, &target("crate", "a"), "amy").await.unwrap();
    amy.subscribe("moved").await.unwrap();
    for part in 0..120 {
        eu.get::<Crate>("a").fill(part).await.unwrap();
    }
    let actor = amy.actor.clone();
    tokio::join!(move_to(&world, &actor, "us"), async {
        assert_eq!(
            amy.take(121).await[120],
            "close:1012:the actor moves to another region"
        );
        amy.leave().await;
    });
}

#[tokio::test(flavor = "multi_thread")]
async fn the_run_hook_goes_on_in_the_new_region_without_a_call() {
    let (world, eu) = two_regions(Registry::new().actor::<Keeper>()).await;
    let keeper = Target::Id(eu.get::<Keeper>("a").resolve().await.unwrap());
    eventually("it runs", || async { RUNS.load(Ordering::Relaxed) == 1 }).await;
    move_to(&world, &keeper, "us").await;
    eventually("it runs again", || async { RUNS.load(Ordering::Relaxed) == 2 }).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn g5_a_late_copy_of_a_request_does_not_run_again_in_the_new_region() {
    let (world, eu) = two_regions(Registry::new().actor::<Counter>()).await;
    let us = world.cluster.node(1).cluster();
    // Each request acknowledges those before it.
    let increment = |seq| {
        let op = CallOp::Action {
            name: "increment".into(),
            args: clinch::encode(&[1]).unwrap(),
        };
        let mut call = RoutedCall::new(target("counter", "a"), op);
        call.request.id = RequestId {
            session: SessionId(7),
            seq,
        };
        call.request.dedup = Dedup::Send;
        call
    };
    eu.router().call(increment(1)).await.unwrap();
    let second = eu.router().call(increment(2)).await.unwrap();
    move_to(&world, &Target::Id(second.meta.actor), "us").await;
    let late = us.router().call(increment(1)).await.unwrap_err().to_string();
    assert!(late.contains("acknowledged before"), "{late}");
    assert_eq!(us.router().call(increment(2)).await.unwrap(), second);
    assert_eq!(us.get::<Counter>("a").get_count().await.unwrap(), 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn find_returns_each_actor_once_wherever_it_was_created_and_has_moved() {
    let (world, eu) = two_regions(Registry::new().actor::<Counter>()).await;
    for number in 0..24 {
        let near = world.cluster.node(number % 2).cluster();
        near.get::<Counter>(number.to_string())
            .increment(1)
            .await
            .unwrap();
    }
    let ids = || async {
        let found = eu.find::<Counter>().eq("count", 1).all().await.unwrap();
        let mut ids = Vec::from_iter(found.iter().map(|actor| actor.id));
        ids.sort();
        ids
    };
    let before = ids().await;
    assert_eq!(
        (before.len(), before[0].region(), before[23].region()),
        (24, RegionId(0), RegionId(1))
    );
    for (index, region) in [(0, "us"), (11, "us"), (12, "eu"), (23, "eu")] {
        move_to(&world, &Target::Id(before[index]), region).await;
    }
    eventually("both regions have ended the moves", || async {
        ids().await == before
    })
    .await;
}
