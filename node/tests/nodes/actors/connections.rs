//! Connections and events: the behaviour when the owner or the gateway fails.

use std::time::Duration;

use crate::common::{PATIENCE, TestCluster, eventually};
use clinch::prelude::*;
use clinch_engine_tests::actors::visited::{Raw, Room};
use clinch_engine_tests::socket::{Socket, refusal, target};
use serde_json::json;

fn registry() -> Registry {
    Registry::new().actor::<Room>().actor::<Raw>()
}

async fn log(cluster: &TestCluster, key: &str) -> Vec<String> {
    cluster
        .node(0)
        .cluster()
        .get::<Room>(key)
        .log()
        .await
        .expect("the log")
}

#[tokio::test(flavor = "multi_thread")]
async fn g8_no_event_is_lost_or_doubled_when_the_owner_goes() {
    let mut cluster = TestCluster::start(3, registry()).await;
    cluster.settled().await;
    let room = target("room", "a");
    let (_, owner) = cluster.owner(0, &room).expect("an owner");
    let gateway = (owner + 1) % 3;
    let speaker = (owner + 2) % 3;
    let mut amy = Socket::open(cluster.node(gateway).cluster(), &room, "amy")
        .await
        .unwrap();
    amy.subscribe("said").await.unwrap();
    amy.next().await;
    let bob = Socket::open(cluster.node(speaker).cluster(), &room, "bob")
        .await
        .unwrap();
    bob.act("say", ("0",)).await.unwrap();
    bob.act("say", ("1",)).await.unwrap();
    assert_eq!(amy.take(2).await, ["said:0", "said:1"]);
    // These events are committed but not fetched when the owner stops: the next owner delivers them.
    for number in 2..5 {
        bob.act("say", (number.to_string(),)).await.unwrap();
    }
    // Events from before the end of a subscription must still be delivered, by any owner.
    amy.listen("said", false).await.unwrap();
    bob.act("say", ("to nobody",)).await.unwrap();
    amy.listen("said", true).await.unwrap();
    cluster.stop_node(owner).await;
    for number in 5..8 {
        let (said, _) = bob.act("say", (number.to_string(),)).await.unwrap();
        assert_eq!(said, number + 2, "the state of the connection is unchanged");
    }
    let told = tokio::time::timeout(PATIENCE, amy.take(6))
        .await
        .expect("the events");
    let expected: Vec<String> = (2..8).map(|number| format!("said:{number}")).collect();
    assert_eq!(told, expected);
    assert_eq!(amy.act("users", ()).await.unwrap().0, json!(["amy", "bob"]));
    let none = tokio::time::timeout(Duration::from_millis(300), amy.next()).await;
    assert!(none.is_err(), "an event came twice: {none:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn g8_connection_ended_by_its_actor_gets_all_events_after_an_owner_change() {
    let mut cluster = TestCluster::start(3, registry()).await;
    cluster.settled().await;
    let room = target("room", "a");
    let (_, owner) = cluster.owner(0, &room).expect("an owner");
    let (gateway, speaker) = ((owner + 1) % 3, (owner + 2) % 3);
    let mut bob = Socket::open(cluster.node(gateway).cluster(), &room, "bob")
        .await
        .unwrap();
    bob.subscribe("said").await.unwrap();
    bob.next().await;
    let amy = Socket::open(cluster.node(speaker).cluster(), &room, "amy")
        .await
        .unwrap();
    amy.act("say", ("one",)).await.unwrap();
    assert_eq!(amy.act("kick", ("bob", "too loud")).await.unwrap().0, 1);
    // Wait for the end of Bob's connection, which is a separate turn. Later events are not for Bob.
    eventually("he has left", || async {
        log(&cluster, "a").await == ["+bob", "+amy", "-bob"]
    })
    .await;
    amy.act("say", ("he was",)).await.unwrap();
    cluster.stop_node(owner).await;
    let told = tokio::time::timeout(PATIENCE, bob.take(2)).await;
    assert_eq!(told.expect("his events"), ["said:one", "close:1000:too loud"]);
    assert_eq!(
        refusal(bob.poll().await),
        "actor.connection_ended",
        "all items are delivered"
    );
    let rooms = cluster.node(gateway).cluster().get::<Room>("a");
    let left = rooms.log().await.expect("the log");
    assert_eq!(left.iter().filter(|line| *line == "-bob").count(), 1, "{left:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn g8_a_connection_that_ended_long_ago_gets_no_events_rather_than_a_part() {
    let mut cluster = TestCluster::start(3, registry()).await;
    cluster.settled().await;
    let room = target("room", "a");
    let (_, owner) = cluster.owner(0, &room).expect("an owner");
    let (gateway, speaker) = ((owner + 1) % 3, (owner + 2) % 3);
    let mut bob = Socket::open(cluster.node(gateway).cluster(), &room, "bob")
        .await
        .unwrap();
    bob.subscribe("said").await.unwrap();
    bob.next().await;
    let mut amy = Socket::open(cluster.node(speaker).cluster(), &room, "amy")
        .await
        .unwrap();
    amy.subscribe("said").await.unwrap();
    amy.next().await;
    amy.act("say", ("one",)).await.unwrap();
    amy.act("kick", ("bob", "too loud")).await.unwrap();
    // More events than the store keeps for redelivery; the ones that he has not fetched are the oldest.
    let text = "x".repeat(512 << 10);
    for _ in 0..68 {
        amy.act("say", (text.as_str(),)).await.unwrap();
        amy.next().await;
    }
    cluster.stop_node(owner).await;
    assert_eq!(refusal(bob.poll().await), "actor.connection_ended");
}
