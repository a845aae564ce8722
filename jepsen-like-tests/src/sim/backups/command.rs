//! What the commands for backups have in a simulation: a target in memory, and a load balancer in front of the gateways.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use std::{fmt, io};

use anyhow::ensure;
use bytes::Bytes;
use clinch::Node;
use clinch::simulate::{Machine, Simulation};
use clinch_backup::protocol::{self, Request};
use clinch_backup::target::{Listed, Target};
use clinch_backup::{BackupOptions, Error, Gateway};
use clinch_test_support::HttpRequest;
use clinch_types::{Clock, WallMs};
use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use tokio::sync::oneshot;

use super::chains::{CHAINS, Counts};
use crate::actors::Step;
use crate::sim::run::RECOVERY_MAX;

/// Timeout of a request: its node may be paused.
const ANSWER_MAX: Duration = Duration::from_secs(8);
/// Timeout of a whole command.
const COMMAND_MAX: Duration = Duration::from_secs(240);
/// One in so many parts of a restore arrives a second time, later.
const REPEATED: u32 = 8;

/// The options of `clinch backup`.
pub(in crate::sim) fn options(clock: &dyn Clock, follows: bool, random: u64) -> BackupOptions<'_> {
    BackupOptions {
        follows,
        every: Some(Duration::from_millis(150)),
        keep: None,
        thin: Vec::new(),
        is_full: false,
        without: Vec::new(),
        bytes_per_second: 1 << 20..=32 << 20,
        patience: RECOVERY_MAX,
        random,
        clock,
        checks_time: false,
    }
}

/// The files of a backup. Storing one takes a moment.
#[derive(Default)]
pub(in crate::sim) struct Memory(Mutex<BTreeMap<String, Bytes>>);

impl fmt::Display for Memory {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("memory")
    }
}

impl Target for Memory {
    fn create<'a>(&'a self, name: &'a str, bytes: Bytes) -> BoxFuture<'a, io::Result<()>> {
        Box::pin(async move {
            tokio::time::sleep(Duration::from_millis(bytes.len() as u64 % 9)).await;
            let mut files = self.0.lock();
            if files.contains_key(name) {
                return Err(io::ErrorKind::AlreadyExists.into());
            }
            files.insert(name.to_owned(), bytes);
            Ok(())
        })
    }

    fn get<'a>(&'a self, name: &'a str) -> BoxFuture<'a, io::Result<Bytes>> {
        Box::pin(async move {
            self.0
                .lock()
                .get(name)
                .cloned()
                .ok_or(io::ErrorKind::NotFound.into())
        })
    }

    fn list<'a>(&'a self, folder: &'a str) -> BoxFuture<'a, io::Result<Vec<Listed>>> {
        let files = self.0.lock();
        let inside = files.iter().rev().filter(|(name, _)| name.starts_with(folder));
        let listed = inside.map(|(name, bytes)| Listed {
            name: name.clone(),
            bytes: bytes.len() as u64,
            written: WallMs(0),
        });
        Box::pin(std::future::ready(Ok(listed.collect())))
    }

    fn delete<'a>(&'a self, name: &'a str) -> BoxFuture<'a, io::Result<()>> {
        self.0.lock().remove(name);
        Box::pin(std::future::ready(Ok(())))
    }
}

/// The acknowledged steps of each chain: when a cut was asked for, and when it was answered.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Bounds([u64; CHAINS], [u64; CHAINS]);

impl Bounds {
    /// Why these steps are no moment between the question and the answer.
    pub(super) fn problem(&self, steps: &BTreeSet<Step>) -> Option<String> {
        (0..)
            .zip(self.0.into_iter().zip(self.1))
            .find_map(|(chain, (before, after))| {
                let numbers: Vec<u64> = steps
                    .iter()
                    .filter(|step| step.0 == chain)
                    .map(|step| step.1)
                    .collect();
                let last = numbers.last().copied().unwrap_or(0);
                match (1..).zip(&numbers).find(|(expected, number)| expected != *number) {
                    Some((missing, _)) => {
                        Some(format!("chain {chain} has step {last}, and lacks step {missing}"))
                    }
                    None if last < before => Some(format!(
                        "chain {chain} ends with step {last}, and {before} was acknowledged before"
                    )),
                    None if last > after + 1 => Some(format!(
                        "chain {chain} has step {last}, which began after the cut"
                    )),
                    None => None,
                }
            })
    }
}

struct Posted {
    path: &'static str,
    message: Bytes,
    answer: oneshot::Sender<anyhow::Result<Bytes>>,
}

/// Passes each request to one of the nodes that run.
pub(in crate::sim) struct Gateways {
    counts: Counts,
    state: Mutex<State>,
}

struct State {
    rng: StdRng,
    posted: VecDeque<Posted>,
    /// Requests that arrive again, each with its time.
    late: VecDeque<(Duration, Posted)>,
    last_cut: Bounds,
}

impl Gateways {
    pub(in crate::sim) fn new(seed: u64, counts: Counts) -> Self {
        let state = State {
            rng: StdRng::seed_from_u64(seed ^ 0xbac),
            posted: VecDeque::new(),
            late: VecDeque::new(),
            last_cut: Bounds::default(),
        };
        Self {
            counts,
            state: Mutex::new(state),
        }
    }

    pub(super) fn last_cut(&self) -> Bounds {
        self.state.lock().last_cut
    }

    fn counts(&self) -> [u64; CHAINS] {
        self.counts.each_ref().map(|count| count.load(Ordering::Relaxed))
    }

    /// Posts a message to one of the nodes, as [`post`] does.
    pub(in crate::sim) async fn exchange(&self, path: &'static str, message: Bytes) -> anyhow::Result<Bytes> {
        let (answer, answered) = oneshot::channel();
        self.state.lock().posted.push_back(Posted {
            path,
            message,
            answer,
        });
        tokio::time::timeout(ANSWER_MAX, answered).await??
    }

    /// Starts the requests that wait, each on the machine of its node.
    pub(in crate::sim) fn carry(&self, sim: &mut Simulation) {
        let (now, mut state) = (sim.now(), self.state.lock());
        while let Some(posted) = state
            .posted
            .pop_front()
            .or_else(|| Some(state.late.pop_front_if(|(at, _)| *at <= now)?.1))
        {
            if posted.path.ends_with("/fill") && state.rng.random_ratio(1, REPEATED) {
                let (path, message, answer) = (posted.path, posted.message.clone(), oneshot::channel().0);
                let at = now + Duration::from_millis(state.rng.random_range(1..500));
                state.late.push_back((
                    at,
                    Posted {
                        path,
                        message,
                        answer,
                    },
                ));
            }
            let first = state.rng.random_range(0..sim.len());
            let running = (first..sim.len())
                .chain(0..first)
                .find_map(|node| Some((sim.machine(node), sim.node(node)?)));
            if let Some((machine, node)) = running {
                sim.world().spawn(machine, async move {
                    // The command may have stopped waiting.
                    drop(
                        posted
                            .answer
                            .send(post(&node, posted.path, &posted.message).await),
                    );
                });
            }
        }
    }

    /// Runs a command to its end. `meanwhile` is called with each step.
    pub(in crate::sim) fn wait<T: Send + 'static>(
        self: Arc<Self>,
        sim: &mut Simulation,
        machine: Machine,
        mut meanwhile: impl FnMut(&mut Simulation),
        command: impl Future<Output = T> + Send + 'static,
    ) -> anyhow::Result<T> {
        let (ended, mut outcome) = oneshot::channel();
        sim.world()
            .spawn(machine, async move { drop(ended.send(command.await)) });
        let until = sim.now() + COMMAND_MAX;
        loop {
            if let Ok(outcome) = outcome.try_recv() {
                return Ok(outcome);
            }
            ensure!(
                sim.now() < until,
                "a command for backups has not ended within {COMMAND_MAX:?}"
            );
            meanwhile(sim);
            self.carry(sim);
            sim.step();
        }
    }
}

impl Gateway for Gateways {
    fn post(&self, path: &'static str, message: Bytes) -> BoxFuture<'_, Result<Bytes, Error>> {
        Box::pin(async move {
            let is_cut = matches!(protocol::decode(message.clone()), Ok((Request::Cut { .. }, _)));
            let before = self.counts();
            let answer = self.exchange(path, message).await;
            if is_cut {
                self.state.lock().last_cut = Bounds(before, self.counts());
            }
            answer.map_err(|error| Error::Unavailable(format!("{error:#}")))
        })
    }
}

/// Posts bytes to the gateway of a node, and returns those of its answer. After a refusal, the error is the response.
pub(super) async fn post(node: &Node, path: &str, body: &[u8]) -> anyhow::Result<Bytes> {
    let answer = HttpRequest::post(path, body).send(node.dial()).await?;
    ensure!(answer.status == 200, anyhow::Error::msg(answer));
    Ok(answer.body)
}
