//! Keys in a cluster whose namespaces span regions: each is one actor in all of them.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use clinch::prelude::*;
use clinch::{Client, ClientConfig};
use clinch_transport::{CertBundle, PeerId};
use clinch_types::{ActorId, CallRequest, RegionId, RequestId, SessionId, Target};
use serde_json::{Value, json};
use tokio::time::Instant;

use super::basics::{World, counters, far_calls, increment};
use crate::common::{Counter, RawClient, TestCluster, eventually, request_for};

const EU: RegionId = RegionId(0);
const US: RegionId = RegionId(1);

/// Node 1 is in `eu`, which knows the region of each key. Node 2 is in `us`.
pub(crate) async fn two_regions() -> (World, Cluster, Cluster) {
    two_regions_with(counters()).await
}

/// As [`two_regions`], with other actors.
pub(crate) async fn two_regions_with(registry: Registry) -> (World, Cluster, Cluster) {
    let world = World::start(2, registry).await;
    world.add_us().await;
    let cluster = |world: &World, index| TestCluster::node(&world.cluster, index).cluster().clone();
    let (eu, us) = (cluster(&world, 0), cluster(&world, 1));
    eventually("both nodes know the regions", || async {
        [&eu, &us].iter().all(|at| at.router().maps().1.are_several())
    })
    .await;
    (world, eu, us)
}

async fn home(cluster: &Cluster, key: &str) -> RegionId {
    let found = cluster.get::<Counter>(key).existing().resolve().await;
    found.expect("it exists").region()
}

#[tokio::test(flavor = "multi_thread")]
async fn g2_a_key_is_one_actor_in_all_regions() {
    let (_world, eu, us) = two_regions().await;
    // Both regions create the same keys at the same moment.
    let both = (0..40).map(|number| {
        let (eu, us, key) = (&eu, &us, format!("k{number}"));
        async move {
            let counts = tokio::join!(increment(eu, &key), increment(us, &key));
            assert_eq!(
                BTreeSet::from([counts.0, counts.1]),
                BTreeSet::from([1, 2]),
                "{key}"
            );
            assert_eq!(home(eu, &key).await, home(us, &key).await);
        }
    });
    futures_util::future::join_all(both).await;
    // Each lives where it was created, and is called from there without the other region.
    assert_eq!(
        (increment(&us, "mine").await, increment(&eu, "yours").await),
        (1, 1)
    );
    assert_eq!((home(&eu, "mine").await, home(&us, "yours").await), (US, EU));
    for (cluster, key) in [(&us, "mine"), (&eu, "yours")] {
        let before = far_calls(cluster);
        increment(cluster, key).await;
        assert_eq!(far_calls(cluster), before, "{key} is called in its region");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_region_asks_the_first_one_only_once_for_a_key_in_a_third_one() {
    let mut world = World::start(3, counters()).await;
    world.add_us().await;
    let asia = json!({ "name": "asia", "number": 2 });
    let (status, answer) = world.request("POST", "/cluster/regions", &asia).await;
    assert_eq!(status, 200, "{answer}");
    eventually("all nodes know the regions", || async {
        let knows = |index| world.cluster.node(index).cluster().router().maps().1.slots.len() == 2;
        (0..3).all(knows)
    })
    .await;
    world.cluster.ready().await;
    let client_in_us = async || {
        let identity = CertBundle::load(&world.cluster.certs(), &PeerId::Client("test".into())).unwrap();
        let seeds = vec![world.cluster.node(1).address().to_string()];
        Client::connect(ClientConfig::new(identity, seeds)).await.unwrap()
    };
    let (first, second) = (client_in_us().await, client_in_us().await);
    assert_eq!(increment(world.cluster.node(2).cluster(), "a").await, 1);
    assert_eq!(increment(first.cluster(), "a").await, 2);
    world.cluster.stop_node(0).await;
    assert_eq!(increment(second.cluster(), "a").await, 3);
    assert_eq!(increment(world.cluster.node(1).cluster(), "a").await, 4);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_caller_chooses_the_region_of_a_new_actor() {
    let (world, eu, us) = two_regions().await;
    let far = eu.get::<Counter>("far").in_region(US);
    assert_eq!(far.increment(1).await.unwrap(), 1);
    assert_eq!(home(&us, "far").await, US);
    // The wish only counts for a new actor.
    assert_eq!(
        us.get::<Counter>("far").in_region(EU).increment(1).await.unwrap(),
        2
    );
    assert_eq!(home(&eu, "far").await, US);
    // After its end, the key is free for each region. Everybody finds the new actor.
    for (region, count) in [(EU, 1), (US, 1), (EU, 1)] {
        far.destroy().await.unwrap();
        let missing = eu.get::<Counter>("far").existing().get_count().await;
        assert!(missing.unwrap_err().is("actor", "not_found"));
        assert_eq!(
            us.get::<Counter>("far")
                .in_region(region)
                .increment(1)
                .await
                .unwrap(),
            count
        );
        assert_eq!((home(&eu, "far").await, home(&us, "far").await), (region, region));
    }
    let nowhere = eu.get::<Counter>("far").in_region(RegionId(9)).get_count().await;
    let said = nowhere.unwrap_err().to_string();
    assert!(
        said.contains("region 9 has no shards") && said.contains("eu, us"),
        "{said}"
    );
    let pinned = eu
        .in_namespace("shop")
        .get::<Counter>("a")
        .in_region(EU)
        .get_count()
        .await;
    let said = pinned.unwrap_err().to_string();
    assert!(
        said.contains("all actors of this namespace live in one region"),
        "{said}"
    );
    // A program outside of the cluster is in the region of its first seed, unless it chooses.
    let client = async |seed: usize, region: Option<RegionId>| {
        let identity = CertBundle::load(&world.cluster.certs(), &PeerId::Client("test".into())).unwrap();
        let seeds = vec![world.cluster.node(seed).address().to_string()];
        let config = ClientConfig {
            region,
            ..ClientConfig::new(identity, seeds)
        };
        Client::connect(config).await.unwrap()
    };
    for (number, (seed, region, expected)) in [(0, None, EU), (1, None, US), (1, Some(EU), EU)]
        .into_iter()
        .enumerate()
    {
        let (client, key) = (client(seed, region).await, format!("outside{number}"));
        increment(client.cluster(), &key).await;
        assert_eq!(home(&eu, &key).await, expected, "{key}");
    }
    // A program that knows no regions yet asks the first region. A node there carries its calls.
    increment(&us, "old").await;
    let raw = RawClient::new(&world.cluster);
    let request = RequestId {
        session: SessionId(77),
        seq: 1,
    };
    let target = Target::Key {
        namespace: "default".into(),
        name: "counter".into(),
        key: clinch_types::Key::new(["old"]).unwrap(),
        create: None,
    };
    let request = CallRequest {
        target,
        ..request_for("old", "increment", (1,), request)
    };
    for _ in 0..2 {
        let reply = raw.call(world.cluster.node(0).address(), &request).await.unwrap();
        assert_eq!((reply.meta.actor.region(), reply.meta.version.0), (US, 3));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn lists_and_the_http_api_know_the_region_of_an_actor() {
    let (world, eu, us) = two_regions().await;
    for number in 0..12 {
        increment(if number % 2 == 0 { &eu } else { &us }, &format!("k{number}")).await;
    }
    let list = async |more: &str| -> Vec<(String, String)> {
        let (mut found, mut cursor) = (Vec::new(), String::new());
        loop {
            let path = format!("/actors?name=counter&limit=5&cursor={cursor}{more}");
            let (status, page) = world.request("GET", &path, &Value::Null).await;
            assert_eq!(status, 200, "{page}");
            let text = |actor: &Value, name: &str| actor[name].as_str().unwrap_or_default().to_owned();
            let actors = page["actors"].as_array().unwrap().iter();
            found.extend(actors.map(|actor| (text(actor, "key"), text(actor, "datacenter"))));
            match page["pagination"]["cursor"].as_str() {
                Some(next) => cursor = next.to_owned(),
                None => return found,
            }
        }
    };
    let all = list("").await;
    assert_eq!(all.len(), 12, "{all:?}");
    assert_eq!(
        all.iter().collect::<BTreeSet<_>>().len(),
        12,
        "each once: {all:?}"
    );
    let far = list("&region=us").await;
    assert!(
        far.len() == 6 && far.iter().all(|(_, region)| region == "us"),
        "{far:?}"
    );
    let (status, answer) = world
        .request("GET", "/actors?name=counter&region=mars", &Value::Null)
        .await;
    assert!(
        status == 400 && answer["message"].as_str().unwrap().contains("mars"),
        "{answer}"
    );
    // As the clients create an actor in a region.
    let body = json!({ "name": "counter", "key": "chosen", "datacenter": "us", "crash_policy": "sleep" });
    let (status, answer) = world.request("PUT", "/actors", &body).await;
    assert_eq!(
        (status, &answer["actor"]["datacenter"]),
        (200, &json!("us")),
        "{answer}"
    );
    let id: ActorId = answer["actor"]["actor_id"].as_str().unwrap().parse().unwrap();
    assert_eq!(id.region(), US);
    let path = "/gateway/counter/action/getCount?rvt-namespace=default&rvt-method=get&rvt-key=chosen";
    let (status, answer) = world.request("POST", path, &json!({ "args": [] })).await;
    assert_eq!((status, &answer["output"]), (200, &json!(0)), "{answer}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_region_that_is_cut_off_serves_its_keys_and_says_why_it_creates_none() {
    let (world, eu, us) = two_regions().await;
    assert_eq!((increment(&us, "a").await, increment(&eu, "b").await), (1, 1));
    // Another region has had the actor before, and this node has called it there.
    increment(&us, "back").await;
    increment(&eu, "back").await;
    let id = eu.get::<Counter>("back").resolve().await.unwrap();
    let (status, answer) = world
        .request_at(1, "POST", &format!("/actors/{id}/move?region=eu"), &Value::Null)
        .await;
    assert_eq!(status, 200, "{answer}");
    world.set_cut(true);
    eventually("the cut is noticed", || async {
        let count = us.get::<Counter>("b").get_count();
        count.timeout(Duration::from_millis(500)).await.is_err()
    })
    .await;
    for count in 2..10 {
        assert_eq!(
            (increment(&us, "a").await, increment(&eu, "b").await),
            (count, count)
        );
    }
    assert_eq!(
        increment(&eu, "new").await,
        1,
        "the first region asks no other one"
    );
    assert_eq!(increment(&eu, "back").await, 3, "it is near now");
    let path = "/gateway/counter/action/getCount?rvt-namespace=default&rvt-method=getOrCreate&rvt-runner=default&rvt-key=c";
    let begun = Instant::now();
    let (status, answer) = world.request_at(1, "POST", path, &json!({ "args": [] })).await;
    let said = answer["message"].as_str().unwrap_or_default();
    assert!(status == 503 || status == 504, "{status} {answer}");
    assert!(
        said.contains("region us does not know this key") && said.contains("region eu"),
        "{said}"
    );
    assert!(begun.elapsed() < Duration::from_secs(5), "{:?}", begun.elapsed());
    world.set_cut(false);
    eventually("the regions hear each other", || async {
        let count = us.get::<Counter>("new").get_count();
        count
            .timeout(Duration::from_secs(5))
            .await
            .is_ok_and(|count| count == 1)
    })
    .await;
    assert_eq!(home(&us, "new").await, EU);
}

#[tokio::test(flavor = "multi_thread")]
async fn g2_g5_an_actor_moves_with_all_that_it_has_while_it_is_called() {
    let (world, eu, us) = two_regions().await;
    let id = eu.get::<Counter>("nomad").resolve().await.unwrap();
    let is_over = Arc::new(AtomicBool::new(false));
    let loads = [eu.clone(), us.clone(), eu.clone()]
        .into_iter()
        .enumerate()
        .map(|(number, cluster)| {
            let is_over = is_over.clone();
            tokio::spawn(async move {
                let mut calls = 0;
                while !is_over.load(Ordering::Relaxed) {
                    let counter = match number {
                        2 => cluster.get_by_id::<Counter>(id),
                        _ => cluster.get::<Counter>("nomad"),
                    };
                    counter.increment(1).await.expect("no call fails");
                    calls += 1;
                }
                calls
            })
        });
    let loads: Vec<_> = loads.collect();
    for region in ["us", "eu", "us"] {
        let path = format!("/actors/{id}/move?region={region}");
        let (status, answer) = world.request("POST", &path, &Value::Null).await;
        assert_eq!((status, &answer["region"]), (200, &json!(region)), "{answer}");
        let (_, found) = world
            .request("GET", "/actors?name=counter&key=nomad", &Value::Null)
            .await;
        assert_eq!(found["actors"][0]["datacenter"], region, "{found}");
        assert_eq!(found["actors"][0]["actor_id"], id.to_string(), "{found}");
    }
    is_over.store(true, Ordering::Relaxed);
    let mut sum = 0;
    for load in loads {
        sum += load.await.expect("no call fails");
    }
    assert_eq!(
        us.get::<Counter>("nomad").get_count().await.unwrap(),
        sum,
        "each call counts once"
    );
    let before = far_calls(&us);
    increment(&us, "nomad").await;
    assert_eq!(far_calls(&us), before, "it is near now");
    // An actor can decide to move by itself. What the turn has changed stays.
    us.get::<Counter>("nomad").go_to("eu".into()).await.unwrap();
    eventually("it has moved", || async {
        let reply = us.get::<Counter>("nomad").get_count().meta().await;
        reply.is_ok_and(|(count, meta)| count == sum + 2 && meta.shard.is_in_first_region())
    })
    .await;
    let nowhere = us.get::<Counter>("nomad").go_to("mars".into()).await;
    let said = nowhere.unwrap_err().to_string();
    assert!(said.contains("there is no region \"mars\""), "{said}");
    let shop = us
        .in_namespace("shop")
        .get::<Counter>("a")
        .resolve()
        .await
        .unwrap();
    let path = format!("/actors/{shop}/move?namespace=shop&region=eu");
    let (status, answer) = world.request("POST", &path, &Value::Null).await;
    let said = answer["message"].as_str().unwrap_or_default();
    assert!(
        status == 400 && said.contains("live in region us"),
        "{status} {answer}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_request_chooses_the_region_of_a_new_actor_once_there_are_several() {
    let world = World::start(2, counters()).await;
    let create = async |region: &str| {
        let body = json!({ "name": "counter", "key": region, "datacenter": region });
        world.request("PUT", "/actors?namespace=default", &body).await
    };
    let (status, answer) = create("venus").await;
    assert_eq!(status, 200, "with one region, the choice has no effect: {answer}");
    world.add_us().await;
    let (status, answer) = create("us").await;
    assert_eq!(
        (status, &answer["actor"]["datacenter"]),
        (200, &json!("us")),
        "{answer}"
    );
    let (status, answer) = create("mars").await;
    let known = "there is no region \"mars\": the regions of this cluster are eu, us";
    assert_eq!((status, &answer["message"]), (400, &json!(known)));
}

#[tokio::test(flavor = "multi_thread")]
async fn more_actors_than_may_travel_at_once_all_arrive() {
    let (world, eu, us) = two_regions().await;
    let (world, eu, us) = (&world, &eu, &us);
    let moves = (0..200).map(|number| async move {
        let key = format!("k{number}");
        assert_eq!(increment(eu, &key).await, 1);
        let id = eu.get::<Counter>(&key).resolve().await.unwrap();
        let path = format!("/actors/{id}/move?region=us");
        let (status, answer) = world.request("POST", &path, &Value::Null).await;
        assert_eq!((status, &answer["region"]), (200, &json!("us")), "{answer}");
        assert_eq!(increment(us, &key).await, 2);
    });
    futures_util::future::join_all(moves).await;
}
