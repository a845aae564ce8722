//! [`FaultTest`]: a user's operations and invariant, under faults that are drawn from a seed.

mod client;

mod plan;

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, anyhow, bail, ensure};
use clinch_actor::Registry;
use clinch_client::Client;
use futures_util::future::BoxFuture;

use self::client::Shared;
pub use self::client::TestClient;
use self::plan::Plan;
use super::{Machine, Simulate as _, Simulation};

/// Clients that run operations at the same time.
const CLIENTS: usize = 4;
/// The variable with the only seed to run.
const SEED: &str = "CLINCH_FAULT_SEED";
/// The futures of a node that is not optimised need more than the usual stack.
const STACK_BYTES: usize = 16 << 20;

type Step<L> = Arc<dyn Fn(TestClient<L>) -> BoxFuture<'static, anyhow::Result<()>> + Send + Sync>;

fn step<L, F>(step: impl Fn(TestClient<L>) -> F + Send + Sync + 'static) -> Step<L>
where
    F: Future<Output = anyhow::Result<()>> + Send + 'static,
{
    Arc::new(move |client| Box::pin(step(client)))
}

/// Runs operations on three simulated nodes while faults happen, and checks an invariant afterwards.
///
/// `L` is the *ledger*, in which operations note what they were promised. Each seed begins with a new cluster and a new ledger. The
/// chapter on testing in the guide has an example.
#[must_use]
pub struct FaultTest<L = ()> {
    registry: Registry,
    next: Option<Registry>,
    seeds: Range<u64>,
    rest: Duration,
    setup: Option<Step<L>>,
    operations: Vec<Step<L>>,
}

/// What one seed of a [`FaultTest`] has done.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct FaultReport {
    /// The seed.
    pub seed: u64,
    /// The operations that have succeeded.
    pub succeeded: u64,
    /// Those that have returned the error of a call.
    pub failed: u64,
    /// A line for each fault.
    pub time_line: Vec<String>,
}

impl<L: Default + Send + 'static> FaultTest<L> {
    /// A test of these actors.
    pub fn new(registry: Registry) -> Self {
        Self {
            registry,
            next: None,
            seeds: 0..20,
            rest: Duration::from_secs(15),
            setup: None,
            operations: Vec::new(),
        }
    }

    /// The seeds. Default: `0..20`. The variable `CLINCH_FAULT_SEED` replaces them by one.
    pub fn seeds(self, seeds: Range<u64>) -> Self {
        Self { seeds, ..self }
    }

    /// Adds a rolling deploy of this code to the faults.
    pub fn deploy(self, next: Registry) -> Self {
        Self {
            next: Some(next),
            ..self
        }
    }

    /// The time between the last operation and the check, in which sends arrive and schedules fire. Default: 15 s.
    pub fn rest(self, rest: Duration) -> Self {
        Self { rest, ..self }
    }

    /// Runs once, before the operations and the faults.
    pub fn setup<F>(self, setup: impl Fn(TestClient<L>) -> F + Send + Sync + 'static) -> Self
    where
        F: Future<Output = anyhow::Result<()>> + Send + 'static,
    {
        Self {
            setup: Some(step(setup)),
            ..self
        }
    }

    /// Adds an operation. Four clients each run one after the other, chosen at random.
    ///
    /// It may return the [`Error`](clinch_actor::Error) of a call. Any other error, or a panic, fails the test. Its calls time out after 2 s
    /// unless they set a timeout, so some of them end with an unknown outcome.
    pub fn operation<F>(mut self, operation: impl Fn(TestClient<L>) -> F + Send + Sync + 'static) -> Self
    where
        F: Future<Output = anyhow::Result<()>> + Send + 'static,
    {
        self.operations.push(step(operation));
        self
    }

    /// Runs all seeds. The invariant is checked at the end of each, when the cluster is healthy and at rest.
    ///
    /// # Errors
    /// The first seed that fails, with its faults. A seed also fails if no operation has succeeded.
    pub fn check<F>(
        self,
        invariant: impl Fn(TestClient<L>) -> F + Send + Sync + 'static,
    ) -> anyhow::Result<Vec<FaultReport>>
    where
        F: Future<Output = anyhow::Result<()>> + Send + 'static,
    {
        ensure!(
            !self.operations.is_empty() && !self.seeds.is_empty(),
            "a fault test needs at least one operation and one seed"
        );
        let invariant = step(invariant);
        // On a new thread, no random state is left from the seed before.
        let run = |seed| {
            std::thread::scope(|scope| {
                let thread = std::thread::Builder::new()
                    .stack_size(STACK_BYTES)
                    .spawn_scoped(scope, || self.run(seed, &invariant))?;
                thread
                    .join()
                    .map_err(|_| anyhow!("the simulation of seed {seed} has panicked"))?
            })
        };
        match std::env::var(SEED) {
            Ok(seed) => Ok(vec![run(seed
                .trim()
                .parse()
                .with_context(|| format!("{SEED} is {seed:?}: write one number"))?)?]),
            Err(_) => self.seeds.clone().map(run).collect(),
        }
    }

    fn run(&self, seed: u64, invariant: &Step<L>) -> anyhow::Result<FaultReport> {
        let mut sim = self.registry.clone().simulate(seed).shards(3).start()?;
        let (machine, shared) = (sim.add_machine()?, Arc::new(Shared::new(seed)));
        let mut plan = Plan::new(seed, machine, self.next.clone());
        if let Err(error) = self.run_steps(&mut sim, machine, &mut plan, &shared, invariant) {
            bail!(
                "seed {seed}: {error:#}\n{}\nRun only this seed with {SEED}={seed}",
                plan.time_line.join("\n")
            );
        }
        let counts = shared.counts.lock();
        // The test harness shows it with `--nocapture`.
        eprintln!(
            "seed {seed} passes: {} operations have succeeded, and {} have failed",
            counts.succeeded, counts.failed
        );
        Ok(FaultReport {
            seed,
            succeeded: counts.succeeded,
            failed: counts.failed,
            time_line: plan.time_line,
        })
    }

    fn run_steps(
        &self,
        sim: &mut Simulation,
        machine: Machine,
        plan: &mut Plan,
        shared: &Arc<Shared<L>>,
        invariant: &Step<L>,
    ) -> anyhow::Result<()> {
        let once = |sim: &mut Simulation, step: &Step<L>| {
            sim.run(|cluster| TestClient::new(cluster, shared).run(step.clone()))?
        };
        if let Some(setup) = &self.setup {
            once(sim, setup).context("the set-up has failed")?;
        }
        let mut config = sim.client_config(machine, sim.addresses().to_vec());
        config.router.call_timeout = plan::CALL_MAX;
        let client = sim.wait(machine, Client::connect(config))??;
        let start = |_| {
            sim.world().spawn(
                machine,
                TestClient::new(client.cluster().clone(), shared).repeat(self.operations.clone()),
            )
        };
        let clients = Vec::from_iter((0..CLIENTS).filter_map(start));
        while !clients.iter().any(tokio::task::JoinHandle::is_finished) && plan.strike_next(sim)? {}
        shared.stop.cancel();
        for ended in sim
            .wait(machine, futures_util::future::join_all(clients))
            .context("an operation does not end")?
        {
            ended?.context("an operation has failed")?;
        }
        let counts = shared.counts.lock().clone();
        ensure!(
            counts.succeeded > 0,
            "no operation has succeeded, so nothing was tested. The first error: {}",
            counts.first_error.unwrap_or_default()
        );
        sim.advance(self.rest);
        once(sim, invariant).context("the invariant does not hold")
    }
}
