//! Two regions have copies of each other's actors, and one of them is lost. Node 1 is in `eu`, node 2 in `us`, and node 3 only votes.

use std::sync::atomic::{AtomicUsize, Ordering};

use clinch::{Client, ClientConfig, Cluster, SystemClock};
use clinch_transport::{CertBundle, PeerId};
use clinch_types::Clock as _;
use serde_json::{Value, json};

use super::basics::{World, counters, far_calls, increment};
use super::copies::{add_to_all, keys, old};
use crate::common::{Counter, TestCluster, eventually};

const COPY: &str = "/namespaces/default/copy";
const NAMES: [&str; 2] = ["eu", "us"];

fn cluster(world: &World, index: usize) -> Cluster {
    TestCluster::node(&world.cluster, index).cluster().clone()
}

/// Waits until both regions have everything that was acknowledged before.
async fn copied(world: &World) {
    let now = SystemClock.wall().0;
    eventually("both copies are complete", || async {
        let (_, answer) = world.request("GET", COPY, &Value::Null).await;
        let copies = answer["copies"].as_array().cloned().unwrap_or_default();
        copies.len() == 2 && copies.iter().all(|copy| copy["complete"].as_u64() > Some(now))
    })
    .await;
}

/// Moves an actor, and waits until it has arrived.
async fn move_to(world: &World, from: &Cluster, key: &str, region: &str) {
    let id = from.get::<Counter>(key).existing().resolve().await.unwrap();
    let path = format!("/actors/{id}/move?region={region}");
    let (status, answer) = world.request("POST", &path, &Value::Null).await;
    assert_eq!(status, 200, "{answer}");
}

fn travellers() -> impl Iterator<Item = String> {
    (0..60).map(|number| format!("t{number}"))
}

/// Begins to move many actors, and cuts the link when some have arrived and others are on their way.
async fn cut_while_they_travel(world: &World, from: &Cluster, region: &str) {
    let arrived = AtomicUsize::new(0);
    let moves = travellers().map(|key| {
        let arrived = &arrived;
        async move {
            move_to(world, from, &key, region).await;
            arrived.fetch_add(1, Ordering::Relaxed);
        }
    });
    tokio::select! {
        _ = futures_util::future::join_all(moves) => panic!("all have arrived"),
        () = eventually("some have arrived", || async { arrived.load(Ordering::Relaxed) >= 5 }) => {}
    }
    world.set_cut(true);
}

/// `lost` and `left` are the indexes of nodes.
async fn live_on(lost: usize, left: usize) {
    let mut world = World::start(3, counters()).await;
    world.add_us().await;
    let (gone, here) = (cluster(&world, lost), cluster(&world, left));
    eventually("all nodes vote, and know the regions", || async {
        let votes = world.cluster.node(0).status()["control"]["cannotLose"] == json!([]);
        votes && [&gone, &here].iter().all(|at| at.router().maps().1.are_several())
    })
    .await;
    let special = ["went", "came", "new", "back"];
    add_to_all(&gone).await;
    for key in special.map(str::to_owned).into_iter().chain(travellers()) {
        increment(&gone, &key).await;
    }
    let own: Vec<String> = keys().map(|key| format!("own-{key}")).collect();
    for key in own.iter().map(String::as_str).chain(["guest"]) {
        increment(&here, key).await;
    }
    move_to(&world, &gone, "came", NAMES[left]).await;
    let (status, answer) = world.request("PUT", COPY, &json!({ "region": "us" })).await;
    assert_eq!(status, 200, "{answer}");
    copied(&world).await;
    // Later changes travel on their own: actors that move, and a key that is used again in the other region.
    let old_id = gone.get::<Counter>("went").existing().resolve().await.unwrap();
    move_to(&world, &gone, "went", NAMES[left]).await;
    move_to(&world, &here, "came", NAMES[lost]).await;
    move_to(&world, &gone, "back", NAMES[left]).await;
    move_to(&world, &here, "back", NAMES[lost]).await;
    let guest = here.get::<Counter>("guest").existing().resolve().await.unwrap();
    move_to(&world, &here, "guest", NAMES[lost]).await;
    gone.get::<Counter>("new").destroy().await.unwrap();
    assert_eq!(increment(&here, "new").await, 1);
    add_to_all(&gone).await;
    copied(&world).await;
    for (counter, count) in [
        (here.get::<Counter>("k1"), 2),
        (here.get_by_id::<Counter>(guest), 1),
    ] {
        let before = far_calls(&here);
        assert_eq!(counter.get_count().consistency(old()).await.unwrap(), count);
        assert_eq!(far_calls(&here), before, "the copy answers");
    }
    // This client learns of the loss later than the nodes.
    let identity = CertBundle::load(&world.cluster.certs(), &PeerId::Client("test".into())).unwrap();
    let seeds = vec![world.cluster.node(left).address().to_string()];
    let client = Client::connect(ClientConfig::new(identity, seeds)).await.unwrap();
    assert_eq!(increment(client.cluster(), "k2").await, 3);
    copied(&world).await;

    cut_while_they_travel(&world, &gone, NAMES[left]).await;
    // A handle keeps the socket of its node.
    drop(gone);
    world.cluster.stop_node(lost).await;
    world.set_cut(false);
    let body = json!({ "lost": NAMES[lost] });
    eventually("the cluster can decide", || async {
        let (status, answer) = world.request_at(left, "POST", COPY, &body).await;
        assert!(status == 200 || status == 503, "{answer}");
        status == 200
    })
    .await;
    assert_eq!(increment(client.cluster(), "late").await, 1);
    for key in travellers() {
        assert_eq!(increment(&here, &key).await, 2, "{key}");
    }
    for key in own.iter().map(String::as_str).chain(special).chain(["guest"]) {
        assert_eq!(increment(&here, key).await, 2, "{key}");
    }
    for key in keys().filter(|key| key != "k2") {
        let count = increment(&here, &key).await;
        assert_eq!(count, 3, "{key}: nothing that was copied is lost");
    }
    assert_eq!(here.get_by_id::<Counter>(old_id).increment(1).await.unwrap(), 3);
    assert_eq!(increment(&here, "later").await, 1);

    // The lost region comes back with its old data, and serves nothing of them.
    world.start_node(lost).await;
    world.cluster.ready().await;
    let back = cluster(&world, lost);
    increment(&back, "k2").await;
    for key in keys().filter(|key| key != "k2") {
        assert_eq!(increment(&back, &key).await, 4, "{key}");
    }
    assert_eq!(increment(&back, "k2").await, 5);
    for key in own.iter().map(String::as_str).chain(["came", "new", "back"]) {
        assert_eq!(increment(&back, key).await, 3, "{key}");
    }
    assert_eq!(back.get_by_id::<Counter>(old_id).increment(1).await.unwrap(), 4);
}

#[tokio::test(flavor = "multi_thread")]
async fn g1_the_actors_of_both_regions_live_on_in_the_first_one() {
    live_on(1, 0).await;
}

/// The first region knows where each key belongs. The other one does without it.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "a soak"]
async fn g1_the_actors_of_both_regions_live_on_without_the_first_one() {
    live_on(0, 1).await;
}
