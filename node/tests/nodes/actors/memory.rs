//! A node whose memory budget is used up serves the actors that can take turns, and says why others cannot wake.

use std::time::Duration;

use clinch::prelude::*;
use futures_util::future::try_join_all;
use serde::{Deserialize, Serialize};

use crate::common::{Counter, TestCluster};

#[derive(Default, Serialize, Deserialize)]
struct Resident;

#[clinch::actor(name = "resident", sleep_after = "never")]
impl Resident {
    #[action]
    fn ping(&self) {}
}

#[derive(Default, Serialize, Deserialize)]
struct Relay;

#[clinch::actor(name = "relay")]
impl Relay {
    #[action]
    async fn pass(&mut self, c: &Ctx<Self>, key: String) -> Result<i64> {
        c.get::<Counter>(key).increment(1).await
    }

    /// Stays busy until the counter has changed.
    #[action]
    async fn poll(&self, c: &Ctx<Self>, key: String) -> Result<()> {
        while c.get::<Counter>(key.clone()).increment(0).await? == 0 {
            tokio::time::sleep(Duration::from_millis(700)).await;
        }
        Ok(())
    }

    #[action]
    fn send_later(&mut self, c: &Ctx<Self>, key: String) -> Result<()> {
        c.me().send_now(key).after(Duration::from_secs(2)).map(drop)
    }

    #[action]
    fn send_now(&mut self, c: &Ctx<Self>, key: String) -> Result<()> {
        c.get::<Counter>(key).increment(1).send()
    }

    #[action]
    async fn pass_without_self(c: Ctx<Self>, key: String) -> Result<i64> {
        c.get::<Counter>(key).increment(1).await
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn without_memory_wakes_wait_and_are_then_refused() {
    let _ballast = std::hint::black_box(vec![1_u8; 128 << 20]);
    let registry = || {
        Registry::new()
            .actor::<Counter>()
            .actor::<Resident>()
            .actor::<Relay>()
    };
    let mut cluster = TestCluster::prepare(1, registry());
    (cluster.configs[0].cluster.shards, cluster.tuning.memory_mib) = (1, 128);
    cluster.start_all(registry()).await;
    let client = cluster.node(0).cluster();
    let increment = |n: u32| client.get::<Counter>(n.to_string()).increment(1);
    for count in 1..=2 {
        assert_eq!(
            try_join_all((0..30).map(|n| increment(n).into_future()))
                .await
                .unwrap(),
            [count; 30]
        );
    }
    assert_eq!(increment(0).idempotency_key("third").await.unwrap(), 3);

    // The callers take all places, and their calls must still wake others.
    let relayed = (0..8).map(|n| {
        client
            .get::<Relay>(n.to_string())
            .pass(format!("far-{n}"))
            .into_future()
    });
    assert_eq!(try_join_all(relayed).await.unwrap(), [1; 8]);
    let relayed = (8..16).map(|n| {
        client
            .get::<Relay>(n.to_string())
            .pass_without_self(format!("far-{n}"))
            .into_future()
    });
    assert_eq!(try_join_all(relayed).await.unwrap(), [1; 8]);

    // The actors in all places wait for the effect of a schedule and a send.
    client
        .get::<Relay>("sender")
        .send_later("late".into())
        .await
        .unwrap();
    let polls = ["a", "b"].map(|key| client.get::<Relay>(key).poll("late".into()).into_future());
    try_join_all(polls).await.unwrap();

    let residents = ["a", "b"].map(|key| client.get::<Resident>(key));
    for resident in &residents {
        resident.ping().await.unwrap();
    }
    let error = increment(0).await.unwrap_err();
    assert!(
        error.is("guard", "overloaded") && error.message().contains("budget of 128 MiB: raise `memory-mib`"),
        "{error}"
    );
    assert_eq!(increment(0).idempotency_key("third").await.unwrap(), 3);
    residents[0].ping().await.unwrap();
    residents[1].destroy().await.unwrap();
    crate::common::eventually("an actor wakes", || async { increment(1).await.is_ok() }).await;
    assert_eq!(increment(0).await.unwrap(), 4);
}
