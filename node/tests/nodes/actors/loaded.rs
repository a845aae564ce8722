//! A shard under heavy load: no work is lost or blocked forever, and no entry is too large for a follower.

use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use clinch::SystemClock;
use clinch::prelude::*;
use clinch_types::{Clock, WallMs};
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use crate::common::{HttpRequest, TestCluster, eventually, fetch, gate, probe_target};

/// Size of a response, in bytes: near the limit.
const LARGE: usize = 900_000;

/// Whether an actor blocks its shard in `decide`.
static DECIDES: AtomicBool = AtomicBool::new(false);

#[derive(Default, Serialize, Deserialize)]
struct Porter {
    load: String,
    rung: usize,
}

#[clinch::actor(name = "porter", durability = "may lose 1h")]
impl Porter {
    /// Waits for the gate, and returns a large response.
    #[action]
    async fn fetch(_c: Ctx<Self>, name: String) -> String {
        gate(&name)
            .acquire()
            .await
            .expect("gates are never closed")
            .forget();
        "x".repeat(LARGE)
    }

    #[action]
    fn carry(&mut self, bytes: usize) {
        self.load = "x".repeat(bytes);
    }

    #[action]
    fn carried(&self) -> usize {
        self.load.len()
    }

    #[action]
    fn save(&mut self, c: &Ctx<Self>) {
        c.save();
    }

    #[action]
    fn plan(&mut self, c: &Ctx<Self>, at: WallMs, times: usize) -> Result<()> {
        for _ in 0..times {
            c.me().ring().at(at)?;
        }
        Ok(())
    }

    #[action]
    fn ring(&mut self) {
        self.rung += 1;
    }

    #[action]
    fn rung(&self) -> usize {
        self.rung
    }

    #[action]
    fn plan_to_decide(&mut self, c: &Ctx<Self>, at: WallMs) -> Result<()> {
        c.me().decide().at(at)?;
        Ok(())
    }

    #[action]
    fn decide(&mut self) {
        DECIDES.store(true, Ordering::Relaxed);
        self.ponder(900);
        DECIDES.store(false, Ordering::Relaxed);
    }

    /// Blocks the whole shard.
    #[action]
    fn ponder(&self, ms: u64) {
        let begun = Instant::now();
        while begun.elapsed() < Duration::from_millis(ms) {
            std::hint::spin_loop();
        }
    }
}

/// A cluster with a single shard.
async fn cluster(nodes: u64) -> TestCluster {
    let mut cluster = TestCluster::prepare(nodes, Registry::new().actor::<Porter>());
    for config in &mut cluster.configs {
        config.cluster.shards = 1;
    }
    for index in 0..cluster.configs.len() {
        cluster.start_node(index).await;
    }
    cluster.ready().await;
    cluster
}

#[tokio::test(flavor = "multi_thread")]
async fn answers_that_are_ready_all_at_once_never_make_an_entry_that_no_follower_takes() {
    let cluster = cluster(3).await;
    let porter = cluster.node(0).cluster().get::<Porter>("a");
    porter.save().await.unwrap();
    let asked: Vec<_> = (0..30)
        .map(|_| {
            let porter = porter.clone();
            tokio::spawn(async move { porter.fetch("all-at-once".into()).await })
        })
        .collect();
    gate("all-at-once").add_permits(asked.len());
    for answer in asked {
        assert_eq!(answer.await.unwrap().unwrap().len(), LARGE);
    }
    porter.save().await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_shard_with_much_that_is_not_written_yet_changes_its_owner() {
    let mut cluster = cluster(3).await;
    cluster.settled().await;
    let owner = cluster.owner(0, &probe_target("any")).expect("an owner").1;
    cluster.stop_node(owner).await;
    let elsewhere = (owner + 1) % 3;
    for n in 0..24 {
        let porter = cluster.node(elsewhere).cluster().get::<Porter>(n.to_string());
        porter.carry(1_000_000).await.unwrap();
    }
    // After the restart of the preferred owner the shard is handed over to it, with all states that are only in memory.
    cluster.start_node(owner).await;
    cluster.ready().await;
    cluster.settled().await;
    for n in 0..24 {
        let porter = cluster.node(elsewhere).cluster().get::<Porter>(n.to_string());
        assert_eq!(porter.carried().await.unwrap(), 1_000_000);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn g7_none_of_many_schedules_that_are_due_at_one_moment_is_left_out() {
    let mut cluster = cluster(1).await;
    // More schedules than two pages of the store have, and one that is due a little later.
    let (each, actors) = (900, 10);
    let at = SystemClock.wall().after(Duration::from_secs(8));
    for n in 0..actors {
        let porter = cluster.node(0).cluster().get::<Porter>(n.to_string());
        porter.plan(at, each).await.unwrap();
    }
    let later = cluster.node(0).cluster().get::<Porter>("later");
    later.plan(at.after(Duration::from_millis(1)), 1).await.unwrap();
    drop(later);
    // The owner has the schedules that it adds in memory. The next owner reads them from the store.
    cluster.stop_node(0).await;
    cluster.start_node(0).await;
    cluster.ready().await;
    for n in 0..actors {
        let porter = cluster.node(0).cluster().get::<Porter>(n.to_string());
        eventually("all have fired", || async {
            porter.rung().await.unwrap() == each
        })
        .await;
    }
    let later = cluster.node(0).cluster().get::<Porter>("later");
    eventually("the last one, too", || async { later.rung().await.unwrap() == 1 }).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn g7_a_schedule_fires_although_its_shard_is_never_out_of_work() {
    static FIRED: AtomicBool = AtomicBool::new(false);
    let cluster = cluster(1).await;
    let handle = cluster.node(0).cluster().clone();
    let callers: Vec<_> = (0..16)
        .map(|n| {
            let porter = handle.get::<Porter>(format!("busy-{n}"));
            tokio::spawn(async move {
                while !FIRED.load(Ordering::Relaxed) {
                    porter.ponder(1).await.unwrap();
                }
            })
        })
        .collect();
    let alarm = handle.get::<Porter>("alarm");
    let due = SystemClock.wall().after(Duration::from_millis(300));
    alarm.plan(due, 1).await.unwrap();
    let begun = Instant::now();
    eventually("it fires", || async { alarm.rung().await.unwrap() == 1 }).await;
    FIRED.store(true, Ordering::Relaxed);
    assert!(begun.elapsed() < Duration::from_secs(10), "{:?}", begun.elapsed());
    for caller in callers {
        caller.await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_turn_that_blocks_its_thread_is_found_out_while_it_does() {
    let cluster = cluster(1).await;
    let porter = cluster.node(0).cluster().get::<Porter>("a");
    let gateway = cluster.node(0).gateways()[0];
    let found = || async {
        let (_, body) = fetch(gateway, HttpRequest::get("/metrics")).await;
        body.lines()
            .any(|line| line.starts_with("clinch_turns_blocking_total "))
    };
    porter.ponder(1).await.unwrap();
    assert!(!found().await);
    let blocking = tokio::spawn(async move { porter.ponder(5000).await });
    eventually("the warning appears", found).await;
    assert!(!blocking.is_finished(), "the turn still runs");
    blocking.await.unwrap().unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_turn_that_blocks_its_thread_does_not_stop_the_rest_of_its_node() {
    let cluster = cluster(1).await;
    let gateway = cluster.node(0).gateways()[0];
    let porter = cluster.node(0).cluster().get::<Porter>("a");
    for _ in 0..5 {
        let due = SystemClock.wall().after(Duration::from_millis(200));
        porter.plan_to_decide(due).await.unwrap();
        // This thread is none of the node's. From here on, it waits without the help of the runtime.
        while !DECIDES.load(Ordering::Relaxed) {
            std::thread::sleep(Duration::from_millis(5));
        }
        let mut stream = TcpStream::connect(gateway).unwrap();
        stream
            .write_all(b"GET /health HTTP/1.1\r\nhost: localhost\r\nconnection: close\r\n\r\n")
            .unwrap();
        let mut answer = String::new();
        stream.read_to_string(&mut answer).unwrap();
        assert!(answer.starts_with("HTTP/1.1 200"), "{answer}");
        assert!(
            DECIDES.load(Ordering::Relaxed),
            "the node answered only after the turn had ended"
        );
        eventually("the turn ends", || async { !DECIDES.load(Ordering::Relaxed) }).await;
    }
}
