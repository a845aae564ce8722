//! Splits, drains, stops and switches beside steady slow actions: they end, and no action starts twice or fails.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use clinch::prelude::*;
use clinch::simulate::{Simulate, Simulation};
use clinch_test_support::HttpRequest;
use clinch_types::ShardId;
use futures_util::future::BoxFuture;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use tokio::time::{Instant, sleep};

/// What the actors and their callers have seen. A simulation has one thread.
#[derive(Default)]
struct Seen {
    starts: BTreeMap<String, u32>,
    errors: Vec<String>,
    open: u32,
    is_over: bool,
    slowest_fast_call: Duration,
}

thread_local! {
    static SEEN: RefCell<Seen> = RefCell::default();
}

async fn work(job: String, ms: u64) {
    SEEN.with_borrow_mut(|seen| *seen.starts.entry(job).or_default() += 1);
    sleep(Duration::from_millis(ms)).await;
}

#[derive(Default, Serialize, Deserialize)]
struct Model {
    count: u64,
}

#[clinch::actor(name = "model", action_timeout = "10m")]
impl Model {
    #[action]
    async fn think(_c: Ctx<Self>, job: String, ms: u64) {
        work(job, ms).await;
    }

    #[action]
    async fn write(&mut self, job: String, ms: u64) {
        work(job, ms).await;
        self.count += 1;
    }

    /// Calls a slow action in the middle of its own time.
    #[action]
    async fn ask(c: Ctx<Self>, job: String, ms: u64) -> Result<()> {
        work(job.clone(), ms / 2).await;
        c.get::<Self>(job.as_str())
            .think(format!("{job} inner"), ms / 2)
            .await
    }

    #[action]
    async fn fire(&mut self, c: &Ctx<Self>, ms: u64) -> Result<()> {
        work(format!("firing {} of {}", self.count, c.key()), ms).await;
        self.count += 1;
        c.me().fire(ms).after(Duration::ZERO).map(drop)
    }

    #[action]
    fn fast(&mut self) {
        self.count += 1;
    }
}

#[derive(Default, Serialize, Deserialize)]
struct Chat {
    left: u64,
}

#[clinch::actor(name = "chat")]
impl Chat {
    #[action]
    async fn think(_c: Ctx<Self>, job: String, ms: u64) {
        work(job, ms).await;
    }

    #[hook]
    async fn on_disconnect(&mut self, c: &Ctx<Self>) {
        work(format!("left {}", c.key()), 0).await;
        self.left += 1;
    }
}

fn registry() -> Registry {
    Registry::new().actor::<Model>().actor::<Chat>()
}

/// Repeats a call until the test is over.
async fn repeat(call: impl Fn(u32) -> BoxFuture<'static, Result<()>>) {
    SEEN.with_borrow_mut(|seen| seen.open += 1);
    for round in 0.. {
        let result = call(round).await;
        SEEN.with_borrow_mut(|seen| seen.errors.extend(result.err().map(|error| error.to_string())));
        if SEEN.with_borrow(|seen| seen.is_over || !seen.errors.is_empty()) {
            break;
        }
    }
    SEEN.with_borrow_mut(|seen| seen.open -= 1);
}

async fn call(cluster: Cluster, caller: u64, ms: u64) {
    sleep(Duration::from_millis(caller * ms / 12)).await;
    repeat(move |round| {
        let (model, job) = (
            cluster.get::<Model>(caller.to_string()),
            format!("{caller}-{round}"),
        );
        Box::pin(async move {
            match caller % 3 {
                0 => model.think(job, ms).await,
                1 => model.write(job, ms).await,
                _ => model.ask(job, ms).await,
            }
        })
    })
    .await;
}

async fn call_fast(cluster: Cluster) {
    repeat(move |round| {
        let model = cluster.get::<Model>(format!("fast-{}", round % 8));
        Box::pin(async move {
            sleep(Duration::from_millis(200)).await;
            let begun = Instant::now();
            model.fast().await?;
            SEEN.with_borrow_mut(|seen| seen.slowest_fast_call = seen.slowest_fast_call.max(begun.elapsed()));
            Ok(())
        })
    })
    .await;
}

/// Starts overlapping calls and firings of this length, and fast calls beside them.
fn load(sim: &mut Simulation, ms: u64) -> anyhow::Result<()> {
    SEEN.take();
    sim.run(|cluster| async move {
        for number in 0..3 {
            let model = cluster.get::<Model>(format!("firing-{number}"));
            tokio::spawn(async move {
                sleep(Duration::from_millis(number * ms / 3)).await;
                model.fire(ms).await
            });
        }
        for caller in 0..12 {
            tokio::spawn(call(cluster.clone(), caller, ms));
        }
        tokio::spawn(call_fast(cluster));
    })?;
    sim.advance(Duration::from_millis(ms * 5 / 4));
    Ok(())
}

fn until(
    sim: &mut Simulation,
    what: &str,
    mut test: impl FnMut(&mut Simulation) -> bool,
) -> anyhow::Result<()> {
    let deadline = sim.now() + Duration::from_secs(65);
    while !test(sim) {
        ensure!(sim.now() < deadline, "not within a minute: {what}");
        sim.advance(Duration::from_millis(250));
    }
    Ok(())
}

/// Ends the load, and checks that it has noticed nothing but delays.
fn check(sim: &mut Simulation, fast_max: Duration) -> anyhow::Result<()> {
    SEEN.with_borrow_mut(|seen| seen.is_over = true);
    until(sim, "the calls end", |_| SEEN.with_borrow(|seen| seen.open == 0))?;
    let seen = SEEN.take();
    let twice = Vec::from_iter(seen.starts.iter().filter(|(_, starts)| **starts > 1));
    ensure!(twice.is_empty(), "started again: {twice:?}");
    ensure!(seen.errors.is_empty(), "failed: {:?}", seen.errors);
    ensure!(
        seen.slowest_fast_call < fast_max,
        "a fast call took {:?}",
        seen.slowest_fast_call
    );
    Ok(())
}

pub(super) fn ask(sim: &mut Simulation, method: &str, path: &str, body: &Value) -> anyhow::Result<Value> {
    let (machine, node) = (sim.machine(0), sim.node(0).context("the node is off")?);
    let request = HttpRequest::new(method, path).json(body);
    let response = sim.wait(machine, async move { request.send(node.dial()).await })??;
    ensure!(response.status.is_success(), "{path}: {response}");
    Ok(serde_json::from_slice(&response.body)?)
}

fn status(sim: &Simulation) -> Value {
    sim.status(0).unwrap_or_default()
}

/// The index of the owner of the first shard.
pub(super) fn owner(sim: &Simulation) -> anyhow::Result<usize> {
    let mut known = (0..sim.len()).filter_map(|node| sim.node(node)?.owner_of(ShardId(0)));
    Ok(known.next().context("the shard has no owner")?.0 as usize - 1)
}

fn split(sim: &mut Simulation) -> anyhow::Result<()> {
    ask(sim, "POST", "/cluster/shards/0/split", &Value::Null)?;
    until(sim, "the split begins", |sim| {
        status(sim)["shards"][1].is_object()
    })
}

fn is_split(sim: &mut Simulation) -> bool {
    status(sim)["split"].is_null()
}

const SECOND: Duration = Duration::from_secs(1);

#[test]
fn split_ends_beside_steady_actions_of_30_s() -> anyhow::Result<()> {
    let mut sim = registry().simulate(21).nodes(1).shards(1).start()?;
    load(&mut sim, 30_000)?;
    split(&mut sim)?;
    until(&mut sim, "the split ends", is_split)?;
    check(&mut sim, SECOND)
}

#[test]
fn drain_ends_beside_steady_slow_actions() -> anyhow::Result<()> {
    let mut sim = registry().simulate(22).nodes(4).shards(2).start()?;
    load(&mut sim, 4000)?;
    let node = owner(&sim)?;
    sim.drain(0, node, true);
    until(&mut sim, "the drain ends", |sim| {
        status(sim)["nodes"][node]["replicas"] == 0
    })?;
    check(&mut sim, SECOND)
}

#[test]
fn stop_lets_slow_actions_end_and_leaves_new_ones_to_the_next_owner() -> anyhow::Result<()> {
    let mut sim = registry().simulate(23).nodes(3).shards(1).start()?;
    load(&mut sim, 4000)?;
    let (index, begun) = (owner(&sim)?, sim.now());
    let node = sim.node(index).context("the owner is off")?;
    sim.wait(sim.machine(index), async move { node.leave().await })?;
    ensure!(owner(&sim)? != index && sim.now() - begun < 5 * SECOND);
    check(&mut sim, SECOND)
}

#[test]
fn stop_cuts_off_an_action_that_has_run_for_30_s() -> anyhow::Result<()> {
    let mut sim = registry().simulate(24).nodes(3).shards(1).start()?;
    SEEN.take();
    let think =
        |cluster: Cluster| async move { cluster.get::<Model>("a").think("long".into(), 50_000).await };
    sim.run(|cluster| async move { drop(tokio::spawn(think(cluster))) })?;
    sim.advance(Duration::from_millis(100));
    let (index, begun) = (owner(&sim)?, sim.now());
    let node = sim.node(index).context("the owner is off")?;
    sim.wait(sim.machine(index), async move { node.leave().await })?;
    let took = sim.now() - begun;
    ensure!((30 * SECOND..33 * SECOND).contains(&took), "{took:?}");
    until(&mut sim, "it begins again", |_| {
        SEEN.with_borrow(|seen| seen.starts["long"] == 2)
    })
}

/// A cluster with a copy of its namespace in a second region.
pub(super) fn with_copy(seed: u64) -> anyhow::Result<Simulation> {
    let mut sim = registry().simulate(seed).nodes(1).gateways(1).shards(2).start()?;
    let add = json!({ "name": "us", "number": 1, "first": "eu" });
    until(&mut sim, "the region is added", |sim| {
        ask(sim, "POST", "/cluster/regions", &add).is_ok()
    })?;
    until(&mut sim, "the copy begins", |sim| {
        ask(sim, "PUT", "/namespaces/default/copy", &json!({ "region": "us" })).is_ok()
    })?;
    Ok(sim)
}

/// Takes the namespace to the region of its copy.
pub(super) fn switch(sim: &mut Simulation) -> anyhow::Result<()> {
    let path = "/cluster/switches/default";
    ask(sim, "PUT", path, &json!({ "to": "us" }))?;
    until(sim, "the switch ends", |sim| {
        let status = ask(sim, "GET", path, &Value::Null).unwrap_or_default();
        status["stage"] == "done" && status["region"] == "us"
    })
}

fn has_started(job: &str) -> bool {
    SEEN.with_borrow(|seen| seen.starts.contains_key(job))
}

#[test]
fn switch_ends_beside_steady_slow_actions() -> anyhow::Result<()> {
    let mut sim = with_copy(25)?;
    load(&mut sim, 4000)?;
    switch(&mut sim)?;
    check(&mut sim, 3 * SECOND)
}

#[test]
fn switch_runs_the_hook_of_a_connection_whose_call_is_held() -> anyhow::Result<()> {
    let mut sim = with_copy(28)?;
    sim.advance(5 * SECOND);
    SEEN.take();
    sim.run(|cluster| async move {
        let socket = cluster.get::<Chat>("a").connect().await?;
        tokio::spawn(socket.think("running".into(), 10_000).into_future());
        tokio::spawn(async move {
            sleep(7 * SECOND).await;
            drop(socket.think("held".into(), 10_000).await);
            socket.ended().await
        });
        anyhow::Ok(())
    })??;
    sim.advance(2 * SECOND);
    switch(&mut sim)?;
    ensure!(has_started("left a") && !has_started("held"));
    Ok(())
}

#[test]
fn split_names_actions_of_minutes_and_cuts_them_off_only_when_told() -> anyhow::Result<()> {
    let mut sim = registry().simulate(26).nodes(1).shards(1).start()?;
    SEEN.take();
    let think = |cluster: Cluster| async move {
        let call = cluster.get::<Model>("a").think("long".into(), 300_000);
        call.timeout(600 * SECOND).await
    };
    sim.run(|cluster| async move { drop(tokio::spawn(think(cluster))) })?;
    split(&mut sim)?;
    until(&mut sim, "the status names the action", |sim| {
        let problems = status(sim)["nodes"][0]["problems"].to_string();
        problems.contains("`think` of default/model/a") && problems.contains("--interrupt")
    })?;
    let starts = || SEEN.with_borrow(|seen| seen.starts["long"]);
    ensure!(!is_split(&mut sim) && starts() == 1);
    let answer = ask(&mut sim, "POST", "/cluster/interrupt?shard=0", &Value::Null)?;
    ensure!(answer == json!({ "unreached": [] }), "{answer}");
    until(&mut sim, "the split ends", is_split)?;
    until(&mut sim, "it begins again", |_| starts() == 2)
}

#[test]
fn split_gives_way_to_a_call_that_cannot_wait_and_keeps_the_order_of_a_connection() -> anyhow::Result<()> {
    let mut sim = registry().simulate(27).nodes(1).shards(1).start()?;
    load(&mut sim, 8000)?;
    split(&mut sim)?;
    sim.advance(SECOND);
    sim.run(|cluster| async move {
        let socket = cluster.get::<Model>("socket").connect().await?;
        let slow = socket.think("first".into(), 1000).into_future();
        let fast = async {
            sleep(SECOND / 10).await;
            socket.fast().await.map(|()| has_started("first"))
        };
        let hurried = async {
            sleep(SECOND).await;
            let was_held = !has_started("first");
            let call = cluster.get::<Model>("hurried").think("hurried".into(), 8000);
            call.timeout(9 * SECOND).await.map(|()| was_held)
        };
        let (slow, is_in_order, was_held) = tokio::join!(slow, fast, hurried);
        slow?;
        ensure!(was_held? && is_in_order?);
        Ok(())
    })??;
    until(&mut sim, "the split ends", is_split)?;
    check(&mut sim, SECOND)
}

#[test]
fn held_call_runs_before_the_end_of_its_connection() -> anyhow::Result<()> {
    let mut sim = registry().simulate(29).nodes(1).shards(1).start()?;
    load(&mut sim, 8000)?;
    split(&mut sim)?;
    sim.advance(SECOND);
    sim.run(|cluster| async move {
        let socket = cluster.get::<Model>("socket").connect().await?;
        tokio::spawn(socket.think("last".into(), 1000).into_future());
        sleep(SECOND / 2).await;
        drop(socket);
        sleep(SECOND / 2).await;
        ensure!(!has_started("last"));
        // It cannot wait, so the held calls run at this owner.
        let hurried = cluster.get::<Model>("hurried").think("hurried".into(), 8000);
        hurried.timeout(9 * SECOND).await?;
        ensure!(has_started("last"));
        Ok(())
    })?
}

#[cfg(all(feature = "planted", debug_assertions))]
#[test]
fn planted_bugs_of_planned_changes_are_found() {
    for (bug, found) in [
        ("slow-calls-not-held", "not within a minute"),
        ("slow-calls-cut-off", "started again"),
    ] {
        clinch_types::probe::plant(Some(bug));
        let run = || {
            let mut sim = registry().simulate(21).nodes(1).shards(1).start()?;
            load(&mut sim, 4000)?;
            split(&mut sim)?;
            until(&mut sim, "the split ends", is_split)?;
            check(&mut sim, SECOND)
        };
        let error = run().unwrap_err().to_string();
        assert!(error.contains(found), "{bug}: {error}");
    }
}
