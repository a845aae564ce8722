//! Idempotency keys on real processes. The full sizes are `CLINCH_KEYED_CALLS=100000` and `CLINCH_STORED_KEYS=2000000`.

use std::cell::{Cell, RefCell};
use std::time::Duration;

use clinch::Idempotency;
use clinch::cli::actors::Counter;
use clinch::cli::local::{LocalCluster, LocalOptions, Regions};
use clinch_client::HttpClient;
use clinch_types::NodeId;
use futures_util::future::join_all;
use futures_util::{StreamExt as _, stream};
use http::Method;
use serde_json::json;
use tokio::time::{Instant, sleep};

use crate::cli_support::{PATIENCE, program};

const COUNTERS: usize = 16;
const PAUSE: Duration = Duration::from_millis(20);

fn size(variable: &str, small: usize) -> usize {
    std::env::var(variable).map_or(small, |text| text.parse().unwrap())
}

/// Repeats something until it succeeds.
async fn until<T, E: std::fmt::Debug>(mut attempt: impl AsyncFnMut() -> Result<T, E>) -> T {
    let deadline = Instant::now() + PATIENCE;
    loop {
        match attempt().await {
            Ok(value) => return value,
            Err(error) => assert!(Instant::now() < deadline, "{error:?}"),
        }
        sleep(PAUSE).await;
    }
}

/// Makes the call with this number, at one gateway after the other until it is answered.
async fn increment(gateways: &[HttpClient], number: usize, mut at: usize) -> (u64, Idempotency) {
    let (counter, key) = ([(number % COUNTERS).to_string()], number.to_string());
    let (count, idempotency) = until(async || {
        at += 1;
        let answer = gateways[at % gateways.len()]
            .call_idempotent("counter", &counter, "increment", "[1]", &key)
            .await;
        answer.inspect_err(|error| assert!(error.group == "guard" || error.code == "overloaded", "{error}"))
    })
    .await;
    (count.as_u64().unwrap(), idempotency)
}

async fn two_regions(dir: &std::path::Path) -> LocalCluster {
    let regions: Regions = "eu:3,us:1".parse().unwrap();
    let cluster = LocalCluster::start_regions(LocalOptions::new(dir.join("c"), program()), &regions)
        .await
        .unwrap();
    cluster.wait_ready(PATIENCE).await.unwrap();
    cluster.add_regions(&regions).await.unwrap();
    cluster.wait_ready(PATIENCE).await.unwrap();
    cluster
}

#[tokio::test]
async fn keys_double_nothing_under_kills_a_split_and_a_move() {
    let calls = size("CLINCH_KEYED_CALLS", 300);
    let dir = tempfile::tempdir().unwrap();
    let cluster = two_regions(dir.path()).await;
    let gateways = [1, 2, 3].map(|node| cluster.http(NodeId(node)).unwrap());
    let (next, allowed, answers) = (Cell::new(0), Cell::new(0), RefCell::new(Vec::new()));
    let caller = async |_| {
        while next.get() < calls {
            if next.get() >= allowed.get() {
                sleep(PAUSE).await;
                continue;
            }
            let number = next.replace(next.get() + 1);
            let (count, _) = increment(&gateways, number, number).await;
            answers.borrow_mut().push((number, count));
        }
    };
    // Each fault comes in the middle of a fifth of the calls.
    let halfway = async || {
        allowed.set(allowed.get() + calls.div_ceil(5));
        while answers.borrow().len() < allowed.get() - calls / 10 {
            sleep(Duration::from_millis(1)).await;
        }
    };
    let kill = async |node| {
        halfway().await;
        cluster.kill(node).await.unwrap();
        cluster.restart(node).unwrap();
        cluster.wait_node_ready(node, PATIENCE).await.unwrap();
    };
    let ask = async |method: Method, path: &str| {
        until(async || gateways[0].request(method.clone(), path, None).await).await
    };
    let faults = async {
        kill(NodeId(1)).await;
        halfway().await;
        let mut split = tokio::process::Command::from(crate::cli_support::clinch(&[
            "shard",
            "split",
            "0",
            "--gateway",
            &cluster.gateways()[&NodeId(2)],
        ]));
        until(async || {
            let output = split.output().await.unwrap();
            if output.status.success() {
                Ok(())
            } else {
                Err(output)
            }
        })
        .await;
        kill(NodeId(2)).await;
        let found = ask(Method::GET, "/actors?namespace=default&name=counter&key=0").await;
        let id = found["actors"][0]["actor_id"].as_str().unwrap();
        halfway().await;
        ask(
            Method::POST,
            &format!("/actors/{id}/move?namespace=default&region=us"),
        )
        .await;
        kill(NodeId(3)).await;
    };
    tokio::join!(join_all((0..2 * COUNTERS).map(caller)), faults);

    let repeat = async |(number, count)| {
        assert_eq!(
            increment(&gateways, number, number + 1).await,
            (count, Idempotency::Replayed),
            "call {number}"
        );
    };
    stream::iter(answers.take())
        .for_each_concurrent(2 * COUNTERS, repeat)
        .await;
    for counter in 0..COUNTERS {
        let count = until(async || {
            gateways[0]
                .call("counter", &[counter.to_string()], "getCount", json!([]))
                .await
        })
        .await;
        assert_eq!(
            count,
            (counter..calls).step_by(COUNTERS).count(),
            "counter {counter}"
        );
    }
}

#[tokio::test]
async fn keys_are_not_loaded_in_a_failover() {
    let keys = size("CLINCH_STORED_KEYS", 2000);
    let dir = tempfile::tempdir().unwrap();
    let cluster = LocalCluster::start(LocalOptions::new(dir.path().join("c"), program()))
        .await
        .unwrap();
    cluster.wait_ready(PATIENCE).await.unwrap();
    let client = cluster.client().await.unwrap();
    // All keys are in one shard.
    let counter = client.cluster().get::<Counter>("a");
    let call = async |key: usize| {
        counter
            .increment(None)
            .idempotency_key(key.to_string())
            .meta()
            .await
            .unwrap()
    };
    let (_, meta) = call(0).await;
    stream::iter(1..keys)
        .map(call)
        .buffer_unordered(256)
        .count()
        .await;

    let owner = until(async || {
        cluster
            .owners()
            .await
            .ok()
            .and_then(|owners| owners[&meta.shard])
            .ok_or("no owner")
    })
    .await;
    let killed = cluster.kill(owner).await.unwrap();
    assert_eq!(call(keys).await.0, i64::try_from(keys + 1).unwrap());
    let outage = killed.elapsed();
    println!("failover with {keys} keys: {outage:?}");
    assert_eq!(call(0).await.0, 1);
    // A debug build on a busy machine is too slow for the promise.
    assert!(
        cfg!(debug_assertions) || outage < Duration::from_secs(1),
        "{outage:?}"
    );
    let logs: String = cluster
        .nodes()
        .into_iter()
        .map(|node| std::fs::read_to_string(cluster.log(node)).unwrap())
        .collect();
    let loaded: Vec<&str> = logs
        .lines()
        .filter(|line| line.contains("shard taken over"))
        .collect();
    assert!(
        !loaded.is_empty() && loaded.iter().all(|line| line.contains("dedup_records=0")),
        "{loaded:#?}"
    );
}
