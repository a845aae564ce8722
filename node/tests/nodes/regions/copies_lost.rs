//! What only a lost region has: it is listed exactly, and can be deleted. Node 1 is in `eu`, node 2 in `us`, and node 3 only votes.

use std::collections::{BTreeMap, BTreeSet};

use clinch::prelude::*;
use clinch::{Cluster, SystemClock};
use clinch_types::{ActorId, Clock as _};
use serde_json::{Value, json};

use super::basics::World;
use crate::common::items::{Acknowledged, CHANGES, Item, Missing};
use crate::common::{HttpRequest, TestCluster, eventually, fetch};

const COPY: &str = "/namespaces/shop/copy";
/// With so many hundred KV entries, an actor has more records than one step of a deletion takes.
const FILLS: usize = 15;
const EU: usize = 0;
const US: usize = 1;
const VOTER: usize = 2;

fn shop(world: &World, index: usize) -> Cluster {
    TestCluster::node(&world.cluster, index)
        .cluster()
        .in_namespace("shop")
}

/// Asks a node for a copy of `shop` in a region, and waits until it has everything until now.
async fn copy(world: &World, through: usize, region: &str) {
    let body = json!({ "region": region });
    let (status, answer) = world.request_at(through, "PUT", COPY, &body).await;
    assert_eq!(status, 200, "{answer}");
    let now = SystemClock.wall().0;
    eventually("the copy is complete", || async {
        let (_, copy) = world.request_at(through, "GET", COPY, &Value::Null).await;
        copy["complete"].as_u64().is_some_and(|at| at > now)
    })
    .await;
}

async fn take_over(world: &World, through: usize, lost: &str) {
    let lost = json!({ "lost": lost });
    eventually("the cluster can decide", || async {
        let (status, answer) = world.request_at(through, "POST", COPY, &lost).await;
        assert!(status == 200 || status == 503, "{answer}");
        status == 200
    })
    .await;
}

/// Sends a request as often as its answers have a cursor. Returns all answers, or the first error.
async fn all_pages(
    world: &World,
    (through, method): (usize, &str),
    path: &str,
) -> Result<Vec<Value>, String> {
    let (mut pages, mut cursor) = (Vec::new(), String::new());
    loop {
        let path = format!("{path}?states=true&cursor={cursor}");
        let (status, page) = world.request_at(through, method, &path, &Value::Null).await;
        if status != 200 {
            return Err(page["message"].as_str().unwrap_or_default().to_owned());
        }
        let next = page["cursor"].as_str().map(str::to_owned);
        pages.push(page);
        match next {
            Some(next) => cursor = next,
            None => return Ok(pages),
        }
    }
}

/// The list of what only a region has, once its nodes are back.
async fn listed(world: &World, through: usize, path: &str) -> BTreeMap<ActorId, Value> {
    let list = tokio::sync::Mutex::new(Vec::new());
    eventually("the region answers", || async {
        match all_pages(world, (through, "GET"), path).await {
            Ok(pages) => *list.lock().await = pages,
            Err(message) => {
                assert!(
                    message.contains("does not answer") || message.contains("still taking"),
                    "{message}"
                );
                return false;
            }
        }
        true
    })
    .await;
    let mut actors = BTreeMap::new();
    for page in list.into_inner() {
        for actor in page["actors"].as_array().expect("a list") {
            let id = actor["id"].as_str().expect("an id").parse().expect("an id");
            assert!(
                actors.insert(id, actor.clone()).is_none(),
                "listed twice: {actor}"
            );
        }
    }
    actors
}

/// Compares the list with what a test has found missing.
fn check(list: &BTreeMap<ActorId, Value>, was: &Acknowledged, missing: &Missing) {
    let ids = |ids: Vec<&ActorId>| ids.into_iter().copied().collect::<BTreeSet<ActorId>>();
    assert_eq!(
        ids(list.keys().collect()),
        ids(missing.keys().collect()),
        "{list:#?}\n{missing:#?}"
    );
    for (id, found) in missing {
        let (actor, acknowledged) = (&list[id], was.items[id]);
        let change = match (acknowledged, found) {
            (None, _) => "destroyed",
            (Some(_), None) => "created",
            (Some(_), Some(_)) => "changed",
        };
        assert_eq!(actor["change"], change, "{actor}");
        assert_eq!(actor["version"].is_null(), acknowledged.is_none(), "{actor}");
        assert_eq!(actor["copied_version"].is_null(), found.is_none(), "{actor}");
        let state = acknowledged.map(|(count, ..)| json!({ "count": count }));
        assert_eq!(actor.get("state"), state.as_ref(), "{actor}");
        let lengths = |part: &str| actor[part].as_array().map_or(0, Vec::len);
        let (_, notes, waiting, plans) = acknowledged.unwrap_or_default();
        assert_eq!(
            (lengths("queue"), lengths("schedules")),
            (waiting, plans),
            "{actor}"
        );
        if notes > 0 {
            assert_eq!(
                actor["kv"],
                json!([{ "key": "notes", "value": notes }]),
                "{actor}"
            );
        }
        let name = (&actor["name"], &actor["key"]);
        assert_eq!(name, (&json!("item"), &json!(was.keys[id])), "{actor}");
    }
}

/// Loses the region of a node while its copy lags behind, and lets the other one take over. Returns what is missing then.
async fn lose(
    world: &mut World,
    (lost, name, other): (usize, &str, usize),
    was: &mut Acknowledged,
) -> Missing {
    let old = shop(world, lost);
    // Each of these has only one kind of change that the copy lacks.
    let only = (0..CHANGES).map(|change| (format!("only-{change}"), change));
    for (key, change) in only.clone() {
        was.change_one(&old, key, change).await;
    }
    for number in 0..240 {
        // The copy gets some of the changes.
        if number == 80 {
            world.set_cut(true);
        }
        was.change(&old).await;
    }
    for (key, change) in only {
        was.change_one(&old, key, change).await;
    }
    drop(old);
    world.cluster.stop_node(lost).await;
    world.set_cut(false);
    take_over(world, other, name).await;
    let missing = was.missing(&shop(world, other)).await;
    assert!(missing.len() > 10, "{missing:?}");
    missing
}

/// Splits a shard, and waits for the end.
async fn split(world: &World, shard: u32) {
    let path = format!("/cluster/shards/{shard}/split");
    let (status, answer) = world.request("POST", &path, &Value::Null).await;
    assert_eq!(status, 200, "{answer}");
    eventually("the split has ended", || async {
        let mut nodes = world.cluster.nodes.iter().flatten();
        nodes.all(|node| {
            let status = node.status();
            let shards = status["shards"].as_array().map_or(&[][..], Vec::as_slice);
            status["split"].is_null() && shards.iter().any(|known| known["id"] == shard + 2)
        })
    })
    .await;
}

/// Begins to delete the old records of `us`, and restarts its node as soon as it has deleted something.
async fn interrupt_deletion(world: &mut World, path: &str) {
    let request = HttpRequest::new("DELETE", path);
    let gateway = world.cluster.node(EU).gateways()[0];
    let deletion = tokio::spawn(async move { fetch(gateway, request).await });
    eventually("the deletion is under way", || async {
        let listed = all_pages(world, (US, "GET"), path).await;
        listed.is_err_and(|message| message.contains("are being deleted"))
    })
    .await;
    world.cluster.stop_node(US).await;
    let (status, answer) = deletion.await.expect("an answer");
    assert_ne!(status, 200, "the deletion had ended before: {answer}");
    world.start_node(US).await;
    world.cluster.ready().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "a soak"]
async fn the_list_of_a_lost_region_is_exact_and_after_its_deletion_it_takes_over_in_turn() {
    let mut world = World::start(3, Registry::new().actor::<Item>()).await;
    world.add_us().await;
    eventually("all nodes vote", || async {
        world.cluster.node(EU).status()["control"]["cannotLose"] == json!([])
    })
    .await;
    let lost_us = "/namespaces/shop/lost/us";
    let mut was = Acknowledged::default();
    for _ in 0..100 {
        was.change(&shop(&world, US)).await;
    }
    let nothing = all_pages(&world, (EU, "GET"), lost_us).await.unwrap_err();
    assert!(
        nothing.contains("no region has taken namespace \"shop\" over from region us"),
        "{nothing}"
    );
    let big = shop(&world, US).get::<Item>("big");
    for from in 0..FILLS {
        big.fill(from).await.unwrap();
    }
    drop(big);
    copy(&world, EU, "eu").await;
    let missing = lose(&mut world, (US, "us", EU), &mut was).await;
    let silent = all_pages(&world, (EU, "GET"), lost_us).await.unwrap_err();
    assert!(
        silent.contains("region us does not answer: start its nodes (2)"),
        "{silent}"
    );
    // Later changes in the new region, which the list must not show.
    let eu = shop(&world, EU);
    assert_eq!(eu.get::<Item>("big").clear().await.unwrap(), 100 * FILLS);
    let mut new = was.after(&eu).await;
    for _ in 0..60 {
        new.change(&eu).await;
    }
    world.start_node(US).await;
    world.cluster.ready().await;
    check(&listed(&world, EU, lost_us).await, &was, &missing);
    // The records go along with a split. The list is the same through the region itself.
    split(&world, 0).await;
    split(&world, 65_536).await;
    check(&listed(&world, US, lost_us).await, &was, &missing);

    let refused = world
        .request_at(EU, "PUT", COPY, &json!({ "region": "us" }))
        .await;
    assert!(
        refused.1["message"]
            .as_str()
            .unwrap()
            .contains("clinch regions discard"),
        "{refused:?}"
    );
    interrupt_deletion(&mut world, lost_us).await;
    let served = async {
        loop {
            new.check_ids(&shop(&world, US)).await;
        }
    };
    tokio::select! {
        deleted = all_pages(&world, (EU, "DELETE"), lost_us) => assert!(deleted.is_ok(), "{deleted:?}"),
        () = served => {}
    }
    let nothing = all_pages(&world, (EU, "GET"), lost_us).await.unwrap_err();
    assert!(nothing.contains("its old records are deleted"), "{nothing}");
    for through in [EU, US] {
        new.check_ids(&shop(&world, through)).await;
    }
    // The region gets a copy again, and takes over in turn.
    copy(&world, VOTER, "us").await;
    drop(eu);
    let missing = lose(&mut world, (EU, "eu", US), &mut new).await;
    let big = shop(&world, US).get::<Item>("big");
    assert_eq!(big.filled().await.unwrap(), 0, "nothing old is left");
    drop(big);
    world.start_node(EU).await;
    world.cluster.ready().await;
    check(
        &listed(&world, US, "/namespaces/shop/lost/eu").await,
        &new,
        &missing,
    );
}
