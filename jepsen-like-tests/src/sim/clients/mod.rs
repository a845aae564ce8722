//! The clients of a simulated cluster, each on its own machine.
//!
//! Roaming clients find the owner and leave a faulty node. Pinned clients always call the same node, and so detect its
//! wrong responses. Repeating clients send each request several times, also to several nodes at once, with the same
//! request id.
//!
//! Invariant: every call is recorded in the history before it is sent.

pub(crate) mod callers;
pub(crate) mod crowd;
pub(crate) mod failed_sends;
pub(crate) mod listeners;
pub(crate) mod orders;
mod payouts;
mod repeating;
pub(crate) mod restores;
pub(crate) mod roles;
mod rust_connections;
pub(crate) mod stale_readers;
pub(crate) mod stalls;
pub(crate) mod websockets;

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use clinch::simulate::{Machine, Simulation};
use clinch_client::{Client, ClientConfig};
use clinch_transport::{CertBundle, Sockets, TransportConfig};
use clinch_types::{NodeId, SessionId};
use parking_lot::Mutex;
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};

use super::Broken;
use crate::doors::{Direct, Door, Wire};
use crate::history::{Answer, Op, Outcome};
use crate::workload::Calls;
use roles::Role;
use rust_connections::RustConnection;
use stale_readers::{StaleReader, Suspects};

/// The state that all clients of a run share.
#[derive(Clone)]
pub(super) struct Crew {
    pub(super) calls: Calls,
    pub(super) keys: Arc<Vec<String>>,
    pub(super) stop: Arc<AtomicBool>,
    /// The ids of actors with events, by key.
    pub(super) actors: Arc<Mutex<BTreeMap<String, String>>>,
    /// Number of clients that have not ended.
    pub(super) working: Arc<Mutex<usize>>,
    /// Nodes that may have been replaced as owners without knowing it.
    pub(super) suspects: Suspects,
    /// The service that the steps of workflows call.
    pub(super) shop: crate::actors::Shop,
    /// The payment provider of the shop whose namespace is restored.
    pub(super) provider: super::shop::Provider,
    /// A factor for the pauses between calls.
    pub(super) slowness: u64,
    /// Violations that the clients detect themselves, because the history does not show them.
    pub(super) broken: Arc<Mutex<Vec<Broken>>>,
}

/// The behaviour of a client.
#[derive(Debug, Clone, Copy)]
pub(super) enum Manner {
    /// Behaves like an application.
    Roaming,
    /// Calls only this node. A second client reads from the same node while it is suspected.
    Pinned(usize),
    /// Has long connections to halls.
    Staying,
    /// Repeats its requests at different nodes.
    Repeating,
    /// Sends requests again, seconds after their answers. If it acknowledges its answers, such a late copy must be refused.
    Late { acknowledges: bool },
}

/// One client.
struct Member {
    crew: Crew,
    name: String,
    rng: StdRng,
    /// Maximum pause between two calls, in ms.
    pause_ms: u64,
    /// Share of reads, in percent.
    reads: u32,
    /// The last known value of each register, for compare-and-set operations.
    seen: BTreeMap<String, i64>,
}

impl Crew {
    /// Starts a client on a new machine.
    pub(super) fn join(
        &self,
        sim: &mut Simulation,
        number: usize,
        manner: Manner,
    ) -> anyhow::Result<Machine> {
        let machine = sim.add_machine()?;
        let addresses = sim.addresses().to_vec();
        let mut rng = StdRng::seed_from_u64(sim.seed().wrapping_mul(77).wrapping_add(number as u64));
        let member = Member {
            crew: self.clone(),
            name: match manner {
                Manner::Roaming => format!("{number}-roaming"),
                Manner::Pinned(node) => format!("{number}-pinned-{}", node + 1),
                Manner::Staying => format!("{number}-staying"),
                Manner::Repeating => format!("{number}-repeating"),
                Manner::Late { .. } => format!("{number}-late"),
            },
            pause_ms: rng.random_range(2..60) * self.slowness,
            reads: rng.random_range(20..80),
            seen: BTreeMap::new(),
            rng,
        };
        let working = self.working.clone();
        let ended = move || *working.lock() -= 1;
        *self.working.lock() += 1;
        match manner {
            Manner::Roaming => {
                let config = sim.client_config(machine, addresses);
                sim.world().spawn(machine, async move {
                    member.roam(config).await;
                    ended();
                });
            }
            Manner::Staying => {
                let config = sim.client_config(machine, addresses);
                let Member { crew, rng, .. } = member;
                sim.world().spawn(machine, async move {
                    RustConnection { crew, rng }.run(config).await;
                    ended();
                });
            }
            Manner::Pinned(node) => {
                let (way, other) = (
                    self.way(sim, machine, number as u128),
                    self.way(sim, machine, (1 << 32) + number as u128),
                );
                let looker = StaleReader {
                    crew: self.clone(),
                    name: format!("{number}-looking-{}", node + 1),
                    node,
                    rng: StdRng::seed_from_u64(sim.seed().wrapping_mul(79).wrapping_add(number as u64)),
                };
                sim.world().spawn(machine, async move {
                    let look = async {
                        if let Some(door) = other.door(node) {
                            looker.look(door).await;
                        }
                    };
                    tokio::select! {
                        biased;
                        () = member.stay(way, node) => {}
                        () = look => {}
                    }
                    ended();
                });
            }
            Manner::Repeating | Manner::Late { .. } => {
                let way = self.way(sim, machine, number as u128);
                sim.world().spawn(machine, async move {
                    member.repeat(way, manner).await;
                    ended();
                });
            }
        }
        Ok(machine)
    }

    /// Connects a Rust client. Retries until it succeeds or the run ends.
    pub(super) async fn connect(&self, config: ClientConfig) -> Option<Client> {
        while !self.stop.load(Ordering::Relaxed) {
            let again = ClientConfig {
                transport: config.transport.clone(),
                sockets: config.sockets.clone(),
                session: config.session,
                ..ClientConfig::new(config.identity.clone(), config.seeds.clone())
            };
            if let Ok(client) = Client::connect(again).await {
                return Some(client);
            }
        }
        None
    }

    fn way(&self, sim: &mut Simulation, machine: Machine, number: u128) -> Way {
        let (config, identity) = (sim.client_transport(machine), sim.client_identity());
        let sockets: Arc<dyn Sockets> = Arc::new(sim.world().sockets(machine));
        Way {
            config,
            identity,
            sockets,
            addresses: sim.addresses().to_vec(),
            session: SessionId((1 << 64) + number),
        }
    }
}

/// The parts that a direct client needs to reach the nodes.
struct Way {
    config: TransportConfig,
    identity: CertBundle,
    sockets: Arc<dyn Sockets>,
    addresses: Vec<SocketAddr>,
    session: SessionId,
}

impl Way {
    /// A client of this node only.
    fn door(self, node: usize) -> Option<Door> {
        let doors = self.doors()?;
        doors.into_iter().nth(node).map(Door::Direct)
    }

    fn doors(self) -> Option<Vec<Direct>> {
        let wire = Wire::on(self.config, self.identity, self.sockets).ok()?;
        let first = Direct::to(NodeId(1), self.addresses.first()?.to_string(), wire, self.session);
        let doors = (1..).zip(&self.addresses);
        Some(
            doors
                .map(|(id, address)| first.turned_to(NodeId(id), address.to_string()))
                .collect(),
        )
    }
}

impl Member {
    fn stopped(&self) -> bool {
        self.crew.stop.load(Ordering::Relaxed)
    }

    async fn rest(&mut self, answered: bool) {
        let longest = if answered { self.pause_ms } else { 40 };
        let pause = self.rng.random_range(1..=longest);
        tokio::time::sleep(Duration::from_millis(pause)).await;
    }

    fn draw(&mut self) -> (String, Op) {
        let key = self.crew.keys[self.rng.random_range(0..self.crew.keys.len())].clone();
        let read = self.rng.random_range(0..100) < self.reads;
        let number = self.crew.calls.number();
        let seldom = self.rng.random_range(0..100) < 6;
        let op = match (Role::of(&key), read) {
            (Role::Counter, true) => Op::Read,
            (Role::Counter, false) => Op::Increment(number),
            (Role::Till, _) => Op::Till,
            (Role::Churn, _) if seldom => Op::End,
            (_, false) if seldom => Op::Spoil(number),
            (Role::Register, true) => Op::Get,
            (Role::Register, false) => {
                if self.rng.random_bool(0.5) {
                    Op::Cas(self.seen.get(&key).copied().unwrap_or(0), number)
                } else {
                    Op::Write(number)
                }
            }
            (Role::List, true) => Op::List,
            (Role::List, false) => Op::Append(number),
            (Role::Stamp, true) => Op::Stamps,
            (Role::Stamp, false) => Op::Stamp(number),
            (Role::Schedule, true) => Op::Fired,
            (Role::Schedule, false) => Op::Remind(number, self.rng.random_range(0..3000)),
            (Role::Churn, true) => Op::Sum,
            (Role::Churn, false) => Op::Add(number),
            (Role::Account, true) => Op::Account,
            (Role::Account, false) => Op::Pay(number, self.another(&key)),
            (Role::Chain, true) => Op::List,
            (Role::Chain, false) => Op::Relay(number, self.another(&key)),
            (Role::Queue, _) => match self.rng.random_range(0..10) {
                0 => Op::Works,
                1..=3 => Op::Push(number),
                4 => Op::Enqueue(number),
                5 | 6 => Op::Pop,
                _ => Op::Work(self.rng.random_range(0..5)),
            },
            (Role::Ticker, true) => Op::Ticks,
            (Role::Ticker, false) => Op::Begin(number),
            (Role::Buyer, true) => Op::Bought,
            (Role::Buyer, false) => Op::Buy(number),
            (Role::Hall, true) if self.rng.random_bool(0.5) => Op::Visits,
            (Role::Events | Role::Hall, true) => Op::List,
            (Role::Events | Role::Hall, false) => Op::Tell(number),
        };
        (key, op)
    }

    /// The number of another actor of the same role.
    fn another(&mut self, key: &str) -> i64 {
        let role = Role::of(key);
        let others: Vec<i64> = self
            .crew
            .keys
            .iter()
            .filter(|other| *other != key && Role::of(other) == role)
            .filter_map(|other| other[1..].parse().ok())
            .collect();
        others[self.rng.random_range(0..others.len())]
    }

    fn learn(&mut self, key: &str, answer: &Answer) {
        if let Outcome::Ok(value) = answer.outcome
            && Role::of(key) == Role::Register
        {
            self.seen.insert(key.to_owned(), value);
        }
        if let Some(meta) = answer.meta.as_ref().filter(|_| Role::of(key) == Role::Events) {
            let actors = &mut self.crew.actors.lock();
            actors.insert(key.to_owned(), meta.incarnation.clone());
        }
    }

    async fn roam(mut self, config: ClientConfig) {
        let Some(client) = self.crew.connect(config).await else {
            return;
        };
        let door = Door::Roaming(client.cluster().clone());
        while !self.stopped() {
            let (key, op) = self.draw();
            let timeout = Duration::from_millis(self.rng.random_range(200..6000));
            let answer = self.crew.calls.call(&door, &self.name, &key, op, timeout).await;
            self.learn(&key, &answer);
            self.rest(answer.is_ok()).await;
        }
    }

    async fn stay(mut self, way: Way, node: usize) {
        let Some(door) = way.door(node) else { return };
        // Mostly reads, because this client has to detect stale ones.
        self.reads = self.reads.max(60);
        while !self.stopped() {
            let (key, op) = self.draw();
            let timeout = Duration::from_millis(self.rng.random_range(100..2000));
            let answer = self.crew.calls.call(&door, &self.name, &key, op, timeout).await;
            self.learn(&key, &answer);
            self.rest(answer.is_ok()).await;
        }
    }
}
