//! Simulates a whole cluster in one thread and in virtual time, from one seed: `Registry::simulate(seed)`.
//!
//! The nodes run the unchanged production code: real actors, real Raft, the real log on a simulated disk, real QUIC and
//! TLS over a simulated network. Only time, packets, disks and randomness are simulated.
//!
//! ```
//! use std::time::Duration;
//!
//! use clinch::prelude::*;
//! use clinch::simulate::Simulate;
//! use serde::{Deserialize, Serialize};
//!
//! #[derive(Default, Serialize, Deserialize)]
//! pub struct Counter { count: i64 }
//!
//! #[clinch::actor(name = "counter")]
//! impl Counter {
//!     #[action]
//!     fn increment(&mut self, by: i64) -> i64 {
//!         self.count += by;
//!         self.count
//!     }
//! }
//!
//! # fn main() -> anyhow::Result<()> {
//! let mut sim = Registry::new().actor::<Counter>().simulate(7).nodes(3).start()?;
//! let add = |cluster: Cluster| async move { cluster.get::<Counter>("a").increment(3).await };
//! assert_eq!(sim.run(add)??, 3);
//! sim.power_loss(0);
//! assert_eq!(sim.run(add)??, 6);
//! sim.restart(0)?;
//! sim.advance(Duration::from_secs(5));
//! assert_eq!(sim.run(add)??, 9);
//! # Ok(()) }
//! ```
//!
//! Invariant: nothing runs except inside [`Simulation::step`]. The same seed gives the same [`Simulation::trace`], in a
//! process with a single simulation, on a thread that has not used random numbers before.
//! Not here: the machines ([`clinch_sim`]), the checkers of Clinch's own guarantees (`jepsen-like-tests`).

mod addresses;
mod builder;
mod fault_test;
mod faults;
mod images;
mod node;

use std::future::Future;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context as _;
use clinch_actor::Registry;
use clinch_client::{Client, ClientConfig, Cluster};
#[doc(hidden)]
pub use clinch_sim::Lookups;
use clinch_sim::World;
pub use clinch_sim::{LinkRule, Machine, MachineClock, NetCounts, Trace, entropy};
use clinch_storage::SimDisk;
use clinch_transport::{CertBundle, TransportConfig};
use clinch_types::{NodeId, SessionId};
use parking_lot::Mutex;

pub use self::builder::{Simulate, SimulationBuilder};
pub use self::fault_test::{FaultReport, FaultTest, TestClient};
use self::node::SimNode;
use crate::Node;
/// Only for the tests of Clinch itself.
#[doc(hidden)]
pub use crate::internal::images as internal_images;

/// Timeout in simulated time: for a cluster to become ready, and for a future of [`Simulation::run`].
const PATIENCE: Duration = Duration::from_secs(120);
/// Maximum time that [`Simulation::advance`] simulates step by step. The rest passes by jumps of the wall clocks.
const STEPPED_MAX: Duration = Duration::from_secs(60);
/// Number of jumps in one [`Simulation::advance`].
const LEAPS: u32 = 240;

/// A simulated cluster. Nodes are identified by their index, from 0.
pub struct Simulation {
    seed: u64,
    repeatable: bool,
    world: World,
    registry: Registry,
    client_identity: CertBundle,
    addresses: Vec<SocketAddr>,
    nodes: Vec<SimNode>,
    /// The machine on which [`Simulation::run`] runs its futures.
    outside: Machine,
    /// The machines of the second region.
    far: Vec<Machine>,
    /// How long packets between the regions take.
    one_way: Duration,
    sessions: u128,
    cluster: Option<Cluster>,
}

impl Simulation {
    /// The seed of this simulation.
    pub fn seed(&self) -> u64 {
        self.seed
    }

    /// Whether the same seed gives the same run. This requires that the randomness of the system can be replaced.
    pub fn repeatable(&self) -> bool {
        self.repeatable
    }

    /// Simulated time since the start.
    pub fn now(&self) -> Duration {
        self.world.now()
    }

    /// A digest of all events so far.
    pub fn trace(&self) -> Trace {
        self.world.trace()
    }

    /// The simulated machines and their network, for faults that have no method here.
    pub fn world(&mut self) -> &mut World {
        &mut self.world
    }

    /// Number of nodes, running or not.
    pub fn len(&self) -> usize {
        self.nodes.len()
    }

    /// Whether there are no nodes: always `false`.
    pub fn is_empty(&self) -> bool {
        self.nodes.is_empty()
    }

    /// Simulates one millisecond.
    pub fn step(&mut self) {
        self.step_watched(|_| {});
    }

    /// Like [`Simulation::step`]. Calls `before` with each machine before it runs.
    pub fn step_watched(&mut self, before: impl FnMut(Machine)) {
        self.world.step(before);
        for index in 0..self.nodes.len() {
            self.nodes[index].after_step(&mut self.world);
        }
    }

    /// Lets time pass. Up to a minute is simulated step by step. A longer time passes mostly by jumps of the wall
    /// clocks; the nodes run for a moment after each jump, so that due schedules fire.
    pub fn advance(&mut self, time: Duration) {
        let stepped = time.min(STEPPED_MAX);
        let leaping = time - stepped;
        if !leaping.is_zero() {
            let live = (stepped / LEAPS).max(Duration::from_millis(100));
            for _ in 0..LEAPS {
                let leap = i64::try_from((leaping / LEAPS).as_millis()).unwrap_or(i64::MAX / 4);
                for index in 0..self.nodes.len() {
                    self.jump_clock(index, leap);
                }
                self.live(live);
            }
            return;
        }
        self.live(stepped);
    }

    fn live(&mut self, time: Duration) {
        let until = self.world.now() + time;
        while self.world.now() < until {
            self.step();
        }
    }

    /// Waits, in virtual time, until every running node knows an owner for every shard.
    ///
    /// # Errors
    /// After the timeout, with the reason of a node that is not ready.
    pub fn settle(&mut self, patience: Duration) -> anyhow::Result<()> {
        let deadline = self.world.now() + patience;
        loop {
            let mut problem = None;
            for (index, node) in self.nodes.iter().enumerate() {
                match node.problem() {
                    Some(reason) => problem = Some(format!("node {}: {reason}", index + 1)),
                    None => continue,
                }
            }
            match problem {
                None => return Ok(()),
                Some(problem) if self.world.now() >= deadline => {
                    anyhow::bail!("seed {}: not ready after {patience:?}: {problem}", self.seed)
                }
                Some(_) => self.step(),
            }
        }
    }

    /// Runs a future to its end, with a client outside of the cluster.
    ///
    /// # Errors
    /// When no node can be reached, the future panics, or it does not end within two simulated minutes.
    pub fn run<F, T>(&mut self, make: impl FnOnce(Cluster) -> F) -> anyhow::Result<T>
    where
        F: Future<Output = T> + Send + 'static,
        T: Send + 'static,
    {
        let cluster = match &self.cluster {
            Some(cluster) => cluster.clone(),
            None => {
                let config = self.client_config(self.outside, self.addresses.clone());
                let client = self
                    .wait(self.outside, Client::connect(config))?
                    .context("starting the simulated client")?;
                let cluster = client.cluster().clone();
                // The client lives as long as its machine.
                self.world
                    .spawn(self.outside, async move {
                        let _client = client;
                        std::future::pending::<()>().await;
                    })
                    .context("the machine of the simulated client is off")?;
                self.cluster.insert(cluster).clone()
            }
        };
        self.wait(self.outside, make(cluster))
    }

    /// Runs a future to its end on a machine.
    ///
    /// # Errors
    /// When the machine is off or the future does not end in time.
    pub fn wait<F>(&mut self, machine: Machine, future: F) -> anyhow::Result<F::Output>
    where
        F: Future + Send + 'static,
        F::Output: Send + 'static,
    {
        let (slot, out) = (Arc::new(Mutex::new(None)), Arc::new(Mutex::new(None)));
        let inner = out.clone();
        let handle = self
            .world
            .spawn(machine, async move {
                let value = future.await;
                *inner.lock() = Some(value);
            })
            .context("the machine is off")?;
        *slot.lock() = Some(handle);
        let deadline = self.world.now() + PATIENCE;
        loop {
            self.step();
            if let Some(value) = out.lock().take() {
                return Ok(value);
            }
            let finished = slot.lock().as_ref().is_none_or(|handle| handle.is_finished());
            anyhow::ensure!(!finished, "seed {}: the future panicked", self.seed);
            anyhow::ensure!(
                self.world.now() < deadline,
                "seed {}: the future did not end within {PATIENCE:?} of simulated time",
                self.seed
            );
        }
    }

    fn place_in_first_region(&mut self, machine: Machine) {
        for far in &self.far {
            self.world.set_distance(machine, *far, self.one_way);
        }
    }

    /// Whether a node is in the second region.
    pub fn is_far(&self, node: usize) -> bool {
        self.far.contains(&self.machine(node))
    }

    /// Adds a running machine that is not part of the cluster, in the first region.
    ///
    /// # Errors
    /// When its runtime cannot be created.
    pub fn add_machine(&mut self) -> anyhow::Result<Machine> {
        let machine = self.world.add();
        self.place_in_first_region(machine);
        self.world.boot(machine)?;
        Ok(machine)
    }

    /// The configuration of a client on this machine.
    pub fn client_config(&mut self, machine: Machine, seeds: Vec<SocketAddr>) -> ClientConfig {
        self.sessions += 1;
        let seeds = seeds.iter().map(ToString::to_string).collect();
        ClientConfig {
            transport: self.client_transport(machine),
            sockets: Arc::new(self.world.sockets(machine)),
            session: Some(SessionId(self.sessions)),
            ..ClientConfig::new(self.client_identity.clone(), seeds)
        }
    }

    /// The QUIC settings of a client on this machine.
    pub fn client_transport(&mut self, machine: Machine) -> TransportConfig {
        self.sessions += 1;
        TransportConfig {
            rng_seed: Some(node::spread(self.seed ^ 0xc11e, self.sessions as u64)),
            certificate_clock: Some(Arc::new(self.world.clock(machine))),
            ..TransportConfig::default()
        }
    }

    /// The certificate of the clients.
    pub fn client_identity(&self) -> CertBundle {
        self.client_identity.clone()
    }

    /// The addresses of the nodes.
    pub fn addresses(&self) -> &[SocketAddr] {
        &self.addresses
    }

    /// The machine of a node.
    pub fn machine(&self, node: usize) -> Machine {
        self.nodes[node].machine
    }

    /// The disk of a node, to inspect it and to inject faults.
    pub fn disk(&self, node: usize) -> &SimDisk {
        &self.nodes[node].disk
    }

    /// The node, if it is running.
    pub fn node(&self, node: usize) -> Option<Arc<Node>> {
        self.nodes[node].running()
    }

    /// The state of the cluster as a running node sees it, like [`Node::status`].
    pub fn status(&self, node: usize) -> Option<serde_json::Value> {
        self.nodes[node].status()
    }

    /// Whether a running node does not serve a shard because it lost the shard's state: its state store is older than
    /// its log allows.
    pub fn has_lost_state(&self, node: usize) -> bool {
        self.node(node).is_some_and(|node| node.has_lost_state())
    }

    /// Asks the cluster, through one of its nodes, to drain a node or to end its drain.
    pub fn drain(&self, through: usize, node: usize, begins: bool) {
        if let Some(asked) = self.node(through) {
            let (machine, node) = (self.machine(through), NodeId(node as u64 + 1));
            self.world
                .spawn(machine, async move { asked.drain(node, begins).await });
        }
    }

    /// The error of a node that ended by itself. It stays off until it is restarted.
    pub fn failure(&self, node: usize) -> Option<String> {
        self.nodes[node].failure()
    }

    /// Whether the machine of a node is on.
    pub fn is_on(&self, node: usize) -> bool {
        self.world.is_on(self.nodes[node].machine)
    }

    /// Sets the actors of the nodes that start from now on, as a deploy or a roll-back does.
    pub fn deploy(&mut self, registry: Registry) {
        self.registry = registry;
    }

    /// Starts a node that is off.
    ///
    /// # Errors
    /// When its runtime cannot be created. If the node itself fails to start, [`Simulation::failure`] has the error.
    pub fn restart(&mut self, node: usize) -> anyhow::Result<()> {
        let registry = self.registry.clone();
        self.nodes[node].boot(&mut self.world, registry, self.seed)
    }
}

impl Drop for Simulation {
    fn drop(&mut self) {
        // Later users of this thread get real randomness again.
        entropy::unseed();
    }
}
