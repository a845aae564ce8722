//! The faults of a real run, and their order.
//!
//! Invariant: each fault is undone, and the cluster serves every actor again, before the next one begins. Only a command of the
//! operator may meet a fault of a process or of the network.

mod addresses;
mod disks;
mod machines;
mod members;
mod memory;
mod regions;
mod runners;

use std::cell::RefCell;
use std::fmt;
use std::ops::Range;
use std::time::Duration;

use clap::ValueEnum;
use clinch_types::NodeId;
use rand::rngs::StdRng;
use rand::seq::SliceRandom as _;
use rand::{RngExt as _, SeedableRng as _};

use super::clients::Clients;
use super::finding::{RECOVERS, STAYS};
use super::net::Drops;
use super::site::{Site, Start, until};
use super::timeline::Span;
use crate::workload::Calls;

/// How long a fault lasts, in ms. From 5 s on, the cluster records a node as down.
const LASTS: Range<u64> = 500..7000;
/// Number of calls that must succeed before the next step.
const CALLS_BETWEEN: usize = 150;

/// A fault, or a command of the operator.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, ValueEnum)]
pub(super) enum Fault {
    /// `kill -9` of one node
    Kill,
    /// `kill -9` of all nodes
    KillAll,
    /// A node stops with SIGTERM, and starts again
    Restart,
    /// SIGSTOP of one node
    Pause,
    /// `kill -9` of each runner in turn
    KillRunner,
    /// Each runner in turn stops with SIGTERM, and starts again
    RestartRunner,
    /// SIGSTOP of each runner in turn
    PauseRunner,
    /// A node is cut off from one other node, or from all
    Cut,
    /// A node only sends, or only receives
    OneWay,
    /// 5 to 30 % of the packets between nodes are lost
    Loss,
    /// Each sync of one node takes 50 to 500 ms
    SlowDisk,
    /// Each write of one node fails, because its disk is full
    FullDisk,
    /// The disks of all nodes reach their reserve
    AllDisksFull,
    /// No sync of one node returns
    HungDisk,
    /// The state store of a stopped node gets a flipped bit, or a zeroed, stale or misplaced block
    DamagedStore,
    /// The log of a stopped node gets such damage
    DamagedLog,
    /// The clock of one node is 30 days ahead or behind
    WrongClock,
    /// The link between two nodes breaks until the cluster has routed around it
    BrokenLink,
    /// Up to three nodes of five get new addresses at once, while another one is down
    NewAddresses,
    /// Nodes get new addresses in turn, with slow and stale name lookups
    SickNames,
    /// Nodes get new addresses in turn, beside a dead member whose replicas are rebuilt
    DeadMember,
    /// A node loses its disk, and gets its data again after `replace-disk`
    LostDisk,
    /// A backup is written over the files of a node, while the only other one with the last writes is down
    Backup,
    /// Two nodes start without their disks, one of them with `bootstrap`
    EmptyDisks,
    /// A node joins, and gets its share of the replicas
    Join,
    /// A node is drained and removed
    Drain,
    /// A node dies for good, and is removed with `--dead`
    Remove,
    /// Two replicas of a shard die for good, and `shards recover-quorum` goes on with the third
    LostQuorum,
    /// Large and slow actors exceed the memory budget of all nodes
    LowMemory,
    /// A shard is split
    Split,
    /// Actors move to the other region
    Move,
    /// A namespace gets a copy in the other region, which must catch up
    Copy,
    /// A region is lost, and the copy of its namespace takes over
    Promote,
}

impl Fault {
    /// Whether the fault needs the library of `disk`.
    pub(super) fn needs_library(self) -> bool {
        matches!(
            self,
            Self::SlowDisk | Self::FullDisk | Self::AllDisksFull | Self::HungDisk | Self::WrongClock
        )
    }

    /// Whether the fault needs a network namespace for each node.
    pub(super) fn needs_namespaces(self) -> bool {
        matches!(self, Self::NewAddresses | Self::SickNames | Self::DeadMember)
    }

    /// Whether the fault needs `--rivetkit`.
    pub(super) fn needs_runners(self) -> bool {
        matches!(self, Self::KillRunner | Self::RestartRunner | Self::PauseRunner)
    }

    /// What the fault does.
    pub(super) fn what(self) -> String {
        let value = self.to_possible_value().expect("no fault is hidden");
        value
            .get_help()
            .map(ToString::to_string)
            .unwrap_or_default()
            .replace('`', "")
    }
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.to_possible_value().expect("no fault is hidden").get_name())
    }
}

/// Injects the faults of one round.
pub(super) struct Nemesis<'a> {
    site: &'a Site,
    clients: &'a Clients,
    calls: &'a Calls,
    rng: RefCell<StdRng>,
    spans: RefCell<Vec<Span>>,
}

impl<'a> Nemesis<'a> {
    pub(super) fn new(site: &'a Site, clients: &'a Clients, calls: &'a Calls, seed: u64) -> Self {
        Self {
            site,
            clients,
            calls,
            rng: RefCell::new(StdRng::seed_from_u64(seed)),
            spans: RefCell::default(),
        }
    }

    /// The faults so far.
    pub(super) fn spans(&self) -> Vec<Span> {
        self.spans.borrow().clone()
    }

    /// Injects a fault, undoes it, and waits until the cluster has recovered.
    ///
    /// # Errors
    /// A [`super::Finding`] when the cluster breaks a law. Any other error when the fault cannot be injected.
    pub(super) async fn strike(&self, (fault, before): (Fault, usize)) -> anyhow::Result<()> {
        match fault {
            Fault::Kill | Fault::Restart | Fault::Pause | Fault::Cut | Fault::OneWay | Fault::Loss => {
                self.disturb(fault, self.one_of(self.site.nodes())).await?;
            }
            Fault::KillRunner | Fault::RestartRunner | Fault::PauseRunner => {
                runners::strike(self, fault).await?
            }
            Fault::KillAll => {
                let kill = async {
                    self.site.kill(&self.site.nodes()).await?;
                    self.site.run_all()
                };
                self.during(fault, "kill -9 of all nodes".into(), kill).await?;
            }
            Fault::SlowDisk => disks::slow(self).await?,
            Fault::FullDisk => disks::full(self).await?,
            Fault::AllDisksFull => machines::all_disks_full(self).await?,
            Fault::HungDisk => machines::hung_disk(self).await?,
            Fault::DamagedStore | Fault::DamagedLog => machines::damage(self, fault).await?,
            Fault::WrongClock => machines::wrong_clock(self, before % 2 == 0).await?,
            Fault::BrokenLink => machines::broken_link(self).await?,
            Fault::NewAddresses | Fault::SickNames | Fault::DeadMember if self.site.has_two_releases() => {}
            Fault::NewAddresses | Fault::SickNames | Fault::DeadMember => {
                addresses::strike(self, fault).await?
            }
            Fault::LostDisk => disks::lost(self).await?,
            Fault::Backup => disks::backup(self, before).await?,
            Fault::EmptyDisks => disks::empty(self, before % 2 == 0).await?,
            Fault::Join => members::join(self).await?,
            Fault::Drain => members::drain(self).await?,
            Fault::Remove => members::remove(self).await?,
            Fault::LostQuorum | Fault::LowMemory if !self.site.has_own_program() => {}
            Fault::LostQuorum => members::lose_quorum(self).await?,
            Fault::LowMemory => memory::low(self).await?,
            Fault::Split => members::split(self, None).await?,
            Fault::Move => regions::move_actors(self).await?,
            Fault::Copy => regions::copy(self).await.map(drop)?,
            Fault::Promote => {
                regions::promote(self).await?;
                // The region that was lost must take actors again.
                regions::move_actors(self).await?;
            }
        }
        self.recover().await
    }

    /// Waits until all nodes are ready, and all actors are served.
    pub(super) async fn recover(&self) -> anyhow::Result<()> {
        self.site.ready().await?;
        self.clients.served().await?;
        self.acknowledged().await
    }

    /// Waits until some calls that begin from now on have succeeded.
    async fn acknowledged(&self) -> anyhow::Result<()> {
        let from = self.calls.recorder.begun();
        until(RECOVERS, async || {
            match self.calls.recorder.acknowledged_since(from) {
                CALLS_BETWEEN.. => Ok(()),
                few => Err(format!("only {few} calls were acknowledged")),
            }
        })
        .await
    }

    /// A fault of a process or of the network.
    async fn disturb(&self, fault: Fault, node: NodeId) -> anyhow::Result<()> {
        let (site, lasts) = (self.site, Duration::from_millis(self.number(LASTS)));
        let mut others = site.nodes();
        others.retain(|other| *other != node);
        let (mut drops, either) = (Drops::default(), self.number(0..2) == 0);
        let text = match fault {
            Fault::Kill => format!("kill -9 of node {node}"),
            Fault::Restart => format!("node {node} stops and starts"),
            Fault::Pause => format!("node {node} is paused"),
            Fault::Cut => {
                let others = if either { others } else { vec![self.one_of(others)] };
                drops
                    .cut
                    .extend(others.iter().flat_map(|other| [(node, *other), (*other, node)]));
                format!("node {node} is cut off from {}", named(&others))
            }
            Fault::OneWay => {
                let link = |other: &NodeId| if either { (node, *other) } else { (*other, node) };
                drops.cut.extend(others.iter().map(link));
                format!(
                    "node {node} {} nothing",
                    if either { "sends" } else { "receives" }
                )
            }
            _ => {
                drops.loss = self.number(5..31) as u32;
                format!("{} % of the packets are lost", drops.loss)
            }
        };
        self.during(fault, text, async {
            site.ensure_running(STAYS, &[node])?;
            match fault {
                Fault::Kill => site.kill(&[node]).await?,
                Fault::Restart => site.cluster.stop(node).await?,
                Fault::Pause => site.cluster.pause(node)?,
                _ => site.network.set(drops).await?,
            }
            tokio::time::sleep(lasts).await;
            match fault {
                Fault::Kill | Fault::Restart => site.run(node, Start::Join),
                Fault::Pause => site.cluster.resume(node),
                _ => site.network.set(Drops::default()).await,
            }
        })
        .await
    }

    /// Does the work of an operator. Two times in three, one of `victims` has a fault meanwhile, at most `within` ms after the begin.
    async fn disturbed<T>(
        &self,
        victims: Vec<NodeId>,
        within: u64,
        work: impl Future<Output = anyhow::Result<T>>,
    ) -> anyhow::Result<T> {
        let fault = self.one_of(vec![
            Fault::Kill,
            Fault::Kill,
            Fault::Restart,
            Fault::Pause,
            Fault::Cut,
            Fault::OneWay,
        ]);
        let (node, after, is_calm) = (
            self.one_of(victims),
            self.number(0..within),
            self.number(0..3) == 0,
        );
        let disturbance = async {
            if is_calm {
                return Ok(());
            }
            tokio::time::sleep(Duration::from_millis(after)).await;
            self.disturb(fault, node).await
        };
        Ok(tokio::try_join!(Box::pin(work), Box::pin(disturbance))?.0)
    }

    /// Records a fault for as long as `work` takes.
    async fn during<T>(
        &self,
        fault: Fault,
        text: String,
        work: impl Future<Output = anyhow::Result<T>>,
    ) -> anyhow::Result<T> {
        let recorder = &self.calls.recorder;
        let (index, from_ns) = (self.spans.borrow().len(), recorder.now_ns());
        println!("{:7.1} s  {fault}: {text}", from_ns as f64 / 1e9);
        recorder.mark(&text);
        self.spans.borrow_mut().push(Span {
            fault,
            from_ns,
            to_ns: from_ns,
            text,
        });
        let done = Box::pin(work).await;
        self.spans.borrow_mut()[index].to_ns = recorder.now_ns();
        done
    }

    fn number(&self, range: Range<u64>) -> u64 {
        self.rng.borrow_mut().random_range(range)
    }

    fn shuffled<T>(&self, mut all: Vec<T>) -> Vec<T> {
        all.shuffle(&mut *self.rng.borrow_mut());
        all
    }

    fn one_of<T>(&self, all: Vec<T>) -> T {
        self.shuffled(all).swap_remove(0)
    }
}

/// `node 1`, or `nodes 1, 2`.
fn named(nodes: &[NodeId]) -> String {
    let ids: Vec<String> = nodes.iter().map(ToString::to_string).collect();
    format!("node{} {}", if ids.len() == 1 { "" } else { "s" }, ids.join(", "))
}
