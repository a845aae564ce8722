//! Connections of Rust clients and actors: typed events, actions, and the behaviour when the owner changes.

use crate::common::{HttpRequest, PATIENCE, TestCluster, eventually, fetch};
use clinch::ConnStatus;
use clinch::prelude::*;
use clinch_engine_tests::actors::room::{Clerk, Room, RoomHandle, Said};
use clinch_types::{Key, Target};
use tokio::time::timeout;

fn registry() -> Registry {
    Registry::new().actor::<Room>().actor::<Clerk>()
}

fn room_of(cluster: &Cluster, user: &str) -> RoomHandle {
    cluster
        .get::<Room>("lobby")
        .with_params(serde_json::json!({ "user": user }))
}

fn lobby() -> Target {
    Target::Key {
        namespace: "default".into(),
        name: "room".into(),
        key: Key::new(["lobby"]).expect("a short key"),
        create: None,
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "a soak"]
async fn a_connection_tells_how_it_is() {
    let mut cluster = TestCluster::start(3, registry()).await;
    cluster.settled().await;
    let outside = cluster.node(0).cluster().clone();
    let ada = room_of(&outside, "ada").connect().await.expect("a connection");
    let mut status = ada.status();
    assert_eq!(*status.borrow_and_update(), ConnStatus::Connected);
    // Without a majority the actor has no owner. After the restart it has one again.
    cluster.stop_node(1).await;
    cluster.stop_node(2).await;
    let becomes = |wanted| {
        let mut status = ada.status();
        async move {
            timeout(PATIENCE * 2, status.wait_for(|now| *now == wanted))
                .await
                .expect("in time")
                .is_ok()
        }
    };
    assert!(becomes(ConnStatus::Reconnecting).await);
    cluster.start_node(1).await;
    cluster.start_node(2).await;
    assert!(becomes(ConnStatus::Connected).await);
    // The owner keeps the reason of the close in memory, so the shard must not move now.
    cluster.settled().await;
    outside
        .get::<Room>("lobby")
        .kick("too loud".into())
        .await
        .expect("kicked");
    assert!(becomes(ConnStatus::Ended).await);
    assert_eq!(ada.ended().await.message(), "too loud");
}

#[tokio::test]
async fn g6_g8_a_connection_of_a_program_hears_everything_once_and_in_order_while_owners_die() {
    let mut cluster = TestCluster::start(3, registry()).await;
    cluster.settled().await;
    eventually("an owner is known", || async {
        cluster.owner(0, &lobby()).is_some()
    })
    .await;
    let (_, owner) = cluster.owner(0, &lobby()).expect("an owner");
    let (listens, speaks) = ((owner + 1) % 3, (owner + 2) % 3);
    let ada = room_of(cluster.node(listens).cluster(), "ada")
        .connect()
        .await
        .expect("a connection");
    let mut said = ada.on::<Said>().await.expect("a subscription");
    let speaker = cluster.node(speaks).cluster().get::<Room>("lobby");
    for number in 1..=40 {
        if number == 20 {
            cluster.stop_node(owner).await;
        }
        timeout(PATIENCE, speaker.say(format!("{number}")))
            .await
            .expect("in time")
            .expect("said");
    }
    for number in 1..=40 {
        let event = timeout(PATIENCE, said.next()).await.expect("in time");
        assert_eq!(event.expect("an event").expect("readable").number, number);
    }
    // The same connection continues. Also over the network, a response arrives after the events before it.
    for number in 41..=140 {
        assert_eq!(
            ada.say(String::new()).await.expect("said"),
            (number, "ada".into())
        );
        let event = futures_util::FutureExt::now_or_never(said.next()).expect("no wait");
        assert_eq!(event.expect("an event").expect("readable").number, number);
    }
}

#[tokio::test]
async fn the_address_of_an_actor_works_for_tools_that_know_nothing_of_keys() {
    let cluster = TestCluster::start(1, registry()).await;
    let outside = cluster.node(0).cluster();
    let gateway = cluster.node(0).gateways()[0];
    let by_key = outside.get::<Clerk>(("north", "a/b? c&d"));
    let ask = |url: String| async move {
        let path = url.strip_prefix("http://gateway").expect("the base").to_owned();
        let body = r#"{"args":[]}"#;
        let request = HttpRequest::new("POST", &path).json(body);
        fetch(gateway, request).await
    };
    let base = "http://gateway/";
    let url = clinch::gateway_url(base, &by_key, "action/heard").expect("an address");
    assert_eq!(ask(url).await, (200, r#"{"output":[]}"#.into()));
    let id = by_key.resolve().await.expect("an id");
    let url = clinch::gateway_url(base, &outside.get_by_id::<Clerk>(id), "action/heard").expect("an address");
    assert_eq!(ask(url).await.0, 200, "the same actor by its id");
    let missing = outside.get::<Clerk>(("south", "x")).existing();
    let url = clinch::gateway_url(base, &missing, "action/heard").expect("an address");
    assert_eq!(ask(url).await.0, 404, "`get` does not create an actor");
    let odd = outside.get::<Clerk>(("a,b", "", "c\\d"));
    let url = clinch::gateway_url(base, &odd, "action/heard").expect("an address");
    assert_eq!(ask(url).await.0, 200);
    odd.existing().resolve().await.expect("the actor of that key");
}
