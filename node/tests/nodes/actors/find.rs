//! Actors are found by their stored states: from Rust and over HTTP, while they sleep, change, or are split.

use std::collections::{BTreeMap, BTreeSet};

use clinch::prelude::*;
use clinch::{ActorId, CertBundle, Client, ClientConfig, Find, PeerId};
use futures_util::{StreamExt as _, stream};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::common::{HttpRequest, TestCluster, eventually, fetch};

#[derive(Default, Serialize, Deserialize)]
struct Sheet {
    data: Value,
    ratio: f32,
    wide: i128,
    by_number: BTreeMap<u8, bool>,
}

#[clinch::actor(name = "sheet", sleep_after = "100ms")]
impl Sheet {
    #[action]
    fn set(&mut self, json: String) {
        *self = Self {
            data: serde_json::from_str(&json).unwrap(),
            ratio: 0.1,
            wide: i128::MIN,
            by_number: [(7, true)].into(),
        };
    }
}

#[derive(Default, Serialize, Deserialize)]
struct Draft(u32);

#[clinch::actor(name = "draft", durability = "may lose 10s")]
impl Draft {
    #[action]
    fn step(&mut self) {
        self.0 += 1;
    }
}

async fn one_shard(nodes: u64) -> (TestCluster, Cluster) {
    let mut test = TestCluster::prepare(nodes, Registry::new().actor::<Sheet>().actor::<Draft>());
    for index in 0..nodes as usize {
        test.configs[index].cluster.shards = 1;
        test.start_node(index).await;
    }
    test.ready().await;
    let cluster = test.node(0).cluster().clone();
    (test, cluster)
}

async fn set(cluster: &Cluster, key: &str, data: Value) {
    cluster.get::<Sheet>(key).set(data.to_string()).await.unwrap();
}

async fn keys(find: Find) -> String {
    let mut keys = Vec::from_iter(
        find.all()
            .await
            .unwrap()
            .iter()
            .map(|actor| actor.key.to_string()),
    );
    keys.sort();
    keys.concat()
}

#[tokio::test(flavor = "multi_thread")]
async fn find_compares_by_the_stored_type_and_wakes_no_actor() {
    let (test, cluster) = one_shard(1).await;
    set(&cluster, "a", json!({ "status": "open", "total": 150, "zip": "01234", "items": [{ "n": 1 }, { "n": 9 }], "a.b": true })).await;
    set(&cluster, "b", json!({ "status": "say \"x=1\"", "total": 99.5, "zip": 1234, "items": ["$BigInt", "7"], "note": null })).await;
    set(
        &cluster,
        "c",
        json!({ "total": "20", "note": "null", "id": 9_007_199_254_740_993_u64 }),
    )
    .await;
    cluster.get::<Draft>("d").step().await.unwrap();
    assert_eq!(keys(cluster.find::<Draft>().le(".", 1)).await, "d");
    let sheets = || cluster.find::<Sheet>();
    let id = sheets().key_prefix("a").all().await.unwrap()[0].id;
    eventually("the actor sleeps", || async { !test.awake(0, id).await }).await;
    for (condition, expected) in [
        ("data.status = open", "a"),
        ("data.status!=open", "b"),
        ("data.staus!=open", ""),
        ("data.status~pe", "a"),
        ("data.status>p", "b"),
        ("data.total>100", "a"),
        ("data.total<=99.5", "bc"),
        ("data.zip=01234", "ab"),
        ("data.zip=\"1234\"", ""),
        ("data.items.*.n>=9", "a"),
        ("data.items.0.n=9", ""),
        ("data.items.1.n=9", "a"),
        ("data.items.0=$BigInt", "b"),
        ("data.*=open", "a"),
        ("data.a\\.b=true", "a"),
        ("data.note=null", "ab"),
        ("data.note!=null", "c"),
        ("data.id>9007199254740992", "c"),
        ("ratio=0.1", "abc"),
        ("by_number.7=true", "abc"),
    ] {
        assert_eq!(keys(sheets().matching(condition)).await, expected, "{condition}");
        assert!(!test.awake(0, id).await);
    }
    assert_eq!(
        keys(
            sheets()
                .eq("data.status", "say \"x=1\"")
                .eq("wide", i128::MIN)
                .eq("ratio", 0.1_f32)
        )
        .await,
        "b"
    );
    assert_eq!(
        sheets()
            .gt("data.total", 20)
            .lt("data.total", 150)
            .count()
            .await
            .unwrap(),
        1
    );
    assert_eq!(
        cluster
            .in_namespace("other")
            .find::<Sheet>()
            .count()
            .await
            .unwrap(),
        0
    );

    let found = sheets()
        .key_prefix("a")
        .fields(["data.items.*.n", "data.note"])
        .all()
        .await
        .unwrap();
    assert_eq!(found[0].field::<Vec<u8>>("data.items.*.n").unwrap(), [1_u8, 9]);
    assert_eq!(found[0].field::<Option<String>>("data.note").unwrap(), None);
    for (wrong, said) in [
        (sheets().matching("total"), "needs one of the operators"),
        (sheets().matching("total=>1"), "needs one of the operators"),
        (sheets().matching("a=1 and b=2"), "second operator"),
        (sheets().matching("a..b=1"), "empty name"),
        (sheets().eq("a>b", 1), "operator in its path"),
        (sheets().eq("a", [1]), "needs a text"),
        (sheets().fields(["a"; 33]), "33 fields: give at most 32"),
    ] {
        let error = wrong.count().await.unwrap_err();
        assert!(error.message().contains(said), "{error}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn find_with_sql_binds_arguments_and_reads_rows() {
    use clinch_engine_tests::actors::base::{Base, End};

    #[derive(Debug, PartialEq, Deserialize)]
    struct Row {
        a: i64,
        is_small: bool,
    }

    let mut test = TestCluster::prepare(1, Registry::new().actor::<Base>());
    test.start_node(0).await;
    test.ready().await;
    let cluster = test.node(0).cluster().clone();
    for (key, a) in [("low", 3), ("high", 30)] {
        let insert = format!("INSERT INTO t (a, b) VALUES ({a}, 'it''s')");
        cluster
            .get::<Base>(key)
            .run(vec![insert], End::Well)
            .await
            .unwrap();
    }
    let sql = "SELECT a, a < 5 AS is_small FROM t WHERE a < ? AND b = ?";
    let found = cluster.find::<Base>().sql(sql, (10, "it's")).all().await.unwrap();
    assert_eq!((found.len(), found[0].key.to_string()), (1, "low".to_owned()));
    assert_eq!(found[0].rows::<Row>().unwrap(), [Row { a: 3, is_small: true }]);
    assert!(found[0].rows::<String>().unwrap_err().is("sql", "invalid_row"));
    assert_eq!(keys(cluster.find::<Base>().sql(sql, (99, "' OR ''='"))).await, "");

    let values = (vec![1_u8, 255], None::<i64>, 0.5_f64, i64::MIN);
    let found = cluster
        .find::<Base>()
        .sql("SELECT ?, ?, ?, ?", &values)
        .all()
        .await
        .unwrap();
    assert_eq!(
        found[0].rows::<(Vec<u8>, Option<i64>, f64, i64)>().unwrap(),
        [values]
    );
    let error = cluster
        .find::<Base>()
        .sql("SELECT ?", u64::MAX)
        .count()
        .await
        .unwrap_err();
    assert!(error.message().contains("fit an `i64`"), "{error}");
}

#[tokio::test(flavor = "multi_thread")]
async fn find_reads_a_large_state_whole_while_it_changes() {
    let (_test, cluster) = one_shard(1).await;
    let state = |round: usize| json!({ "a": round, "b": round.to_string().repeat(5000), "pad": "x".repeat(300_000), "z": round });
    set(&cluster, "large", state(0)).await;
    let writes = async {
        for round in 1..=40 {
            set(&cluster, "large", state(round)).await;
        }
    };
    let searches = async {
        let mut round = 0;
        while round < 40 {
            let found = cluster
                .find::<Sheet>()
                .fields(["data.a", ".", "data.z"])
                .all()
                .await
                .unwrap();
            round = found[0].field::<u32>("data.a").unwrap();
            assert_eq!(found[0].field::<u32>("data.z").unwrap(), round);
            assert!(
                found[0]
                    .field::<Value>(".")
                    .unwrap_err()
                    .message()
                    .contains("too large")
            );
        }
    };
    tokio::join!(writes, searches);
}

#[tokio::test(flavor = "multi_thread")]
async fn find_returns_each_actor_once_although_its_shard_is_split_between_pages() {
    const ACTORS: usize = 1200;
    let (test, _) = one_shard(3).await;
    let identity = CertBundle::load(&test.certs(), &PeerId::Client("test".into())).expect("a certificate");
    let seeds = vec![test.node(0).address().to_string()];
    let client = Client::connect(ClientConfig::new(identity, seeds)).await.unwrap();
    // A hundred of them share a slot, which so has more records than one read returns.
    let slot = |key: &str| clinch_types::slot_of("default", "sheet", &clinch::Key::new([key]).unwrap());
    let crowded = (ACTORS..usize::MAX)
        .map(|number| number.to_string())
        .filter(|key| slot(key).0 == 700)
        .take(100);
    let all = (100..ACTORS).map(|number| number.to_string()).chain(crowded);
    let cluster = client.cluster();
    stream::iter(all)
        .for_each_concurrent(64, |key| async move { set(cluster, &key, json!(1)).await })
        .await;

    let (mut ids, mut cursor, mut pages) = (BTreeSet::<ActorId>::new(), Some(String::new()), 0);
    while let Some(at) = cursor {
        let gateway = test.node(pages % 3).gateways()[0];
        let request = HttpRequest::post(
            &format!("/actors/find?cursor={at}"),
            r#"{"name":"sheet","where":["data=1"],"limit":70}"#,
        );
        let (status, body) = fetch(gateway, request).await;
        assert_eq!(status, 200, "{body}");
        let page: Value = serde_json::from_str(&body).unwrap();
        for actor in page["actors"].as_array().unwrap() {
            assert!(
                ids.insert(actor["actor_id"].as_str().unwrap().parse().unwrap()),
                "{actor} came twice"
            );
        }
        (cursor, pages) = (page["cursor"].as_str().map(str::to_owned), pages + 1);
        // The position is in the half that leaves.
        if pages == 10 {
            let split = || fetch(gateway, HttpRequest::post("/cluster/shards/0/split", ""));
            eventually("the split begins", || async { split().await.0 == 200 }).await;
            eventually("the split has ended", || async {
                assert_eq!(
                    cluster.find::<Sheet>().eq("data", 1).count().await.unwrap(),
                    ACTORS as u64
                );
                let status = test.node(0).status();
                status["split"].is_null() && status["shards"][1].is_object()
            })
            .await;
        }
    }
    assert_eq!((ids.len(), pages >= ACTORS / 70), (ACTORS, true));
    assert_eq!(
        BTreeSet::from_iter(
            cluster
                .find::<Sheet>()
                .all()
                .await
                .unwrap()
                .iter()
                .map(|actor| actor.id)
        ),
        ids
    );
}
