//! Runners of TypeScript actors in simulated clusters: one on each node, while runners and nodes are killed, paused and cut off.
//!
//! `CLINCH_RUNNER_SEEDS=500` runs more seeds.

mod ledger;
mod runner;
mod wire;

use std::sync::Arc;
use std::time::Duration;

use clinch::simulate::{Simulate as _, Simulation};
use clinch::{Node, Registry};
use futures_util::{SinkExt as _, StreamExt as _};
use parking_lot::Mutex;
use rand::rngs::StdRng;
use rand::seq::SliceRandom as _;
use rand::{Rng as _, SeedableRng as _};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::task::JoinHandle;

use crate::ledger::{Ledger, Outcome};
use crate::runner::{DAEMON, NAME};

const NODES: usize = 3;
const KEYS: [&str; 3] = ["a", "b", "c"];
/// Time between two restarts of the runners and callers that have ended.
const TEND: Duration = Duration::from_millis(200);

#[derive(Debug, Clone, Copy)]
enum Fault {
    KillRunners,
    PowerLoss,
    Pause,
    CutOff,
}

/// What the callers must do.
#[derive(Default, Clone, Copy)]
struct Orders {
    stop: bool,
    /// The node whose caller only reads.
    reader: Option<usize>,
}

async fn http(node: &Node, request: &str, body: &str) -> Option<(u16, String)> {
    let (mut pipe, mut response) = (node.dial(), String::new());
    let head = format!(
        "{request} HTTP/1.1\r\nhost: simulated\r\nconnection: close\r\ncontent-length: {}\r\n\r\n",
        body.len()
    );
    pipe.write_all([&head, body].concat().as_bytes()).await.ok()?;
    pipe.read_to_string(&mut response).await.ok()?;
    Some((
        response.get(9..12)?.parse().ok()?,
        response.split_once("\r\n\r\n")?.1.to_owned(),
    ))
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
            0 => (format!("alarm{}", rng.random::<u32>()), "remind"),
            1..8 => (key, "get"),
            _ => (key, "increment"),
        };
        let (node, ledger) = (node.clone(), ledger.clone());
        tokio::spawn(async move { call(&node, &ledger, &key, action).await });
        tokio::time::sleep(Duration::from_millis(rng.random_range(1..300))).await;
    }
    std::future::pending().await
}

/// A runner of another namespace, with the key of an actor's runner, asks for the pages of that actor.
async fn intrude(node: Arc<Node>, ledger: Arc<Mutex<Ledger>>) -> Option<()> {
    let (_, key, id, generation) = ledger
        .lock()
        .running
        .iter()
        .find(|(key, ..)| key == DAEMON)?
        .clone();
    let mut socket = runner::connect(&node, "tenant", &key).await?;
    socket
        .send(wire::get_pages(0, &id, generation).0.into())
        .await
        .ok()?;
    loop {
        if let [6, _, _, _, _, is_error, ..] = socket.next().await?.ok()?.into_data()[..] {
            ledger
                .lock()
                .broken
                .extend((is_error == 0).then(|| "foreign: a tenant has read pages of another".into()));
            return Some(());
        }
    }
}

struct Run {
    sim: Simulation,
    rng: StdRng,
    ledger: Arc<Mutex<Ledger>>,
    orders: Arc<Mutex<Orders>>,
    /// The runner and the caller of each node.
    tasks: [[Option<JoinHandle<Option<()>>>; 2]; NODES],
}

impl Run {
    fn advance(&mut self, time: Duration) {
        let end = self.sim.now() + time;
        while self.sim.now() < end {
            (0..NODES).for_each(|index| self.tend(index));
            self.sim.advance(TEND.min(end - self.sim.now()));
        }
    }

    fn tend(&mut self, index: usize) {
        let (Some(node), machine) = (self.sim.node(index), self.sim.machine(index)) else {
            return;
        };
        let has_ended = |task: &Option<JoinHandle<_>>| task.as_ref().is_none_or(JoinHandle::is_finished);
        let [runner, calls] = &mut self.tasks[index];
        if has_ended(runner) {
            let key = format!("runner-{}", self.rng.random::<u32>());
            *runner = self
                .sim
                .world()
                .spawn(machine, runner::run(node.clone(), key, self.ledger.clone()));
        }
        if has_ended(calls) {
            let rng = StdRng::seed_from_u64(self.rng.random());
            *calls = self.sim.world().spawn(
                machine,
                caller(node, self.ledger.clone(), (index, rng), self.orders.clone()),
            );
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
fn broken(seed: u64, faults: &[Fault]) -> anyhow::Result<Vec<String>> {
    let mut run = Run {
        sim: Registry::new()
            .simulate(seed)
            .nodes(NODES as u64)
            .shards(2)
            .start()?,
        rng: StdRng::seed_from_u64(seed),
        ledger: Arc::default(),
        orders: Arc::default(),
        tasks: Default::default(),
    };
    run.at_first(|node, _| async move { http(&node, "PUT /namespaces", r#"{"name":"tenant"}"#).await })?;
    run.advance(Duration::from_secs(2));
    run.read(DAEMON)?;
    anyhow::ensure!(run.at_first(intrude)?.is_some(), "the tenant has got no answer");
    faults.iter().try_for_each(|fault| run.inject(*fault))?;
    // All runners end once more, so that the daemon must start without a caller.
    run.orders.lock().stop = true;
    run.tasks
        .iter()
        .filter_map(|[runner, _]| runner.as_ref())
        .for_each(JoinHandle::abort);
    run.advance(Duration::from_secs(8));
    run.ledger.lock().check_work_without_callers(DAEMON);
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

#[test]
fn runners_lose_and_repeat_nothing_and_their_actors_start_without_callers() {
    let seeds = std::env::var("CLINCH_RUNNER_SEEDS").map_or(2, |seeds| seeds.parse().unwrap());
    for seed in 1..=seeds {
        let mut faults = [Fault::KillRunners, Fault::PowerLoss, Fault::Pause, Fault::CutOff].repeat(2);
        faults.shuffle(&mut StdRng::seed_from_u64(seed));
        assert_eq!(
            broken(seed, &faults).map_err(|error| error.to_string()),
            Ok(Vec::new()),
            "seed {seed}"
        );
    }
}

#[cfg(feature = "planted")]
#[test]
fn planted_bugs_of_runners_are_found() {
    let (cuts, kills) = (&[Fault::CutOff; 2][..], &[Fault::KillRunners; 3][..]);
    for (bug, law, faults) in [
        ("runner-foreign-namespace", "foreign", &kills[..1]),
        ("runner-no-restart", "down", &kills[..1]),
        ("runner-alarm-not-stored", "silent", &kills[..1]),
        ("runner-old-stage", "torn", kills),
        ("runner-repeat-after-commit", "twice", kills),
        ("runner-no-confirm", "stale", cuts),
        ("runner-no-fence", "stale", cuts),
    ] {
        clinch_types::probe::plant(Some(bug));
        let finds = |seed| {
            broken(seed, faults)
                .unwrap()
                .iter()
                .any(|broken| broken.starts_with(law))
        };
        let found = (1..=20).find(|seed| finds(*seed));
        println!("{bug}: seed {found:?}");
        assert!(found.is_some(), "{bug}");
    }
}
