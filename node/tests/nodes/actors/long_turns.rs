//! Long turns of one shard run on several threads, under the rules of all turns.

use std::collections::BTreeSet;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use clinch::prelude::*;
use futures_util::future::join_all;
use serde::{Deserialize, Serialize};

use crate::common::{HttpRequest, TestCluster, eventually, fetch};

const ACTORS: u32 = 6;
const CALLS: u32 = 30;

/// The actors whose turn runs now.
static RUNNING: Mutex<BTreeSet<u32>> = Mutex::new(BTreeSet::new());
static MOST_AT_ONCE: AtomicUsize = AtomicUsize::new(0);

#[derive(Default, Serialize, Deserialize)]
struct Mill(u32);

#[clinch::actor(name = "mill")]
impl Mill {
    /// Of three calls, one panics, one waits after its work, and one returns at once.
    #[action]
    async fn grind(&mut self, actor: u32, call: u32) -> u32 {
        assert!(RUNNING.lock().unwrap().insert(actor), "the actor runs twice");
        std::thread::sleep(Duration::from_millis(2));
        MOST_AT_ONCE.fetch_max(RUNNING.lock().unwrap().len(), Ordering::Relaxed);
        RUNNING.lock().unwrap().remove(&actor);
        self.0 += 1;
        match call % 3 {
            0 => std::panic::resume_unwind(Box::new("on purpose")),
            1 => tokio::task::yield_now().await,
            _ => {}
        }
        self.0
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn g2_g4_long_turns_of_one_shard_run_side_by_side_but_never_two_of_one_actor() {
    let mills = || Registry::new().actor::<Mill>();
    let mut cluster = TestCluster::prepare(1, mills());
    cluster.configs[0].cluster.shards = 1;
    cluster.start_all(mills()).await;
    let client = cluster.node(0).cluster();
    let calls = (0..CALLS * ACTORS).map(|n| {
        let (actor, call) = (n % ACTORS, n / ACTORS);
        client
            .get::<Mill>(actor.to_string())
            .grind(actor, call)
            .into_future()
    });
    let answers = join_all(calls).await;
    for actor in 0..ACTORS as usize {
        let own = answers.iter().skip(actor).step_by(ACTORS as usize);
        let mut counts: Vec<u32> = own.flatten().copied().collect();
        counts.sort_unstable();
        assert_eq!(counts, Vec::from_iter(1..=CALLS / 3 * 2), "actor {actor}");
    }
    let processors = std::thread::available_parallelism().unwrap().get();
    let most = MOST_AT_ONCE.load(Ordering::Relaxed);
    assert!(
        (processors.min(2)..=processors + 1).contains(&most),
        "{most} turns at once on {processors} processors"
    );
}

/// The turns that hold a thread now, and whether they may end.
static HOLDING: AtomicUsize = AtomicUsize::new(0);
static MAY_END: AtomicBool = AtomicBool::new(true);

#[derive(Default, Serialize, Deserialize)]
struct Neighbour(u32);

#[clinch::actor(name = "neighbour")]
impl Neighbour {
    /// Returns whether it was allowed to end within 20 s.
    #[action]
    async fn hold(&mut self, awaits_first: bool) -> bool {
        if awaits_first {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
        HOLDING.fetch_add(1, Ordering::SeqCst);
        let was_allowed = (0..500).any(|_| {
            std::thread::sleep(Duration::from_millis(40));
            MAY_END.load(Ordering::SeqCst)
        });
        HOLDING.fetch_sub(1, Ordering::SeqCst);
        was_allowed
    }

    #[action]
    fn count(&mut self) -> u32 {
        self.0 += 1;
        self.0
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn g10_actions_that_were_slow_before_delay_no_other_actor() {
    let neighbours = || Registry::new().actor::<Neighbour>();
    let mut cluster = TestCluster::prepare(1, neighbours());
    cluster.configs[0].cluster.shards = 1;
    cluster.start_all(neighbours()).await;
    let client = cluster.node(0).cluster();
    // More actors than threads, of which half block after an await.
    let hold_all = || {
        join_all((0..6).map(|n| {
            client
                .get::<Neighbour>(n.to_string())
                .hold(n % 2 == 0)
                .into_future()
        }))
    };
    hold_all().await;
    MAY_END.store(false, Ordering::SeqCst);
    let other = async {
        eventually("all hold a thread", || async {
            HOLDING.load(Ordering::SeqCst) == 6
        })
        .await;
        assert_eq!(client.get::<Neighbour>("other").count().await.unwrap(), 1);
        MAY_END.store(true, Ordering::SeqCst);
    };
    let (held, ()) = tokio::join!(hold_all(), other);
    assert!(held.into_iter().all(Result::unwrap));
}

static STEPS: AtomicUsize = AtomicUsize::new(0);

#[derive(Default, Serialize, Deserialize)]
struct Stepper;

#[clinch::actor(name = "stepper")]
impl Stepper {
    /// Without `self`, it never leaves the task of the shard.
    #[action]
    async fn step(_c: &Ctx<Self>) -> usize {
        std::thread::sleep(Duration::from_millis(10));
        STEPS.fetch_add(1, Ordering::SeqCst)
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn g10_a_call_passes_the_backlog_of_another_actor_which_the_overview_names() {
    let steppers = || Registry::new().actor::<Stepper>();
    let mut cluster = TestCluster::prepare(1, steppers());
    cluster.configs[0].cluster.shards = 1;
    cluster.start_all(steppers()).await;
    let step = |key| cluster.node(0).cluster().get::<Stepper>(key).step().into_future();
    let order = join_all(["busy"; 200].into_iter().chain(["other"]).map(step)).await;
    let order = Vec::from_iter(order.into_iter().map(Result::unwrap));
    assert!(order[200] < 150, "{order:?}");
    let (_, overview) = fetch(
        cluster.node(0).gateways()[0],
        HttpRequest::get("/cluster/overview"),
    )
    .await;
    let overview: serde_json::Value = serde_json::from_str(&overview).unwrap();
    let busy = cluster
        .node(0)
        .cluster()
        .get::<Stepper>("busy")
        .resolve()
        .await
        .unwrap();
    assert_eq!(overview["busiest"][0]["actor"]["id"], busy.to_string());
}
