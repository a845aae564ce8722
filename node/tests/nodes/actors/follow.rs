//! Feeds from Rust, on a node and in a client: across a split, and to the removal of their namespace.

use std::collections::BTreeMap;

use clinch::prelude::*;
use clinch::{CertBundle, Change, Client, ClientConfig, FeedPage, FoundActor, PeerId, Place};
use futures_util::TryStreamExt as _;
use futures_util::stream::BoxStream;
use serde::{Deserialize, Serialize};

use crate::common::{HttpRequest, TestCluster, eventually, fetch};

#[derive(Default, Serialize, Deserialize)]
struct Lot {
    price: u32,
}

#[clinch::actor(name = "lot")]
impl Lot {
    #[action]
    fn bid(&mut self, price: u32) {
        self.price = price;
    }
}

type Pages = BoxStream<'static, Result<FeedPage<FoundActor>>>;

/// A table of the lots from a price of 10 on.
#[derive(Default)]
struct Table {
    rows: BTreeMap<Place, (String, u32)>,
    cursor: Option<String>,
}

impl Table {
    fn pages(&self, cluster: &Cluster) -> Pages {
        let lots = cluster.find::<Lot>().ge("price", 10).fields(["price"]);
        lots.follow(self.cursor.clone())
    }

    /// Applies pages until one is current. Returns the keys of their puts.
    async fn catch_up(&mut self, cluster: &Cluster) -> Vec<String> {
        let (mut pages, mut keys) = (self.pages(cluster), Vec::new());
        loop {
            let page = pages.try_next().await.unwrap().expect("a feed does not end");
            for change in page.changes {
                match change {
                    Change::Clear { first, last } => {
                        self.rows.retain(|place, _| !(&first..=&last).contains(&place))
                    }
                    Change::Put { place, actor, .. } => {
                        keys.push(actor.key.to_string());
                        self.rows
                            .insert(place, (actor.key.to_string(), actor.field("price").unwrap()));
                    }
                }
            }
            self.cursor = Some(page.cursor);
            if page.current {
                return keys;
            }
        }
    }

    fn sum(&self) -> u32 {
        self.rows.values().map(|(_, price)| price).sum()
    }
}

async fn bid(cluster: &Cluster, keys: std::ops::Range<u32>, price: u32) {
    for key in keys {
        cluster.get::<Lot>(key.to_string()).bid(price).await.unwrap();
    }
}

async fn one_shard() -> TestCluster {
    let mut test = TestCluster::prepare(1, Registry::new().actor::<Lot>());
    test.configs[0].cluster.shards = 1;
    test.start_node(0).await;
    test.ready().await;
    test
}

#[tokio::test(flavor = "multi_thread")]
async fn follow_brings_only_what_has_changed_also_across_a_split() {
    let test = one_shard().await;
    let identity = CertBundle::load(&test.certs(), &PeerId::Client("test".into())).expect("a certificate");
    let seeds = vec![test.node(0).address().to_string()];
    let client = Client::connect(ClientConfig::new(identity, seeds)).await.unwrap();
    let (on_node, mut table) = (test.node(0).cluster(), Table::default());
    bid(on_node, 0..60, 10).await;
    assert_eq!(table.catch_up(on_node).await.len(), 60);

    bid(on_node, 0..20, 20).await;
    let gateway = test.node(0).gateways()[0];
    let split = || fetch(gateway, HttpRequest::post("/cluster/shards/0/split", ""));
    eventually("the split begins", || async { split().await.0 == 200 }).await;
    eventually("the split has ended", || async {
        let status = test.node(0).status();
        status["split"].is_null() && status["shards"][1].is_object()
    })
    .await;
    bid(on_node, 20..30, 1).await;
    on_node.raw("lot", "30").destroy().await.unwrap();
    // The client still has the routes from before the split.
    let keys = table.catch_up(client.cluster()).await;
    assert!(
        keys.iter().all(|key| key.parse::<u32>().unwrap() < 20),
        "a walk: {keys:?}"
    );
    assert_eq!((table.rows.len(), table.sum()), (49, 20 * 20 + 29 * 10));

    let error = table
        .pages(&on_node.in_namespace("other"))
        .try_next()
        .await
        .unwrap_err();
    assert!(error.is("feed", "other_cluster"), "{error}");
}

#[tokio::test(flavor = "multi_thread")]
async fn follow_clears_everything_when_its_namespace_is_removed() {
    let test = one_shard().await;
    let gateway = test.node(0).gateways()[0];
    let create = HttpRequest::new("PUT", "/namespaces").json(r#"{"name":"sale"}"#);
    assert_eq!(fetch(gateway, create).await.0, 200);
    let (sale, mut table) = (test.node(0).cluster().in_namespace("sale"), Table::default());
    bid(&sale, 0..3, 10).await;
    assert_eq!(table.catch_up(&sale).await.len(), 3);
    let (status, body) = fetch(gateway, HttpRequest::new("DELETE", "/namespaces/sale")).await;
    assert_eq!(status, 200, "{body}");
    eventually("the owner knows the removal", || async {
        sale.find::<Lot>().count().await.is_err()
    })
    .await;

    let query = serde_json::json!({ "name": "lot", "cursor": table.cursor }).to_string();
    let (status, body) = fetch(
        gateway,
        HttpRequest::post("/actors/follow?namespace=sale", &query),
    )
    .await;
    let all = serde_json::json!([{ "op": "clear", "first": "0".repeat(36), "last": "f".repeat(36) }]);
    let page: serde_json::Value = serde_json::from_str(&body).unwrap();
    assert_eq!((status, &page["changes"]), (200, &all));
    table.catch_up(&sale).await;
    assert!(table.rows.is_empty());
}
