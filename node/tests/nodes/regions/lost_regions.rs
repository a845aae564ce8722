//! Commands for a region that is lost, given at the wrong time and at the right one. Node 1 is in `eu`, node 2 in `us`.

use std::collections::BTreeSet;

use clinch::prelude::*;
use clinch::{Cluster, SystemClock};
use clinch_engine_tests::actors::visited::Room;
use clinch_types::{ActorId, Clock as _, RegionId};
use serde_json::{Value, json};

use super::basics::{World, counters, increment};
use super::copies::{add_to_all, keys};
use super::homes::two_regions;
use crate::common::{Counter, PATIENCE, eventually};

const SHOP: &str = "/namespaces/shop/copy";
const DEFAULT: &str = "/namespaces/default/copy";
const NOTHING: &Value = &Value::Null;

fn at(world: &World, index: usize) -> Cluster {
    world.cluster.node(index).cluster().clone()
}

async fn accepted(world: &World, (through, method, path): (usize, &str, &str), body: &Value) -> Value {
    let (status, answer) = world.request_at(through, method, path, body).await;
    assert_eq!(status, 200, "{method} {path}: {answer}");
    answer
}

async fn refused(world: &World, (through, method, path): (usize, &str, &str), body: &Value, reason: &str) {
    let (status, answer) = world.request_at(through, method, path, body).await;
    assert_eq!(status, 400, "{method} {path}: {answer}");
    let message = answer["message"].as_str().unwrap_or_default();
    assert!(message.contains(reason), "{method} {path}: {message}");
}

/// Asks for a copy, and waits until it has everything until now.
async fn copy(world: &World, through: usize, path: &str, region: &str) {
    accepted(world, (through, "PUT", path), &json!({ "region": region })).await;
    let now = SystemClock.wall().0;
    eventually("the copies are complete", || async {
        let answer = accepted(world, (through, "GET", path), NOTHING).await;
        let mut copies = answer["copies"].as_array().into_iter().flatten();
        copies.all(|copy| copy["complete"].as_u64() > Some(now))
    })
    .await;
}

async fn id_of(cluster: &Cluster, key: &str) -> ActorId {
    cluster.get::<Counter>(key).existing().resolve().await.unwrap()
}

async fn move_to(world: &World, id: ActorId, region: &str) {
    let path = format!("/actors/{id}/move?region={region}");
    accepted(world, (0, "POST", &path), NOTHING).await;
}

/// The ids in an answer of `GET /actors`.
async fn listed(world: &World, through: usize, query: &str) -> Vec<String> {
    let answer = accepted(
        world,
        (through, "GET", &format!("/actors?limit=1000&{query}")),
        NOTHING,
    )
    .await;
    let actors = answer["actors"].as_array().into_iter().flatten();
    actors
        .map(|actor| actor["actor_id"].as_str().unwrap().to_owned())
        .collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn g1_a_promotion_is_refused_while_the_cluster_can_see_that_it_loses_data() {
    let (mut world, eu, _) = two_regions().await;
    let (shop, half) = (eu.in_namespace("shop"), "/namespaces/half/copy");
    add_to_all(&shop).await;
    increment(&eu, "own").await;
    copy(&world, 0, SHOP, "eu").await;
    copy(&world, 0, DEFAULT, "us").await;
    let (from_eu, from_us) = (json!({ "lost": "eu" }), json!({ "lost": "us" }));
    for through in [0, 1] {
        refused(&world, (through, "POST", SHOP), &from_us, "its node 2 answers").await;
    }
    let copies = accepted(&world, (0, "GET", DEFAULT), NOTHING).await;
    let helpless: Vec<&Value> = copies["copies"]
        .as_array()
        .unwrap()
        .iter()
        .map(|copy| &copy["sourceHasMajority"])
        .collect();
    assert_eq!(helpless, [false, true], "{copies}");

    // The region is lost before the copy of a further namespace has begun.
    accepted(
        &world,
        (0, "PUT", "/namespaces"),
        &json!({ "name": "half", "region": "us" }),
    )
    .await;
    accepted(&world, (0, "PUT", half), &json!({ "region": "eu" })).await;
    world.set_cut(true);
    world.cluster.stop_node(1).await;
    refused(&world, (0, "POST", DEFAULT), &from_eu, "--from us --to eu").await;
    assert_eq!(increment(&eu, "own").await, 2);
    refused(&world, (0, "POST", half), &from_us, "is not complete").await;
    refused(&world, (0, "DELETE", SHOP), NOTHING, "may be all that is left").await;
    refused(
        &world,
        (0, "DELETE", "/cluster/regions?name=us"),
        NOTHING,
        "clinch regions promote",
    )
    .await;

    let dry = accepted(&world, (0, "GET", &format!("{SHOP}?lost=us")), NOTHING).await;
    assert!(dry["complete"].is_u64() && dry["region"] == "eu", "{dry}");
    for is_repeated in [false, true] {
        assert_eq!(
            accepted(&world, (0, "POST", SHOP), &from_us).await["repeated"],
            is_repeated
        );
        // The list waits until the copy has taken over.
        assert_eq!(
            listed(&world, 0, "namespace=shop&name=counter").await.len(),
            keys().count()
        );
    }
    assert_eq!(increment(&shop, "k1").await, 2);
    let taken = accepted(
        &world,
        (0, "POST", half),
        &json!({ "lost": "us", "incomplete": true }),
    )
    .await;
    assert!(taken["complete"].is_null(), "{taken}");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "a soak"]
async fn g2_after_the_first_region_is_given_up_each_key_has_one_actor_and_the_cluster_grows_again() {
    // Node 3 is in `asia`. Node 4 has no shards at first.
    let mut world = World::start(4, counters()).await;
    world.add_us().await;
    accepted(
        &world,
        (1, "POST", "/cluster/regions"),
        &json!({ "name": "asia", "number": 2 }),
    )
    .await;
    accepted(
        &world,
        (1, "PUT", "/namespaces"),
        &json!({ "name": "gone", "region": "eu" }),
    )
    .await;
    let (us, asia) = (at(&world, 1), at(&world, 2));
    eventually("all know the regions, and none has most votes", || async {
        let knows = |index| at(&world, index).router().maps().1.pinned.contains_key("gone");
        (0..4).all(knows) && world.cluster.node(1).status()["control"]["cannotLose"] == json!([])
    })
    .await;
    for (index, key) in [
        (0, "lost"),
        (0, "came"),
        (1, "of-us"),
        (1, "left"),
        (2, "of-asia"),
    ] {
        increment(&at(&world, index), key).await;
    }
    increment(&us.in_namespace("gone"), "k").await;
    let [lost, came, left] = [
        id_of(&us, "lost").await,
        id_of(&us, "came").await,
        id_of(&us, "left").await,
    ];
    move_to(&world, came, "asia").await;
    move_to(&world, left, "eu").await;
    let eu = "/cluster/regions?name=eu";
    refused(&world, (1, "DELETE", eu), NOTHING, "its node 1 answers").await;
    world.cluster.stop_node(0).await;
    eventually("the node is down", || async {
        world.cluster.seen(1, 1)["state"] == "down"
    })
    .await;
    refused(
        &world,
        (1, "POST", "/cluster/nodes/1/remove-dead"),
        NOTHING,
        "clinch regions remove eu",
    )
    .await;
    let losses = accepted(&world, (1, "DELETE", &format!("{eu}&dry-run=true")), NOTHING).await;
    assert_eq!(
        (&losses["emptied"], &losses["spread"]),
        (&json!(["gone"]), &json!(["default"]))
    );
    assert_eq!(accepted(&world, (1, "DELETE", eu), NOTHING).await, losses);
    eventually("all know it", || async {
        (1..4).all(|index| at(&world, index).router().maps().1.is_given_up(RegionId(0)))
    })
    .await;

    for (count, index) in (2..).zip(1..4) {
        for key in ["came", "of-us", "of-asia"] {
            assert_eq!(
                increment(&at(&world, index), key).await,
                count,
                "{key} through {index}"
            );
        }
        let ids = listed(&world, index, &format!("actor_ids={lost},{came},{left}")).await;
        assert_eq!(ids, [came.to_string()]);
    }
    let anew = keys().chain(["lost", "left"].map(str::to_owned)).map(|key| {
        let (us, asia) = (&us, &asia);
        async move {
            let counts = tokio::join!(increment(us, &key), increment(asia, &key));
            assert_eq!(
                BTreeSet::from([counts.0, counts.1]),
                BTreeSet::from([1, 2]),
                "{key}"
            );
        }
    });
    futures_util::future::join_all(anew).await;
    assert_eq!(listed(&world, 3, "name=counter").await.len(), keys().count() + 5);
    assert_eq!(increment(&asia.in_namespace("gone"), "k").await, 1);
    grow_again(&world).await;
}

/// Adds copies, a region and a shard to a cluster whose first region is given up.
async fn grow_again(world: &World) {
    copy(world, 1, DEFAULT, "asia").await;
    accepted(world, (1, "DELETE", DEFAULT), NOTHING).await;
    accepted(
        world,
        (1, "POST", "/cluster/regions"),
        &json!({ "name": "eu", "number": 3 }),
    )
    .await;
    copy(world, 1, SHOP, "eu").await;
    refused(
        world,
        (1, "POST", "/cluster/shards/0/split"),
        NOTHING,
        "was given up",
    )
    .await;
    accepted(world, (1, "POST", "/cluster/shards/65536/split"), NOTHING).await;
    // No list misses an actor at any moment of the split.
    eventually("the split has ended", || async {
        let status = world.cluster.node(1).status();
        assert_eq!(listed(world, 3, "name=counter").await.len(), keys().count() + 5);
        status["split"].is_null()
            && status["shards"]
                .as_array()
                .is_some_and(|shards| shards.len() == 7)
    })
    .await;
    assert_eq!(increment(&at(world, 3), "of-asia").await, 5);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_region_that_is_cut_off_finds_and_destroys_its_own_actors() {
    let (world, eu, us) = two_regions().await;
    for (cluster, key) in [(&us, "own"), (&eu, "came"), (&eu, "far")] {
        increment(cluster, key).await;
    }
    let [own, came, far] = [
        id_of(&eu, "own").await,
        id_of(&eu, "came").await,
        id_of(&eu, "far").await,
    ];
    move_to(&world, came, "us").await;
    world.set_cut(true);
    for id in [own, came] {
        assert_eq!(
            listed(&world, 1, &format!("actor_ids={id}")).await,
            [id.to_string()]
        );
        accepted(&world, (1, "DELETE", &format!("/actors/{id}")), NOTHING).await;
    }
    assert!(listed(&world, 1, &format!("actor_ids={own}")).await.is_empty());
    // Only the other region knows whether this one lives.
    for (method, path) in [
        ("GET", format!("/actors?actor_ids={far}")),
        ("DELETE", format!("/actors/{far}")),
    ] {
        let (status, answer) = world.request_at(1, method, &path, NOTHING).await;
        assert_eq!(status, 503, "{answer}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_actor_is_found_and_listed_at_each_moment_of_its_move() {
    let (world, eu, _) = two_regions().await;
    increment(&eu, "k").await;
    let id = id_of(&eu, "k").await;
    let moves = async {
        for region in ["us", "eu", "us", "eu"] {
            move_to(&world, id, region).await;
        }
    };
    let looks = async |through: usize, query: String| loop {
        assert_eq!(
            listed(&world, through, &query).await,
            [id.to_string()],
            "{query} through {through}"
        );
    };
    tokio::select! {
        () = moves => {}
        () = looks(0, format!("actor_ids={id}")) => {}
        () = looks(1, format!("actor_ids={id}")) => {}
        () = looks(0, "name=counter".to_owned()) => {}
        () = looks(1, "name=counter".to_owned()) => {}
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn g8_a_connection_ends_when_another_region_has_taken_its_actor_over() {
    let (world, _, us) = crate::regions::homes::two_regions_with(Registry::new().actor::<Room>()).await;
    let room = us
        .in_namespace("shop")
        .get::<Room>("a")
        .with_params(json!({ "user": "amy" }));
    let connection = room.connect().await.unwrap();
    copy(&world, 0, SHOP, "eu").await;
    world.set_cut(true);
    accepted(&world, (0, "POST", SHOP), &json!({ "lost": "us" })).await;
    world.set_cut(false);
    let reason = tokio::time::timeout(PATIENCE, connection.ended())
        .await
        .expect("it ends");
    assert!(reason.is("actor", "connection_ended"), "{reason}");
}
