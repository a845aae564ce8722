//! Runners of TypeScript actors in simulated clusters: one on each node, while runners and nodes are killed, paused and cut off, and
//! while runners go to other nodes.
//!
//! `CLINCH_RUNNER_SEEDS=500` runs more seeds, and `CLINCH_REGION_SEEDS` does for the tests of regions.

mod ledger;
mod life;
mod regions;
mod runner;
mod wire;

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use clinch::simulate::{Simulate as _, Simulation};
use clinch::{Node, Registry};
use clinch_test_support::HttpRequest;
use futures_util::{SinkExt as _, StreamExt as _};
use parking_lot::Mutex;
use rand::rngs::StdRng;
use rand::seq::SliceRandom as _;
use rand::{RngExt as _, SeedableRng as _};
use tokio::sync::mpsc;
use tokio::task::JoinHandle;

use crate::ledger::{Ledger, Outcome};
use crate::runner::{DAEMON, HASTY, NAME, Redial, Runner, SAVE_AFTER, SLOW};

const NODES: usize = 3;
const KEYS: [&str; 3] = ["a", "b", HASTY];
/// Time between two restarts of the runners and callers that have ended.
const TEND: Duration = Duration::from_millis(200);
/// The longest time until an actor starts without a caller, and the pause before that if it has lost many runners.
const START_MAX: Duration = Duration::from_secs(8);
const PAUSE_MAX: Duration = Duration::from_secs(60);
/// The longest time until a node has given up a half-open socket, and the calls that waited for it have run.
const HALF_OPEN_MAX: Duration = Duration::from_secs(20);

#[derive(Clone, Copy, PartialEq, Eq)]
enum Mode {
    Durable,
    Plain,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Fault {
    KillRunners,
    PowerLoss,
    /// Just when the runner of the node has the answer to a staged commit, whose pages are not in their places yet.
    PowerLossAfterStage,
    Pause,
    CutOff,
    /// Runners lose their sockets during an increment, and connect to any node.
    Redial,
}

const FAULTS: [Fault; 7] = [
    Fault::KillRunners,
    Fault::KillRunners,
    Fault::PowerLoss,
    Fault::PowerLossAfterStage,
    Fault::Pause,
    Fault::CutOff,
    Fault::Redial,
];

/// What the callers must do.
#[derive(Default, Clone, Copy)]
struct Orders {
    stop: bool,
    /// The node whose caller only reads.
    reader: Option<usize>,
}

async fn http(node: &Node, request: &str, body: &str) -> Option<(u16, String)> {
    let request = HttpRequest::line(request).header("connection", "close");
    let response = request.body(body).send(node.dial()).await.ok()?;
    Some((response.status.as_u16(), response.text()))
}

async fn call(node: &Node, ledger: &Mutex<Ledger>, key: &str, action: &'static str) -> Outcome {
    let number = ledger.lock().begin(key, action);
    let query = format!("rvt-namespace=default&rvt-method=getOrCreate&rvt-runner=default&rvt-key={key}");
    let outcome = match http(
        node,
        &format!("POST /gateway/{NAME}/action/{action}{number}?{query}"),
        "{}",
    )
    .await
    {
        Some((200, count)) => Outcome::Count(count.parse().unwrap()),
        Some((404 | 503, _)) => Outcome::Refused,
        _ => Outcome::Unknown,
    };
    ledger.lock().end(number, outcome);
    outcome
}

/// Calls do not wait for each other, so that a node that is cut off goes on getting some.
async fn caller(
    node: Arc<Node>,
    ledger: Arc<Mutex<Ledger>>,
    (index, mut rng): (usize, StdRng),
    orders: Arc<Mutex<Orders>>,
) -> Option<()> {
    while !orders.lock().stop {
        let key = KEYS[rng.random_range(0..KEYS.len())].to_owned();
        let (key, action) = match rng.random_range(0..20) {
            _ if orders.lock().reader == Some(index) => (key, "get"),
            0 => {
                let kind = ["calm", HASTY, SLOW][rng.random_range(0..3)];
                (format!("{kind}{}", rng.random::<u32>()), "remind")
            }
            1..8 => (key, "get"),
            _ => (key, "increment"),
        };
        let (node, ledger) = (node.clone(), ledger.clone());
        tokio::spawn(async move { call(&node, &ledger, &key, action).await });
        tokio::time::sleep(Duration::from_millis(rng.random_range(1..300))).await;
    }
    std::future::pending().await
}

/// Another runner asks for the pages of the generation that runs. One of another namespace has the key of the right runner. One of the same
/// namespace has its own key, like a runner that had a generation with that number before a copy took over.
async fn intrude(node: Arc<Node>, ledger: Arc<Mutex<Ledger>>, is_foreign: bool) -> Option<()> {
    let (_, key, id, generation) = ledger
        .lock()
        .running
        .iter()
        .find(|(key, ..)| key == DAEMON)?
        .clone();
    let (namespace, key, law) = match is_foreign {
        true => ("tenant", &*key, "foreign: a tenant has read pages of another"),
        false => ("default", "twin", "twin: two runners have the same generation"),
    };
    let mut socket = runner::connect(node.dial(), namespace, key, false).await?;
    socket
        .send(wire::get_pages(0, &id, generation).0.into())
        .await
        .ok()?;
    loop {
        if let [6, _, _, _, _, is_error, ..] = socket.next().await?.ok()?.into_data()[..] {
            ledger.lock().broken.extend((is_error == 0).then(|| law.into()));
            return Some(());
        }
    }
}

struct Run {
    sim: Simulation,
    mode: Mode,
    /// The law that a planted bug must break. Time stands still from then on.
    sought: Option<&'static str>,
    rng: StdRng,
    ledger: Arc<Mutex<Ledger>>,
    orders: Arc<Mutex<Orders>>,
    /// The runner and the caller of each node.
    tasks: [[Option<JoinHandle<Option<()>>>; 2]; NODES],
    runners: [Option<(Arc<Runner>, mpsc::UnboundedSender<Redial>)>; NODES],
}

impl Run {
    fn advance(&mut self, time: Duration) {
        let end = self.sim.now() + time;
        while self.sim.now() < end && !self.has_found() {
            (0..NODES).for_each(|index| self.tend(index));
            self.sim.advance(TEND.min(end - self.sim.now()));
        }
    }

    fn has_found(&self) -> bool {
        let broken = &self.ledger.lock().broken;
        self.sought
            .is_some_and(|law| broken.iter().any(|broken| broken.starts_with(law)))
    }

    fn tend(&mut self, index: usize) {
        let (Some(node), machine) = (self.sim.node(index), self.sim.machine(index)) else {
            return;
        };
        let has_ended = |task: &Option<JoinHandle<_>>| task.as_ref().is_none_or(JoinHandle::is_finished);
        let [runner, calls] = &mut self.tasks[index];
        if has_ended(runner) {
            let key = format!("runner-{}", self.rng.random::<u32>());
            let shared = Runner::new(key, self.mode == Mode::Durable, self.ledger.clone());
            let (redial, redials) = mpsc::unbounded_channel();
            self.runners[index] = Some((shared.clone(), redial));
            *runner = self
                .sim
                .world()
                .spawn(machine, runner::run(shared, "default", node.clone(), redials));
        }
        if has_ended(calls) {
            let rng = StdRng::seed_from_u64(self.rng.random());
            *calls = self.sim.world().spawn(
                machine,
                caller(node, self.ledger.clone(), (index, rng), self.orders.clone()),
            );
        }
    }

    /// Goes on until the millisecond in which a counter of a runner grows, and returns its node. After 5 s it returns any node.
    fn until_next(&mut self, counter: fn(&Runner) -> &AtomicU32) -> usize {
        let count = |run: &Self, node: usize| {
            let runner = run.runners[node].as_ref();
            runner.map(|(runner, _)| counter(runner).load(Ordering::Relaxed))
        };
        let before: [_; NODES] = std::array::from_fn(|node| count(self, node));
        for _ in 0..5000 {
            self.sim.step();
            if let Some(node) = (0..NODES).find(|node| count(self, *node) != before[*node]) {
                return node;
            }
        }
        self.rng.random_range(0..NODES)
    }

    fn redial(&mut self) {
        let node = self.until_next(|runner| &runner.increments);
        let (to, is_silent) = (self.rng.random_range(0..NODES), self.rng.random());
        if let (Some((_, redial)), Some(next)) = (self.runners[node].clone(), self.sim.node(to)) {
            let machine = self.sim.machine(to);
            let dial = async move { drop(redial.send((next.dial(), is_silent))) };
            drop(self.sim.world().spawn(machine, dial));
        }
    }

    fn inject(&mut self, fault: Fault) -> anyhow::Result<()> {
        let (node, length) = (
            self.rng.random_range(0..NODES),
            Duration::from_millis(self.rng.random_range(500..7000)),
        );
        match fault {
            Fault::KillRunners => {
                for _ in 0..12 {
                    self.tasks[self.rng.random_range(0..NODES)][0]
                        .iter()
                        .for_each(JoinHandle::abort);
                    self.advance(length / 12);
                }
            }
            Fault::PowerLoss => {
                self.sim.power_loss(node);
                self.advance(length);
                self.sim.restart(node)?;
            }
            Fault::PowerLossAfterStage => {
                let node = self.until_next(|runner| &runner.finished_stages);
                self.sim.power_loss(node);
                self.advance(length);
                self.sim.restart(node)?;
            }
            Fault::Redial => {
                for _ in 0..6 {
                    self.redial();
                    self.advance(Duration::from_millis(700));
                }
            }
            Fault::Pause => {
                self.sim.pause(node, length);
                self.advance(length);
            }
            Fault::CutOff => {
                // An actor that waits for a commit answers no read, so it could not give a stale one.
                self.orders.lock().reader = Some(node);
                self.advance(TEND);
                self.sim
                    .partition(&[node], &[(node + 1) % NODES, (node + 2) % NODES]);
                self.advance(length + Duration::from_secs(2));
                self.sim.heal();
                self.orders.lock().reader = None;
            }
        }
        self.advance(Duration::from_secs(2));
        Ok(())
    }

    /// Calls may still wait for an actor that was assigned to a half-open socket. A plain runner saves them only after their answers.
    fn finish_calls(&mut self) -> anyhow::Result<()> {
        let end = self.sim.now() + HALF_OPEN_MAX;
        while self.ledger.lock().open_calls > 0 && !self.has_found() {
            anyhow::ensure!(self.sim.now() < end, "unavailable: a call has not ended");
            self.advance(TEND);
        }
        Ok(())
    }

    /// Runs a future on the first node.
    fn at_first<F: Future<Output: Send> + Send + 'static>(
        &mut self,
        make: impl FnOnce(Arc<Node>, Arc<Mutex<Ledger>>) -> F,
    ) -> anyhow::Result<F::Output> {
        let future = make(self.sim.node(0).unwrap(), self.ledger.clone());
        self.sim.wait(self.sim.machine(0), future)
    }

    fn read(&mut self, key: &'static str) -> anyhow::Result<()> {
        let outcome = self.at_first(|node, ledger| async move { call(&node, &ledger, key, "get").await })?;
        anyhow::ensure!(
            matches!(outcome, Outcome::Count(_)),
            "unavailable: a read of {key} is {outcome:?}"
        );
        Ok(())
    }
}

/// The laws that a run has broken.
fn broken(
    seed: u64,
    mode: Mode,
    faults: &[Fault],
    sought: Option<&'static str>,
) -> anyhow::Result<Vec<String>> {
    // The pages of a stage then go to their places one by one.
    let most = |name: &str| {
        if name == "runner.tidy_pages" {
            1
        } else {
            usize::MAX
        }
    };
    clinch_types::probe::lower_limits(Some(Box::new(most)));
    let mut run = Run {
        sim: Registry::new()
            .simulate(seed)
            .nodes(NODES as u64)
            .shards(2)
            .start()?,
        mode,
        sought,
        rng: StdRng::seed_from_u64(seed),
        ledger: Arc::default(),
        orders: Arc::default(),
        tasks: Default::default(),
        runners: Default::default(),
    };
    run.ledger.lock().may_lose_unsaved =
        mode == Mode::Plain && faults.iter().any(|fault| *fault != Fault::Redial);
    run.at_first(|node, _| async move { http(&node, "PUT /namespaces", r#"{"name":"tenant"}"#).await })?;
    run.advance(Duration::from_secs(2));
    run.read(DAEMON)?;
    for is_foreign in [true, false] {
        let answered = run.at_first(|node, ledger| intrude(node, ledger, is_foreign))?;
        anyhow::ensure!(answered.is_some(), "an intruder has got no answer");
    }
    run.advance(Duration::from_secs(2));
    for fault in faults {
        if !run.has_found() {
            run.inject(*fault)?;
        }
    }
    // All runners end once more, so that the daemon must start without a caller.
    run.orders.lock().stop = true;
    if mode == Mode::Plain && !run.ledger.lock().may_lose_unsaved {
        run.finish_calls()?;
    }
    run.advance(SAVE_AFTER * 2);
    run.tasks
        .iter()
        .filter_map(|[runner, _]| runner.as_ref())
        .for_each(JoinHandle::abort);
    // Until the cluster has given up plain runners.
    run.advance(Duration::from_millis(2500));
    let patience = if faults.is_empty() {
        START_MAX
    } else {
        START_MAX + PAUSE_MAX
    };
    let (end, ledger) = (run.sim.now() + patience, run.ledger.clone());
    let is_open =
        |ledger: &Ledger| ledger.broken.is_empty() && !ledger.work_without_callers(DAEMON).is_empty();
    while is_open(&ledger.lock()) && run.sim.now() < end {
        run.advance(TEND);
    }
    let left = ledger.lock().work_without_callers(DAEMON);
    ledger.lock().broken.extend(left);
    if let found @ [_, ..] = &run.ledger.lock().broken[..] {
        return Ok(found.to_vec());
    }
    KEYS.into_iter().try_for_each(|key| run.read(key))?;
    let mut ledger = run.ledger.lock();
    ledger.check_increments();
    anyhow::ensure!(
        ledger.answered("increment") >= 20,
        "only {} increments were answered",
        ledger.answered("increment")
    );
    Ok(std::mem::take(&mut ledger.broken))
}

fn holds(mode: Mode, faults: &[Fault]) {
    let result = jepsen_like_tests::sim::for_each_seed("CLINCH_RUNNER_SEEDS", |seed| {
        let mut faults = faults.to_vec();
        faults.shuffle(&mut StdRng::seed_from_u64(seed));
        // A run repeats only on a thread that has not used random numbers yet.
        let run = || broken(seed, mode, &faults, None);
        let broken = std::thread::scope(|scope| scope.spawn(run).join().expect("no panic"))?;
        anyhow::ensure!(broken.is_empty(), "{broken:?}");
        Ok(())
    });
    result.unwrap();
}

#[test]
fn runners_lose_and_repeat_nothing_and_their_actors_start_without_callers() {
    holds(Mode::Durable, &FAULTS);
}

#[test]
fn plain_runners_lose_only_what_they_have_not_saved() {
    holds(Mode::Plain, &FAULTS);
}

#[test]
fn plain_runners_that_connect_again_lose_nothing() {
    holds(Mode::Plain, &[Fault::Redial; 2]);
}

#[cfg(feature = "planted")]
#[test]
#[ignore = "a soak: fourteen searches"]
fn planted_bugs_of_runners_are_found() {
    use Mode::{Durable, Plain};
    let (cuts, kills) = (&[Fault::CutOff; 2][..], &[Fault::KillRunners; 3][..]);
    let (folds, redials) = (&[Fault::PowerLossAfterStage; 2][..], &[Fault::Redial; 2][..]);
    for (bug, law, mode, faults) in [
        ("runner-foreign-namespace", "foreign", Plain, &[][..]),
        ("runner-fence-without-key", "twin", Plain, &[]),
        ("runner-event-twice", "unstopped", Durable, &kills[..1]),
        ("runner-no-restart", "down", Durable, &[]),
        ("runner-alarm-not-stored", "silent", Durable, &[]),
        ("runner-answer-before-alarm", "silent", Durable, &[]),
        ("runner-alarm-while-stopping", "silent", Durable, &[]),
        ("runner-old-stage", "torn", Durable, kills),
        ("runner-read-while-folding", "torn", Durable, folds),
        ("runner-early-commit-reply", "forgotten", Durable, folds),
        ("runner-patch-not-read", "forgotten", Durable, kills),
        ("runner-no-last-save", "stale", Plain, redials),
        ("runner-no-confirm", "stale", Durable, cuts),
        ("runner-no-fence", "stale", Durable, cuts),
    ] {
        clinch_types::probe::plant(Some(bug));
        let finds = |seed| {
            broken(seed, mode, faults, Some(law))
                .unwrap()
                .iter()
                .any(|broken| broken.starts_with(law))
        };
        let found = (1..=20).find(|seed| finds(*seed));
        println!("{bug}: seed {found:?}");
        assert!(found.is_some(), "{bug}");
    }
}
