//! Failing and stuck actors, as any node shows them: in its metrics, the status, the overview and the inspector.

use std::time::Duration;

use clinch::prelude::*;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::common::{HttpRequest, TestCluster, eventually, fetch};

#[derive(Default, Serialize, Deserialize)]
struct Meter(u32);

#[clinch::actor(name = "meter")]
impl Meter {
    #[action]
    fn read(&mut self, fails: bool) -> Result<u32> {
        match fails {
            true => Err(Error::internal("a secret cause")),
            false => Ok(self.0),
        }
    }

    #[action]
    async fn hang(&mut self) {
        self.0 = 1;
        std::future::pending::<()>().await;
    }
}

async fn get(cluster: &TestCluster, node: usize, path: &str) -> String {
    let (status, body) = fetch(cluster.node(node).gateways()[0], HttpRequest::new("GET", path)).await;
    assert_eq!(status, 200, "{path}: {body}");
    body
}

/// The sum of one series over all nodes, each of which must have it if `is_everywhere`.
async fn sum(cluster: &TestCluster, series: &str, is_everywhere: bool) -> u64 {
    let mut sum = 0;
    for node in 0..3 {
        let metrics = get(cluster, node, "/metrics").await;
        let value = metrics.lines().find_map(|line| line.strip_prefix(series));
        assert!(value.is_some() || !is_everywhere, "{series} in {metrics}");
        sum += value.map_or(0, |value| value.trim().parse::<u64>().unwrap());
    }
    sum
}

#[tokio::test(flavor = "multi_thread")]
async fn troubles_of_an_actor_show_on_every_node() {
    const FAILURES: &str = r#"clinch_actor_failures_total{type="meter",kind="call"}"#;
    let cluster = TestCluster::start(3, Registry::new().actor::<Meter>()).await;
    let meter = cluster.node(0).cluster().get::<Meter>("seven");
    let id = meter.read(false).meta().await.unwrap().1.actor;
    assert_eq!(sum(&cluster, FAILURES, true).await, 0);
    meter.read(true).await.unwrap_err();
    assert_eq!(sum(&cluster, FAILURES, true).await, 1);
    for (series, count) in [
        (r#"clinch_actor_calls_total{type="meter"}"#, 2),
        (r#"clinch_actor_call_errors_total{type="meter"}"#, 1),
        (
            r#"clinch_actor_call_duration_seconds_bucket{type="meter",le="67.108864"}"#,
            2,
        ),
    ] {
        eventually(series, || async { sum(&cluster, series, false).await == count }).await;
    }
    for node in 0..3 {
        eventually("the overview names the actor", || async {
            let overview = get(&cluster, node, "/cluster/overview").await;
            assert!(!overview.contains("a secret cause"), "{overview}");
            overview.contains("actor default/meter/seven: `read` has failed")
        })
        .await;
        eventually(
            "the overview links to the actor, whose cause is known",
            || async {
                let overview = get(&cluster, node, "/cluster/overview").await;
                let overview: Value = serde_json::from_str(&overview).unwrap();
                let mut problems = overview["problems"].as_array().unwrap().iter();
                let is_linked = problems.any(|problem| problem["actors"][0]["id"] == id.to_string());
                let failures = get(&cluster, node, &format!("/actors/{id}/failures")).await;
                is_linked && failures.contains("a secret cause")
            },
        )
        .await;
    }

    let error = meter.hang().timeout(Duration::from_secs(2)).await.unwrap_err();
    assert!(
        error
            .message()
            .contains("actor default/meter/seven has not answered"),
        "{error}"
    );
    let summary = get(&cluster, 1, &format!("/gateway/{id}/inspector/summary")).await;
    let summary: Value = serde_json::from_str(&summary).unwrap();
    assert_eq!(summary["state"], 0);
    assert_eq!(summary["warnings"][0]["code"], "turn-running", "{summary}");
}
