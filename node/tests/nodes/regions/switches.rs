//! Namespaces that switch to their copy, and span regions again. Node 1 is in `eu`, node 2 in `us`.

use clinch::{Client, ClientConfig};
use clinch_transport::{CertBundle, PeerId};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::basics::{World, counters, increment, unpack};
use super::homes::two_regions_with;
use crate::common::{Counter, eventually};

const SWITCH: &str = "/cluster/switches/default";

#[derive(Default, Serialize, Deserialize)]
struct Cursor(i64);

#[clinch::actor(name = "cursor", durability = "may lose 60s")]
impl Cursor {
    #[action]
    fn advance(&mut self) -> i64 {
        self.0 += 1;
        self.0
    }
}

async fn change(world: &World, to: Option<&str>) {
    let (status, answer) = world
        .request("PUT", SWITCH, &json!({ "to": to, "unpin": to.is_none() }))
        .await;
    assert_eq!((status, &answer["underWay"]), (200, &json!(true)), "{answer}");
    ended(world, to).await;
}

async fn ended(world: &World, to: Option<&str>) {
    eventually("the switch ends", || async {
        let (_, answer) = world.request_at(1, "GET", SWITCH, &Value::Null).await;
        answer["stage"] == "done" && answer["region"] == json!(to)
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn switch_and_unpinning_keep_writes_ids_and_answers() {
    let (world, eu, us) = two_regions_with(counters().actor::<Cursor>()).await;
    let (status, answer) = world.request("PUT", SWITCH, &json!({ "to": "us" })).await;
    assert!(
        status == 400 && answer.to_string().contains("--copy us"),
        "{answer}"
    );
    world
        .request("PUT", "/namespaces/default/copy", &json!({ "region": "us" }))
        .await;
    let keyed = async || {
        eu.get::<Counter>("keyed")
            .increment(1)
            .idempotency_key("once")
            .await
            .unwrap()
    };
    assert_eq!((keyed().await, increment(&us, "theirs").await), (1, 1));
    let id = eu.get::<Counter>("keyed").existing().resolve().await.unwrap();
    let cursor = eu.get::<Cursor>("unsaved");
    for count in 1..=3 {
        assert_eq!(cursor.advance().await.unwrap(), count);
    }

    change(&world, Some("us")).await;
    assert_eq!((keyed().await, cursor.advance().await.unwrap()), (1, 4));
    let stand_in = eu.get::<Counter>("asks-for-eu").in_region("eu");
    let (_, meta) = stand_in.increment(1).meta().await.unwrap();
    assert!(!meta.shard.is_in_first_region());

    // This client still takes the namespace for pinned when another caller has created the key in the other region.
    let identity = CertBundle::load(&world.cluster.certs(), &PeerId::Client("test".into())).unwrap();
    let client = Client::connect(ClientConfig::new(
        identity,
        vec![world.cluster.node(1).address().to_string()],
    ))
    .await
    .unwrap();
    assert_eq!(increment(client.cluster(), "theirs").await, 2);
    change(&world, None).await;
    let (_, meta) = eu.get::<Counter>("new").increment(1).meta().await.unwrap();
    assert!(meta.shard.is_in_first_region());
    assert_eq!(increment(client.cluster(), "new").await, 2);
    assert_eq!(stand_in.increment(1).await.unwrap(), 2);
    let (status, answer) = world
        .request("POST", &format!("/actors/{id}/move?region=eu"), &Value::Null)
        .await;
    assert_eq!(status, 200, "{answer}");
    assert_eq!(us.get_by_id::<Counter>(id).increment(1).await.unwrap(), 2);

    change(&world, Some("eu")).await;
    assert_eq!(
        (
            keyed().await,
            increment(&us, "keyed").await,
            increment(&us, "theirs").await
        ),
        (1, 3, 3)
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn switch_is_refused_while_a_pool_has_no_runner_in_the_new_home() {
    let (world, eu, _) = two_regions_with(counters()).await;
    world
        .request("PUT", "/namespaces/default/copy", &json!({ "region": "us" }))
        .await;
    let (status, answer) = world
        .request("PUT", "/pools/mail?namespace=default", &json!({ "normal": {} }))
        .await;
    assert_eq!(status, 200, "{answer}");
    let (status, answer) = world.request("PUT", SWITCH, &json!({ "to": "us" })).await;
    assert!(
        status == 400 && answer.to_string().contains("no runner for pool mail"),
        "{answer}"
    );
    assert_eq!(world.request("GET", SWITCH, &Value::Null).await.1["step"], 0);
    assert_eq!(increment(&eu, "served").await, 1);
}

/// Both nodes of the fixture were killed while `default` was being taken over by `us`.
#[tokio::test(flavor = "multi_thread")]
async fn switch_that_a_release_has_stored_goes_on() {
    let mut world = World::prepare(2, clinch::cli::actors::registry());
    let folder = world.cluster.dir.path().join("released");
    unpack("layout-9.tar.gz", &folder);
    for (number, config) in (1..).zip(&mut world.cluster.configs) {
        config.data_dir = folder.join(format!("node-{number}/data"));
    }
    world.start_all().await;
    ended(&world, Some("us")).await;
    for number in 1..=5_i64 {
        let counter = world
            .cluster
            .node(0)
            .cluster()
            .raw("counter", format!("c{number}"));
        assert_eq!(
            counter.action::<i64>("increment", (1,)).await.unwrap(),
            number + 1
        );
    }
    world.key_counts_once().await;
}
