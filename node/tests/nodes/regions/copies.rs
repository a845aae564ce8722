//! Copies of a namespace in another region. Node 1 is in `eu`, node 2 in `us`, and the namespace `shop` lives in `us`.

use std::time::Duration;

use clinch::StorageEngine;
use clinch::{Cluster, Consistency, SystemClock};
use clinch_types::{Clock as _, RegionId};
use serde_json::{Value, json};

use super::basics::{World, far_calls, increment, unpack};
use super::homes::two_regions;
use crate::common::{Counter, PATIENCE, eventually};

const EU: RegionId = RegionId(0);
const KEYS: usize = 30;

pub(crate) fn old() -> Consistency {
    Consistency::stale(PATIENCE)
}

/// Copies `shop` to `eu`, and waits until the copy has everything until now.
async fn copy(world: &World) -> Value {
    let (status, answer) = world
        .request("PUT", "/namespaces/shop/copy", &json!({ "region": "eu" }))
        .await;
    assert_eq!(status, 200, "{answer}");
    caught_up(world).await
}

/// Waits until the copy has everything that was acknowledged before.
async fn caught_up(world: &World) -> Value {
    let now = SystemClock.wall().0;
    let seen = || async {
        world
            .request("GET", "/namespaces/shop/copy", &Value::Null)
            .await
            .1
    };
    eventually("the copy is complete", || async {
        seen().await["complete"].as_u64().is_some_and(|at| at > now)
    })
    .await;
    seen().await
}

pub(crate) fn keys() -> impl Iterator<Item = String> {
    (0..KEYS).map(|number| format!("k{number}"))
}

pub(crate) async fn add_to_all(shop: &Cluster) {
    for key in keys() {
        increment(shop, &key).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_copy_in_another_region_answers_reads_that_may_be_old() {
    let (world, eu, us) = two_regions().await;
    let (eu, us) = (eu.in_namespace("shop"), us.in_namespace("shop"));
    add_to_all(&us).await;
    let copy = copy(&world).await;
    assert_eq!(
        (&copy["region"], &copy["namespace"]),
        (&json!("eu"), &json!("shop"))
    );
    // Created, changed and destroyed after the first copy.
    add_to_all(&us).await;
    increment(&us, "new").await;
    us.get::<Counter>("k0").destroy().await.unwrap();
    caught_up(&world).await;
    for key in keys().skip(1) {
        let before = far_calls(&eu);
        let counter = eu.get::<Counter>(&key);
        assert_eq!(counter.get_count().consistency(old()).await.unwrap(), 2, "{key}");
        assert_eq!(far_calls(&eu), before, "{key} is read in its own region");
        assert_eq!(counter.get_count().await.unwrap(), 2);
    }
    let id = us.get::<Counter>("new").existing().resolve().await.unwrap();
    let before = far_calls(&eu);
    assert_eq!(
        eu.get_by_id::<Counter>(id)
            .get_count()
            .consistency(old())
            .await
            .unwrap(),
        1
    );
    assert_eq!(far_calls(&eu), before, "also by id");
    let gone = eu
        .get::<Counter>("k0")
        .existing()
        .get_count()
        .consistency(old())
        .await;
    assert!(gone.unwrap_err().is("actor", "not_found"));
    // Without the copy, the same reads go to the actor.
    let (status, answer) = world
        .request("DELETE", "/namespaces/shop/copy", &Value::Null)
        .await;
    assert_eq!(status, 200, "{answer}");
    eventually("reads go to the actor", || async {
        let before = far_calls(&eu);
        let read = eu.get::<Counter>("k1").get_count().consistency(old()).await;
        assert_eq!(read.unwrap(), 2);
        far_calls(&eu) > before
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn g1_a_copy_takes_over_from_a_lost_region_which_serves_nothing_of_it_later() {
    let (mut world, eu, us) = two_regions().await;
    let (eu, shop) = (eu.in_namespace("shop"), us.in_namespace("shop"));
    drop(us);
    add_to_all(&shop).await;
    let id = shop.get::<Counter>("k3").existing().resolve().await.unwrap();
    copy(&world).await;
    add_to_all(&shop).await;
    caught_up(&world).await;
    // A handle keeps the socket of its node.
    drop(shop);
    world.cluster.stop_node(1).await;
    let lost = json!({ "lost": "us" });
    let (status, answer) = world.request("POST", "/namespaces/shop/copy", &lost).await;
    assert_eq!(status, 200, "{answer}");
    for key in keys() {
        assert_eq!(
            increment(&eu, &key).await,
            3,
            "{key}: nothing that was copied is lost"
        );
    }
    assert_eq!(
        eu.get_by_id::<Counter>(id).increment(1).await.unwrap(),
        4,
        "the old id leads to the actor"
    );
    assert_eq!(increment(&eu, "later").await, 1);
    // The lost region comes back with its old data.
    world.start_node(1).await;
    world.cluster.ready().await;
    let back = world.cluster.node(1).cluster().in_namespace("shop");
    for key in keys().filter(|key| key != "k3") {
        assert_eq!(increment(&back, &key).await, 4, "{key} is served in eu only");
    }
    assert_eq!(back.get_by_id::<Counter>(id).increment(1).await.unwrap(), 5);
    let again = eu.get::<Counter>("k5").existing().resolve().await.unwrap();
    assert_ne!(again.region(), EU, "actors keep their ids");
    let again = back.get::<Counter>("fresh").in_region(EU).increment(1);
    assert_eq!(
        tokio::time::timeout(Duration::from_secs(20), again)
            .await
            .unwrap()
            .unwrap(),
        1
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_call_that_waits_for_a_lost_region_goes_on_to_the_copy_that_takes_over() {
    let (mut world, eu, _) = two_regions().await;
    let counter = eu.in_namespace("shop").get::<Counter>("k");
    counter.increment(1).await.unwrap();
    copy(&world).await;
    world.cluster.stop_node(1).await;
    eventually("calls are not sent any more", || async {
        counter.get_count().await.is_err_and(|error| !error.is_perhaps())
    })
    .await;
    let lost = json!({ "lost": "us" });
    let (count, (status, answer)) = tokio::join!(
        counter.increment(1).timeout(PATIENCE).into_future(),
        world.request("POST", "/namespaces/shop/copy", &lost)
    );
    assert_eq!(status, 200, "{answer}");
    assert_eq!(count.unwrap(), 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_copy_that_makes_no_sense_is_refused_with_the_reason() {
    let (world, ..) = two_regions().await;
    let refused = |path: &'static str, body: Value| {
        let world = &world;
        async move {
            let (status, answer) = world.request("PUT", path, &body).await;
            assert_eq!(status, 400, "{answer}");
            answer["message"].as_str().unwrap_or_default().to_owned()
        }
    };
    for (path, region, said) in [
        (
            "/namespaces/shop/copy",
            "us",
            "it lives in region us, choose another one",
        ),
        (
            "/namespaces/shop/copy",
            "mars",
            "the regions of this cluster are eu, us",
        ),
        ("/namespaces/none/copy", "us", "no namespace \"none\""),
    ] {
        let message = refused(path, json!({ "region": region })).await;
        assert!(message.contains(said), "{message}");
    }
    let (status, answer) = world
        .request("POST", "/namespaces/shop/copy", &json!({ "lost": "us" }))
        .await;
    assert_eq!(status, 400, "{answer}");
    assert!(
        answer["message"]
            .as_str()
            .unwrap_or_default()
            .contains("it has no copy"),
        "{answer}"
    );
    let (status, answer) = world
        .request("DELETE", "/namespaces/none/copy", &Value::Null)
        .await;
    assert_eq!(status, 400, "{answer}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_change_that_the_cluster_has_already_is_answered_at_once() {
    let (world, ..) = two_regions().await;
    let path = "/namespaces/shop/copy";
    for (method, body) in [
        ("DELETE", Value::Null),
        ("PUT", json!({ "region": "eu" })),
        ("PUT", json!({ "region": "eu" })),
        ("DELETE", Value::Null),
        ("DELETE", Value::Null),
    ] {
        // Half of the time after which the gateway answers although it does not know the change.
        let answer = tokio::time::timeout(Duration::from_secs(5), world.request(method, path, &body));
        let (status, answer) = answer.await.unwrap_or_else(|_| panic!("{method} {body} waits"));
        assert_eq!(status, 200, "{answer}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_folders_of_a_cluster_with_a_copy_open_whole() {
    a_copy_opens_whole(StorageEngine::Auto).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_folders_of_a_cluster_with_a_copy_open_whole_with_redb() {
    a_copy_opens_whole(StorageEngine::Redb).await;
}

async fn a_copy_opens_whole(engine: StorageEngine) {
    let mut world = World::prepare(2, clinch::cli::actors::registry());
    world.cluster.tuning.storage.engine = engine;
    let folder = world.cluster.dir.path().join("released");
    unpack("copies.tar.gz", &folder);
    for (number, config) in (1..).zip(&mut world.cluster.configs) {
        config.data_dir = folder.join(format!("node-{number}/data"));
    }
    let layout = std::fs::read_to_string(folder.join("node-1/data/layout")).unwrap();
    assert_eq!(layout, "5");
    world.start_all().await;
    let eu = world.cluster.node(0).cluster().clone();
    caught_up(&world).await;
    for number in 0..10_i64 {
        let shop = eu.in_namespace("shop").raw("counter", format!("c{number}"));
        let before = far_calls(&eu);
        let copied = shop
            .action::<i64>("getCount", ())
            .consistency(old())
            .await
            .unwrap();
        assert_eq!(far_calls(&eu), before, "counter {number} is read from the copy");
        assert_eq!(copied, number + 1, "counter {number}");
        assert_eq!(shop.action::<i64>("increment", (1,)).await.unwrap(), number + 2);
        let count = eu
            .raw("counter", format!("d{number}"))
            .action::<i64>("getCount", ())
            .await;
        assert_eq!(count.unwrap(), number + 2);
    }
    world.key_counts_once().await;
}
