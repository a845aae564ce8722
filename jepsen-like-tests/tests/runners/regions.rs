//! Regions that are cut off in turn, and the runners of pinned namespaces. Each region has one node, unless a test says otherwise.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use clinch_test_support::HttpRequest;
use jepsen_like_tests::sim::for_each_seed;
use jepsen_like_tests::sim::partitions::{
    NAMES, NOTICED, Regions, action, keyed_retries_count_once, local_work_goes_on,
};
use parking_lot::Mutex;
use serde_json::json;
use tokio::sync::mpsc;
use tokio::task::JoinHandle;

use crate::ledger::Ledger;
use crate::runner::{self, DAEMON, NAME, Runner};

const SEEDS: &str = "CLINCH_REGION_SEEDS";

struct Run {
    regions: Regions,
    namespace: &'static str,
    ledger: Arc<Mutex<Ledger>>,
    runners: [Option<JoinHandle<Option<()>>>; NAMES.len()],
}

impl Run {
    fn start(seed: u64, count: usize, namespace: &'static str) -> anyhow::Result<Self> {
        let (regions, (ledger, runners)) = (Regions::start(seed, count, 1)?, Default::default());
        Ok(Self {
            regions,
            namespace,
            ledger,
            runners,
        })
    }

    fn kill(&self, region: usize) {
        self.runners[region].iter().for_each(JoinHandle::abort);
    }

    /// Replaces the runner of a region. Its key begins with the name of the region.
    fn deploy(&mut self, region: usize) {
        self.kill(region);
        let (sim, namespace) = (&mut self.regions.sim, self.namespace);
        let runner = Runner::new(
            format!("{}-{}", NAMES[region], sim.now().as_millis()),
            true,
            self.ledger.clone(),
        );
        let (node, machine) = (sim.node(region).unwrap(), sim.machine(region));
        self.runners[region] = sim.world().spawn(machine, async move {
            let (_redial, redials) = mpsc::unbounded_channel();
            runner::run(runner, namespace, node, redials).await
        });
        sim.advance(Duration::from_secs(3));
    }

    fn request(&self, key: &str, name: &'static str) -> HttpRequest {
        let number = self.ledger.lock().begin(key, name);
        action(
            (self.namespace, NAME, key),
            &format!("{name}{number}"),
            &json!([]),
        )
    }

    fn increment(&mut self, region: usize, key: &str, expected: u64) -> anyhow::Result<()> {
        let count = self.regions.served(region, self.request(key, "increment"))?;
        ensure!(
            count == expected,
            "{key} has counted {count} instead of {expected}"
        );
        let broken = &self.ledger.lock().broken;
        ensure!(broken.is_empty(), "{broken:?}");
        Ok(())
    }

    fn runs_in(&self, region: usize) -> bool {
        self.ledger
            .lock()
            .running
            .iter()
            .any(|(_, runner, ..)| runner.starts_with(NAMES[region]))
    }

    fn cut_off(&mut self, region: usize, has_pools: bool) -> anyhow::Result<()> {
        let (key, [next, third]) = (NAMES[region], [1, 2].map(|step| (region + step) % NAMES.len()));
        let unseen = format!("unseen-{key}");
        self.increment(region, key, 1)?;
        self.increment(next, &unseen, 1)?;
        self.regions.cut_off(region);
        self.regions.look_up(region, NAME, key)?;
        self.deploy(region);
        self.increment(region, key, 2).context("after a deploy")?;
        self.regions.served(region, self.request(key, "remind"))?;
        // The node then knows the name and the settings only from its disk.
        self.regions.restart(region..region + 1)?;
        self.regions.sim.advance(NOTICED / 2);
        self.regions.look_up(region, NAME, key)?;
        let put = |pool: &str, body| HttpRequest::new("PUT", &format!("/pools/{pool}")).json(body);
        let repeated = self
            .regions
            .served(region, put("default", json!({ "normal": {} })))?;
        ensure!(
            repeated["pool"]["actor_eviction_period"] == 9,
            "the settings are {repeated}"
        );
        self.regions
            .served(region, put(key, json!({})))
            .context("a new pool")?;
        let changed = self
            .regions
            .send(region, put(key, json!({ "drain_on_version_upgrade": false })))?;
        ensure!(
            (changed.status == 200) == has_pools,
            "a change of settings: {changed}"
        );
        self.deploy(region);
        self.deploy(next);
        ensure!(self.ledger.lock().rung.contains(key), "an alarm has not rung");
        self.increment(region, key, 3).context("after a restart")?;
        self.increment(third, &unseen, 2)
            .context("between the other regions")?;
        self.regions.heal()?;
        self.regions.sim.advance(NOTICED);
        self.regions
            .served(next, HttpRequest::get(&format!("/pools/{key}")))
            .context("the new pool, elsewhere")
            .map(drop)
    }
}

fn deploys_go_on(seed: u64) -> anyhow::Result<()> {
    let (mut run, first) = (
        Run::start(seed, NAMES.len(), "default")?,
        seed as usize % NAMES.len(),
    );
    (0..NAMES.len()).for_each(|step| run.deploy((first + step) % NAMES.len()));
    let settings = HttpRequest::new("PUT", "/pools/default").json(json!({ "actor_eviction_period": 9 }));
    run.regions.served(first, settings)?;
    run.regions.sim.advance(NOTICED / 2);
    (0..NAMES.len()).try_for_each(|region| {
        run.cut_off(region, region == first)
            .with_context(|| format!("with {} cut off", NAMES[region]))
    })
}

fn pinned_actors_wait(seed: u64) -> anyhow::Result<()> {
    let (home, other) = if seed.is_multiple_of(2) { (0, 1) } else { (1, 0) };
    let mut run = Run::start(seed, 2, NAMES[home])?;
    run.deploy(other);
    run.increment(other, DAEMON, 1)
        .context("before the first local runner")?;
    run.deploy(home);
    ensure!(run.runs_in(home), "the actor has not come home");
    run.regions.restart(home..home + 1)?;
    run.regions.sim.advance(NOTICED);
    let refused = run.regions.send(other, run.request("new", "increment"))?;
    ensure!(
        !run.runs_in(other) && refused.text().contains("pinned to region"),
        "an actor has left its region: {refused}"
    );
    run.deploy(home);
    ensure!(run.runs_in(home), "no actor has started without a caller");
    run.increment(other, DAEMON, 2)?;
    run.kill(home);
    run.regions.served(
        home,
        HttpRequest::new("DELETE", &format!("/pools/default?namespace={}", NAMES[home])),
    )?;
    run.regions.sim.advance(NOTICED);
    run.increment(other, DAEMON, 3)
        .context("after the pool was removed")
}

#[test]
fn region_of_three_nodes_goes_on_with_local_work_while_it_is_cut_off() {
    for_each_seed(SEEDS, |seed| local_work_goes_on(seed, 2, 3)).unwrap();
}

#[test]
fn regions_reach_each_other_while_a_third_is_cut_off() {
    for_each_seed(SEEDS, |seed| local_work_goes_on(seed, 3, 1)).unwrap();
}

#[test]
fn keyed_retry_takes_effect_once_from_any_region() {
    for_each_seed(SEEDS, keyed_retries_count_once).unwrap();
}

#[test]
fn runners_are_deployed_in_a_region_that_is_cut_off() {
    for_each_seed(SEEDS, deploys_go_on).unwrap();
}

#[test]
fn pinned_actors_wait_for_a_local_runner_once_their_pool_has_had_one() {
    for_each_seed(SEEDS, pinned_actors_wait).unwrap();
}

#[cfg(feature = "planted")]
#[test]
#[ignore = "a soak: seven simulations"]
fn planted_bugs_of_regions_are_found() {
    let finds = |bug, symptom, law: fn(u64) -> anyhow::Result<()>| {
        clinch_types::probe::plant(Some(bug));
        let error = format!("{:#}", law(1).expect_err(bug));
        assert!(error.contains(symptom), "{bug}: {error}");
    };
    finds(
        "region-key-without-answers",
        "has run again",
        keyed_retries_count_once,
    );
    finds("region-no-mirror", "a lookup", deploys_go_on);
    finds("region-any-runner", "has left its region", pinned_actors_wait);
    finds("region-sends-share-places", "a local send", |seed| {
        local_work_goes_on(seed, 2, 1)
    });
    finds("region-no-detour", "between the other regions", |_| {
        local_work_goes_on(0, 3, 1)
    });
    finds("region-none-confirms", "with a copy", |seed| {
        local_work_goes_on(seed, 2, 3)
    });
    finds("region-all-confirm", "may have been promoted", |seed| {
        local_work_goes_on(seed, 2, 3)
    });
}
