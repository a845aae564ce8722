//! Several regions, each with its own shards. Node 1 is in `eu`, node 2 in `us`.

use std::collections::BTreeSet;
use std::net::UdpSocket;
use std::path::Path;
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use clinch::StorageEngine;
use clinch::prelude::*;
use clinch::{Client, ClientConfig, Cluster, Node, Platform, Tuning};
use clinch_transport::{CertBundle, DelayedSockets, PeerId, UdpSockets};
use clinch_types::{ActorId, CallRequest, CreateSpec, RegionId, RequestId, SessionId, Target};
use serde_json::{Value, json};
use tokio::time::Instant;

use crate::common::{Counter, HttpRequest, PATIENCE, RawClient, TestCluster, eventually, fetch, request_for};

pub(crate) const ROUND_TRIP: Duration = Duration::from_millis(100);

pub(crate) struct World {
    pub(crate) cluster: TestCluster,
    sockets: Vec<DelayedSockets>,
    registry: Registry,
}

impl World {
    /// Prepares nodes, each in a region of its own. All shards are in the first one.
    pub(crate) fn prepare(nodes: u64, registry: Registry) -> Self {
        let mut cluster = TestCluster::prepare(nodes, registry.clone());
        for config in &mut cluster.configs {
            config.cluster.expect_nodes = 1;
            config.cluster.shards = 2;
            config.region = RegionId(config.node.0 as u16 - 1);
        }
        let all: BTreeSet<_> = cluster.configs.iter().map(|config| config.listen).collect();
        let others = |here| all.iter().copied().filter(|other| *other != here).collect();
        let delayed =
            |here| DelayedSockets::new(Arc::new(UdpSockets::default()), others(here), ROUND_TRIP, 1);
        let sockets = cluster
            .configs
            .iter()
            .map(|config| delayed(config.listen))
            .collect();
        Self {
            cluster,
            sockets,
            registry,
        }
    }

    pub(crate) async fn start(nodes: u64, registry: Registry) -> Self {
        let mut world = Self::prepare(nodes, registry);
        world.start_all().await;
        world
    }

    pub(crate) async fn start_all(&mut self) {
        for index in 0..self.sockets.len() {
            self.start_node(index).await;
        }
        self.cluster.ready().await;
        // The folders of earlier releases have other addresses.
        for index in 0..self.sockets.len() {
            for config in &self.cluster.configs {
                eventually("each node knows the current addresses", || async {
                    self.cluster.seen(index, config.node.0)["address"] == config.listen.to_string().as_str()
                })
                .await;
            }
        }
    }

    pub(crate) async fn start_node(&mut self, index: usize) {
        let started = self.starting(index, self.cluster.tuning.clone()).await;
        self.cluster.nodes[index] = Some(started.expect("it starts"));
    }

    async fn starting(&self, index: usize, tuning: Tuning) -> Result<Node, String> {
        let address = self.cluster.configs[index].listen;
        // QUIC keeps the socket of a stopped node open for a moment.
        eventually("the address is free", || async {
            UdpSocket::bind(address).is_ok()
        })
        .await;
        let platform = Platform {
            sockets: Arc::new(self.sockets[index].clone()),
            ..Platform::default()
        };
        let node = self.registry.clone().node(self.cluster.configs[index].clone());
        let started = node.tuning(tuning).platform(platform).start().await;
        started.map_err(|error| format!("{error:#}"))
    }

    pub(crate) async fn request(&self, method: &str, path: &str, body: &Value) -> (u16, Value) {
        self.request_at(0, method, path, body).await
    }

    pub(crate) async fn request_at(
        &self,
        index: usize,
        method: &str,
        path: &str,
        body: &Value,
    ) -> (u16, Value) {
        let request = HttpRequest::new(method, path).json(body);
        let gateway = self.cluster.node(index).gateways()[0];
        let (status, answer) = fetch(gateway, request).await;
        (status, serde_json::from_str(&answer).unwrap_or_default())
    }

    /// Gives `us` shards, and a namespace `shop`.
    pub(crate) async fn add_us(&self) {
        let us = json!({ "name": "us", "number": 1, "first": "eu" });
        let (status, answer) = self.request("POST", "/cluster/regions", &us).await;
        assert_eq!(status, 200, "{answer}");
        let shop = json!({ "name": "shop", "region": "us" });
        let (status, answer) = self.request("PUT", "/namespaces", &shop).await;
        assert_eq!(status, 200, "{answer}");
        assert_eq!(answer["namespace"], shop);
        self.cluster.ready().await;
    }

    /// Sends one idempotency key to both regions. It needs the example actors.
    pub(crate) async fn key_counts_once(&self) {
        let path = "/gateway/counter/action/increment?rvt-namespace=default&rvt-method=getOrCreate&rvt-runner=default&rvt-key=keyed";
        for index in 0..2 {
            let request = HttpRequest::post(path, r#"{"args":[1]}"#).header("idempotency-key", "once");
            let answer = fetch(self.cluster.node(index).gateways()[0], request).await;
            assert_eq!(answer, (200, r#"{"output":1}"#.to_owned()));
        }
    }

    pub(crate) fn set_cut(&self, is_cut: bool) {
        for (index, sockets) in self.sockets.iter().enumerate() {
            let others = self.cluster.configs.iter().enumerate();
            let others = others.filter(|(other, _)| is_cut && *other != index);
            sockets.set_cut(others.map(|(_, config)| config.listen).collect());
        }
    }
}

pub(crate) fn counters() -> Registry {
    Registry::new().actor::<Counter>()
}

pub(crate) async fn increment(cluster: &Cluster, key: &str) -> i64 {
    let counter = cluster.get::<Counter>(key);
    counter.increment(1).await.expect("no call fails")
}

/// How many calls a node has sent to other regions: each region has one node.
pub(crate) fn far_calls(node: &Cluster) -> u64 {
    node.router().remote_calls()
}

/// Waits until a call takes less than a round trip between the regions.
async fn is_near(cluster: &Cluster) {
    eventually("a call stays in its region", || async {
        let begun = Instant::now();
        increment(cluster, "near").await;
        begun.elapsed() < ROUND_TRIP
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_region_gets_shards_under_load_and_its_actors_are_called_from_everywhere() {
    let world = World::start(2, counters()).await;
    let (eu, us) = (
        world.cluster.node(0).cluster().clone(),
        world.cluster.node(1).cluster().clone(),
    );
    let is_over = Arc::new(AtomicBool::new(false));
    let loads = [eu.clone(), us.clone()].map(|cluster| {
        let is_over = is_over.clone();
        tokio::spawn(async move {
            let mut calls = 0;
            while !is_over.load(Ordering::Relaxed) {
                increment(&cluster, "load").await;
                calls += 1;
            }
            calls
        })
    });
    world.add_us().await;
    is_over.store(true, Ordering::Relaxed);
    let mut sum = 0;
    for load in loads {
        sum += load.await.expect("no call fails");
    }
    assert_eq!(eu.get::<Counter>("load").get_count().await.unwrap(), sum);

    let (eu_shop, us_shop) = (eu.in_namespace("shop"), us.in_namespace("shop"));
    is_near(&us_shop).await;
    is_near(&eu).await;
    for (shop, count) in [(&eu_shop, 1), (&us_shop, 2), (&eu_shop, 3)] {
        assert_eq!(increment(shop, "a").await, count);
    }
    assert_eq!(increment(&eu, "a").await, 1, "the namespaces are separate");
    // A client from outside that knows only a node of the other region.
    let identity = CertBundle::load(&world.cluster.certs(), &PeerId::Client("test".into())).unwrap();
    let seeds = vec![world.cluster.node(0).address().to_string()];
    let client = Client::connect(ClientConfig::new(identity, seeds)).await.unwrap();
    assert_eq!(increment(&client.cluster().in_namespace("shop"), "a").await, 4);
    // A client that knows no regions yet sends every call to the first region. A node carries it, with its id.
    let raw = RawClient::new(&world.cluster);
    let key = clinch_types::Key::new(["a"]).unwrap();
    let target = Target::Key {
        namespace: "shop".into(),
        name: "counter".into(),
        key,
        create: Some(CreateSpec::default()),
    };
    // Only nodes may ask a node to keep earlier releases away.
    let asked = raw.ask(world.cluster.node(0).address(), 51, Vec::new()).await;
    let said = asked.expect_err("it is no node").to_string();
    assert!(said.contains("is not a node"), "{said}");
    let request = CallRequest {
        target,
        ..request_for(
            "a",
            "increment",
            (1,),
            RequestId {
                session: SessionId(77),
                seq: 1,
            },
        )
    };
    let first = raw.call(world.cluster.node(0).address(), &request).await.unwrap();
    let again = raw.call(world.cluster.node(0).address(), &request).await.unwrap();
    assert_eq!(first, again, "the same request takes effect once");
    let id: ActorId = first.meta.actor;
    assert_eq!(id.region(), RegionId(1));
    for cluster in [&eu, &us, client.cluster()] {
        let count = cluster.get_by_id::<Counter>(id).get_count().await;
        assert_eq!(count.unwrap(), 5, "an id is enough");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn each_region_serves_its_own_actors_while_the_link_is_cut() {
    let world = World::start(2, counters()).await;
    world.add_us().await;
    let eu = world.cluster.node(0).cluster().clone();
    let us = world.cluster.node(1).cluster().in_namespace("shop");
    let far = eu.in_namespace("shop");
    assert_eq!((increment(&eu, "a").await, increment(&us, "a").await), (1, 1));
    assert_eq!(increment(&far, "a").await, 2);
    world.set_cut(true);
    eventually("the cut is noticed", || async {
        let count = far.get::<Counter>("a").get_count();
        count.timeout(Duration::from_millis(500)).await.is_err()
    })
    .await;
    let begun = Instant::now();
    let error = far.get::<Counter>("a").get_count().await.unwrap_err().to_string();
    assert!(error.contains("region us, which cannot be reached"), "{error}");
    assert!(begun.elapsed() < Duration::from_secs(5), "{:?}", begun.elapsed());
    for count in 2..20 {
        assert_eq!(increment(&eu, "a").await, count);
        assert_eq!(increment(&us, "a").await, count + 1);
    }
    world.set_cut(false);
    eventually("the other region answers again", || async {
        let count = far.get::<Counter>("a").get_count();
        count
            .timeout(Duration::from_secs(5))
            .await
            .is_ok_and(|count| count == 20)
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_third_region_makes_the_control_group_independent_of_each() {
    let mut world = World::prepare(3, counters());
    for index in 0..2 {
        world.start_node(index).await;
    }
    world.cluster.ready().await;
    world.add_us().await;
    let control = |world: &World| world.cluster.node(0).status()["control"].clone();
    assert_eq!(control(&world)["cannotLose"], json!(["eu"]));
    world.start_node(2).await;
    eventually("three regions have one vote each", || async {
        control(&world) == json!({ "voters": [1, 2, 3], "cannotLose": [] })
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_region_or_a_namespace_is_refused_with_the_reason() {
    let mut world = World::start(3, counters()).await;
    let add = |name: &str, number: Option<u16>| {
        let mut body = json!({ "name": name });
        if let Some(number) = number {
            body["number"] = json!(number);
        }
        body
    };
    let refused = async |world: &World, method: &str, path: &str, body: Value| {
        let (status, answer) = world.request(method, path, &body).await;
        assert_eq!(status, 400, "{answer}");
        answer["message"].as_str().unwrap_or_default().to_owned()
    };
    let path = "/cluster/regions";
    let said = refused(&world, "POST", path, add("us", None)).await;
    assert!(
        said.contains("the regions 1, 2 have nodes and no shards") && said.contains("--number"),
        "{said}"
    );
    let said = refused(&world, "POST", path, add("us", Some(7))).await;
    assert!(said.contains("no node of region 7 is up"), "{said}");
    // Programs may use a namespace without creating it. Its actors stay where they are.
    let wild = world.cluster.node(1).cluster().in_namespace("wild");
    assert_eq!(increment(&wild, "a").await, 1);
    world.add_us().await;
    let said = refused(&world, "POST", path, add("us", Some(2))).await;
    assert!(said.contains("there is a region \"us\" already"), "{said}");
    let namespace = |region: &str| json!({ "name": "wild", "region": region });
    let said = refused(&world, "PUT", "/namespaces", namespace("us")).await;
    assert!(said.contains("has actors in region eu already"), "{said}");
    let said = refused(&world, "PUT", "/namespaces", namespace("mars")).await;
    assert!(said.contains("the regions of this cluster are eu, us"), "{said}");
    assert_eq!(increment(&wild, "a").await, 2);
    // A new actor makes its namespace known, so that it cannot be pinned to one region.
    let late = world.cluster.node(1).cluster().in_namespace("late");
    assert_eq!(increment(&late, "a").await, 1);
    let (_, listed) = world.request("GET", "/namespaces", &Value::Null).await;
    let is_late = |one: &Value| one["name"] == "late" && one["region"].is_null();
    assert!(
        listed["namespaces"].as_array().unwrap().iter().any(is_late),
        "{listed}"
    );
    let late = json!({ "name": "late", "region": "us" });
    let said = refused(&world, "PUT", "/namespaces", late).await;
    assert!(said.contains("its actors may live in each region"), "{said}");
    // A node that is down may run an earlier release when it returns.
    world.cluster.stop_node(2).await;
    let said = refused(&world, "POST", path, add("ap", Some(2))).await;
    assert!(
        said.contains("node 3") || said.contains("no node of region 2"),
        "{said}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_of_the_first_release_gets_a_second_region() {
    let mut world = World::prepare(2, clinch::cli::actors::registry());
    let folder = world.cluster.dir.path().join("released");
    unpack("first.tar.gz", &folder);
    world.cluster.configs[0].data_dir = folder.join("data");
    world.start_all().await;
    world.add_us().await;
    let us = world.cluster.node(1).cluster().clone();
    for number in 0..20_i64 {
        let count = us
            .raw("counter", format!("c{number}"))
            .action::<i64>("getCount", ())
            .await;
        assert_eq!(count.unwrap(), 2 * (number + 1), "counter {number}");
    }
    let shop = us.in_namespace("shop").raw("counter", "c0");
    assert_eq!(shop.action::<i64>("increment", (1,)).await.unwrap(), 1);
    let layout = std::fs::read_to_string(folder.join("data/layout")).unwrap();
    assert_eq!(layout, "9 regions");
    tokio::time::timeout(PATIENCE, world.cluster.stop_all())
        .await
        .expect("it stops");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_may_name_its_region_and_starts_again_without_the_others() {
    let mut world = World::prepare(3, counters());
    for index in 0..2 {
        world.start_node(index).await;
    }
    world.cluster.ready().await;
    world.add_us().await;
    let named = |name: &str| {
        let mut tuning = Tuning::default();
        tuning.region = Some(name.to_owned());
        tuning
    };
    world.cluster.configs[2].region = RegionId(0);
    let refused = world.starting(2, named("mars")).await;
    let said = refused.err().expect("there is no such region");
    assert!(said.contains("no region \"mars\" (it has eu, us)"), "{said}");
    world.cluster.nodes[2] = Some(world.starting(2, named("us")).await.expect("it starts"));
    assert_eq!(world.cluster.seen(0, 3)["region"], 1);
    world.cluster.stop_all().await;
    let alone = world
        .starting(2, named("us"))
        .await
        .expect("its data directory has the number of its region");
    alone.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_folders_of_a_cluster_with_two_regions_open_whole() {
    two_regions_open_whole(StorageEngine::Auto).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_folders_of_a_cluster_with_two_regions_open_whole_with_redb() {
    two_regions_open_whole(StorageEngine::Redb).await;
}

async fn two_regions_open_whole(engine: StorageEngine) {
    let mut world = World::prepare(2, clinch::cli::actors::registry());
    world.cluster.tuning.storage.engine = engine;
    let folder = world.cluster.dir.path().join("released");
    unpack("regions.tar.gz", &folder);
    for (number, config) in (1..).zip(&mut world.cluster.configs) {
        config.data_dir = folder.join(format!("node-{number}/data"));
    }
    world.start_all().await;
    for index in 0..2 {
        let cluster = world.cluster.node(index).cluster().clone();
        for number in 0..10_i64 {
            for (region, expected) in [("e", number + 1), ("u", 2 * number + 1)] {
                let counter = cluster.raw("counter", format!("{region}{number}")).existing();
                let (count, meta) = counter.action::<i64>("getCount", ()).meta().await.unwrap();
                assert_eq!(count, expected, "{region}{number}");
                // The first one has moved.
                let is_in_eu = region == "e" || number == 0;
                assert_eq!(meta.shard.is_in_first_region(), is_in_eu, "{region}{number}");
            }
        }
    }
    world.key_counts_once().await;
}

/// Unpacks a folder that an earlier release has written.
pub(crate) fn unpack(packed: &str, folder: &Path) {
    std::fs::create_dir(folder).unwrap();
    let packed = Path::new(env!("CARGO_MANIFEST_DIR"))
        .join("../released")
        .join(packed);
    let unpacked = Command::new("tar")
        .arg("-xzf")
        .arg(packed)
        .arg("-C")
        .arg(folder)
        .status();
    assert!(unpacked.unwrap().success());
}

#[tokio::test(flavor = "multi_thread")]
async fn g9_a_node_without_the_mark_for_regions_asks_the_cluster_about_an_unknown_namespace() {
    let mut world = World::start(2, counters()).await;
    world.add_us().await;
    // As after the loss of its disk: the node has all data, but its file `layout` lacks the mark for regions.
    world.cluster.stop_node(0).await;
    let layout = world.cluster.configs[0].data_dir.join("layout");
    std::fs::write(&layout, "2").unwrap();
    world.start_node(0).await;
    world.cluster.ready().await;
    // The node does not know this namespace. It must ask the cluster, because it may just not have heard that it is in another region.
    assert_eq!(
        increment(&world.cluster.node(0).cluster().in_namespace("late"), "a").await,
        1
    );
    let (_, known) = world.request("GET", "/namespaces", &Value::Null).await;
    assert!(known.to_string().contains("\"late\""), "{known}");
    assert!(
        std::fs::read_to_string(&layout)
            .unwrap()
            .starts_with("10 regions")
    );
}
