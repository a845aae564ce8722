//! Actors that are created and destroyed all the time leave nothing behind, in the stores or in memory.
//!
//! `CLINCH_CHURN_SECONDS=1200` makes the test longer. From twenty minutes on it also checks the memory, so run it alone then. Memory
//! must be level in the last third.

use std::time::Duration;

use clinch::prelude::*;
use futures_util::future::join_all;
use serde::{Deserialize, Serialize};

use crate::common::{TestCluster, eventually};

/// Actors that live at the same time, and the interval between two such rounds: 200 a second.
const AT_ONCE: u64 = 20;
const EVERY: Duration = Duration::from_millis(100);
/// Most records on a node: the answers to the last calls, and what a replica has not deleted yet because it is a moment behind.
const RECORDS_MAX: usize = 200;

#[derive(Default, Serialize, Deserialize)]
struct Visit;

#[clinch::actor(name = "visit")]
impl Visit {
    #[action]
    fn note(&mut self, c: &Ctx<Self>, entries: u64) -> Result<()> {
        (0..entries).try_for_each(|entry| c.kv().put_bytes(entry.to_string(), vec![0; 100]))
    }
}

fn resident_mib() -> u64 {
    let status = std::fs::read_to_string("/proc/self/status").unwrap();
    let line = status.lines().find(|line| line.starts_with("RssAnon:")).unwrap();
    line.split_whitespace().nth(1).unwrap().parse::<u64>().unwrap() >> 10
}

#[tokio::test(flavor = "multi_thread")]
async fn g9_records_and_memory_stay_level_while_actors_come_and_go() {
    let seconds: u64 = std::env::var("CLINCH_CHURN_SECONDS").map_or(3, |text| text.parse().unwrap());
    let cluster = TestCluster::start(3, Registry::new().actor::<Visit>()).await;
    let records = |node| -> usize {
        let shards = cluster.node(node).records();
        shards.iter().map(|(_, rows)| rows.len()).sum()
    };
    let (mut rounds, mut memory) = (tokio::time::interval(EVERY), Vec::new());
    for round in 1..=seconds * 10 {
        rounds.tick().await;
        let lives = (round * AT_ONCE..(round + 1) * AT_ONCE).map(async |number| {
            let visit = cluster.node(0).cluster().get::<Visit>(number.to_string());
            // Every tenth has more entries than are deleted together with their actor.
            visit.note(if number % 10 == 0 { 30 } else { 1 }).await.unwrap();
            visit.destroy().await.unwrap();
        });
        join_all(lives).await;
        if round % 600 == 0 {
            memory.push(resident_mib());
            let (minute, records) = (round / 600, [0, 1, 2].map(records));
            println!("minute {minute}: {records:?} records, {} MiB", resident_mib());
        }
    }
    // The owners are at most a few batches behind the last round.
    let fewest = (0..3).map(records).min().unwrap();
    assert!(fewest < RECORDS_MAX * 4, "{fewest} records are left");
    eventually("all replicas have deleted the actors", || async {
        (0..3).all(|node| records(node) < RECORDS_MAX)
    })
    .await;
    if let [.., last] = memory[..]
        && memory.len() >= 20
    {
        let before = memory[memory.len() * 2 / 3];
        assert!(last * 100 <= before * 105, "MiB after each minute: {memory:?}");
    }
}
