//! The nemesis injects the faults of a run: it chooses events from the plan of the seed, and ends each after some time.
//!
//! Invariants: after [`Nemesis::heal`] there are no faults, and every node runs. Each event is recorded in the history,
//! and counted only when it really happens.

mod damage;
mod disks;
mod lasting;
mod links;
mod members;
mod operator;
mod regions;
mod splits;
mod wipes;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use clinch::simulate::{LinkRule, Machine, MachineClock, Simulation};
use clinch_storage::SimFaults;
use clinch_types::{Clock as _, ShardId};
use rand::RngExt as _;
use rand::rngs::StdRng;

use self::members::Removal;
pub(super) use self::splits::splits_end;
use self::wipes::Wipe;
use super::Broken;
use super::clients::Crew;
use super::clients::stale_readers::Suspects;
use super::faults::{Fault, Plan};
use super::fired::Fired;
use super::places::{self, Places};
use crate::history::Recorder;

/// Maximum difference of clocks with different rates after a run of some minutes, in ms.
const DRIFT_MAX_MS: i64 = 30_000;

/// The end of an event.
enum Undo {
    Join(Vec<(Machine, Machine)>),
    Calm(Vec<(Machine, Machine)>),
    Disk(usize, fn(&mut SimFaults)),
    Stutter(usize, u32),
    /// Not an end, but the second part of an event: the node receives nothing from the others.
    Deafen(usize),
    /// Also a second part: the owner of the shard hands it over to this node.
    HandBack(ShardId, usize),
    /// Also a second part: the machine with the failed disk loses power.
    Darken(usize),
    Unhang(usize),
    FreeSpace(usize),
}

/// An owner that is handing its shard over, and will be cut off as soon as it has named its successor.
struct Parting {
    node: usize,
    /// How many times owners had reached this place before.
    seen: u64,
    until: Duration,
}

/// Injects the faults of one run.
pub(super) struct Nemesis {
    plan: Plan,
    rng: StdRng,
    recorder: Recorder,
    places: Places,
    suspects: Suspects,
    parting: Option<Parting>,
    clients: Vec<Machine>,
    /// Number of cuts that have ended.
    pub(super) cuts_ended: u64,
    shards: u32,
    next: Duration,
    undo: BTreeMap<(Duration, u64), Undo>,
    undos: u64,
    /// Stopped nodes, each with the time of its restart.
    down: BTreeMap<usize, Duration>,
    disks: Vec<SimFaults>,
    /// The nodes with damaged files, until they are repaired, and whether each is getting lost states from other nodes.
    damaged: BTreeMap<usize, bool>,
    /// Damage that waits for a moment at which the cluster survives it.
    due: VecDeque<(Fault, usize)>,
    /// An older copy of each node's state store.
    copies: BTreeMap<usize, Vec<u8>>,
    copy_at: Duration,
    has_lasting_disk: bool,
    /// Nodes that have never been started.
    spares: Vec<usize>,
    /// The node that is being drained.
    drained: Option<usize>,
    removal: Option<Removal>,
    /// Nodes that were removed from the cluster.
    removed: BTreeSet<usize>,
    removed_at: Option<Duration>,
    /// The node without a disk.
    wiped: Option<Wipe>,
    /// Nodes whose removal was requested. A request may take effect later.
    asked: BTreeSet<usize>,
    /// The paths of the commands that the operator has given.
    commands: Vec<String>,
    /// The maximum by which any wall clock was ever ahead, in ms.
    furthest_ms: i64,
    /// Violations: nodes that ended by themselves although their disks were healthy.
    pub(super) broken: Vec<Broken>,
    pub(super) fired: Fired,
}

impl Nemesis {
    pub(super) fn new(
        sim: &mut Simulation,
        plan: Plan,
        mut rng: StdRng,
        crew: &Crew,
        places: Places,
        shards: u32,
    ) -> Self {
        let nodes = sim.len();
        let mut fired = Fired::default();
        sim.world().set_links(plan.links);
        for node in 0..nodes {
            if plan.faults.contains(&Fault::ClockSkew) {
                sim.jump_clock(node, rng.random_range(-600_000..600_000));
                fired.count(Fault::ClockSkew);
            }
            if plan.faults.contains(&Fault::ClockDrift) {
                let machine = sim.machine(node);
                sim.world().set_rate(machine, rng.random_range(0.93..1.07));
                fired.count(Fault::ClockDrift);
            }
        }
        fired.add(
            Fault::SmallLimits.name(),
            plan.faults.contains(&Fault::SmallLimits).into(),
        );
        // Among many other faults, the moments for it are rare. So it waits for them from the beginning.
        let due = [0, 1, 0, 1]
            .into_iter()
            .filter(|_| plan.faults.contains(&Fault::TwoDamaged))
            .map(|node| (Fault::TwoDamaged, node))
            .collect();
        let mut disks = vec![SimFaults::default(); nodes];
        for (node, faults) in disks.iter_mut().enumerate() {
            faults.sync_latency = (Duration::from_micros(100), Duration::from_millis(2));
            if plan.faults.contains(&Fault::LyingSync) {
                faults.sync_lies = rng.random_range(0.5..1.0);
            }
            sim.disk(node).set_faults(faults.clone());
        }
        Self {
            next: sim.now() + plan.gap.0,
            has_lasting_disk: plan.faults.contains(&Fault::LastingDisk)
                && !super::run::grows(sim.seed(), &plan),
            plan,
            rng,
            recorder: crew.calls.recorder.clone(),
            places,
            suspects: crew.suspects.clone(),
            parting: None,
            clients: Vec::new(),
            shards,
            undo: BTreeMap::new(),
            undos: 0,
            down: BTreeMap::new(),
            disks,
            damaged: BTreeMap::new(),
            due,
            copies: BTreeMap::new(),
            copy_at: Duration::ZERO,
            spares: (0..nodes).filter(|node| !sim.is_on(*node)).collect(),
            drained: None,
            removal: None,
            removed: BTreeSet::new(),
            removed_at: None,
            wiped: None,
            cuts_ended: 0,
            asked: BTreeSet::new(),
            commands: Vec::new(),
            furthest_ms: 0,
            broken: Vec::new(),
            fired,
        }
    }

    /// Sets the machines of the clients, which can be cut off, too.
    pub(super) fn set_clients(&mut self, clients: Vec<Machine>) {
        self.clients = clients;
    }

    /// Begins and ends events. Call it between two steps.
    pub(super) fn tick(&mut self, sim: &mut Simulation) {
        let now = sim.now();
        self.bury(sim);
        self.part(sim);
        self.copy_states(sim);
        self.damage_if_due(sim);
        self.go_on_removing(sim);
        self.go_on_replacing(sim);
        self.furthest_ms = clocks(sim)
            .iter()
            .map(MachineClock::skew_ms)
            .fold(self.furthest_ms, i64::max);
        while let Some(entry) = self.undo.first_entry()
            && entry.key().0 <= now
        {
            let undo = entry.remove();
            self.end(sim, undo);
        }
        let up: Vec<usize> = self
            .down
            .iter()
            .filter(|(_, at)| **at <= now)
            .map(|(n, _)| *n)
            .collect();
        for node in up {
            self.down.remove(&node);
            self.start(sim, node);
        }
        if now >= self.next {
            let (least, most) = self.plan.gap;
            self.next = now + self.rng.random_range(least..=most);
            self.event(sim);
        }
    }

    /// Handles nodes that ended by themselves, and nodes whose power was cut at a place in the code.
    fn bury(&mut self, sim: &mut Simulation) {
        if let Some((node, place)) = self.places.struck() {
            self.fired.count(Fault::Place);
            self.recorder
                .mark(format!("power loss of node {} at {place}", node + 1));
            let is_dead = self.dies_for_good(sim, node);
            sim.power_loss(node);
            if !is_dead {
                self.restart_within(sim, node, 2000);
            }
        }
        self.look_at_repairs(sim);
        for node in 0..sim.len() {
            let Some(reason) = sim.failure(node) else { continue };
            if self.down.contains_key(&node) || self.bury_removed(sim, node, &reason) {
                continue;
            }
            self.recorder
                .mark(format!("node {} ended by itself: {reason}", node + 1));
            sim.world().note("gave up", reason.as_bytes());
            self.judge_failure(sim, node, &reason);
            self.restart_within(sim, node, 1500);
        }
    }

    fn restart_within(&mut self, sim: &Simulation, node: usize, most_ms: u64) {
        let at = sim.now() + Duration::from_millis(self.rng.random_range(20..most_ms));
        self.down.insert(node, at);
    }

    fn start(&mut self, sim: &mut Simulation, node: usize) {
        self.recorder.mark(format!("start of node {}", node + 1));
        sim.world().note("start", &[node as u8]);
        if let Err(error) = sim.restart(node) {
            self.broken.push(Broken {
                law: "simulator".into(),
                text: format!("a machine cannot be started: {error}"),
            });
        }
    }

    fn running(&self, sim: &Simulation) -> Vec<usize> {
        (0..sim.len())
            .filter(|node| sim.is_on(*node) && !self.down.contains_key(node))
            .collect()
    }

    /// Chooses an event, and injects it if possible.
    fn event(&mut self, sim: &mut Simulation) {
        let weights: Vec<(Fault, u32)> = self.plan.faults.iter().map(|f| (*f, f.weight())).collect();
        let total: u32 = weights.iter().map(|(_, weight)| weight).sum();
        if total == 0 {
            return;
        }
        let mut drawn = self.rng.random_range(0..total);
        let Some((fault, _)) = weights
            .into_iter()
            .find(|(_, weight)| match drawn.checked_sub(*weight) {
                Some(rest) => {
                    drawn = rest;
                    false
                }
                None => true,
            })
        else {
            return;
        };
        let running = self.running(sim);
        if running.is_empty() {
            return;
        }
        let any = running[self.rng.random_range(0..running.len())];
        // Prefer owners, because faults of owners reveal more.
        let owner = self.rng.random_bool(0.4).then(|| self.draw_owner(sim)).flatten();
        let node = owner.map_or(any, |(_, owner)| owner);
        if let Some(what) = self.strike(sim, fault, node, &running) {
            self.fired.count(fault);
            sim.world().note(fault.name(), &[node as u8]);
            self.recorder.mark(format!("{fault}: {what}"));
        }
    }

    /// Injects a fault, and returns a description. `None` if it is not possible now, or if it will be counted later.
    fn strike(
        &mut self,
        sim: &mut Simulation,
        fault: Fault,
        node: usize,
        running: &[usize],
    ) -> Option<String> {
        match fault {
            Fault::PowerLoss | Fault::Kill => {
                self.end_node(sim, node, fault == Fault::Kill);
                Some(format!("node {}", node + 1))
            }
            Fault::PowerLossSeveral => {
                let many = self.rng.random_range(2..=sim.len().max(3) - 1);
                let chosen: Vec<usize> = running
                    .iter()
                    .copied()
                    .filter(|n| *n != node)
                    .take(many)
                    .collect();
                for other in &chosen {
                    self.end_node(sim, *other, false);
                }
                (!chosen.is_empty()).then(|| format!("{} nodes", chosen.len()))
            }
            Fault::PowerLossAll | Fault::KillAll => {
                for other in running {
                    self.end_node(sim, *other, fault == Fault::KillAll);
                }
                Some(format!("{} nodes", running.len()))
            }
            Fault::Place | Fault::Death => {
                self.arm(sim, node);
                None
            }
            Fault::SlowSync
            | Fault::FailingSync
            | Fault::FullDisk
            | Fault::HungDisk
            | Fault::LowSpace
            | Fault::SlowVotes => {
                self.trouble_disk(sim, fault, node);
                Some(format!("node {}", node + 1))
            }
            Fault::BitRot | Fault::StateRot | Fault::StateBack | Fault::LogCut | Fault::TwoDamaged => {
                self.due.push_back((fault, node));
                None
            }
            Fault::Deposed => self.depose(sim),
            Fault::ClockAtStart => self.start_with_wrong_clock(sim, running),
            Fault::Zombie => self.zombie(sim),
            Fault::Join => match self.spares.pop() {
                Some(spare) => {
                    self.start(sim, spare);
                    Some(format!("node {}", spare + 1))
                }
                None => self.drain(sim, node),
            },
            Fault::Remove => self.remove(sim, node),
            Fault::Split => self.split(sim, node),
            Fault::Repeat => self.repeat(sim),
            Fault::Wipe => self.wipe(sim, node),
            Fault::RegionCut | Fault::RegionOneWay | Fault::RegionSlow => self.part_regions(sim, fault),
            Fault::Isolate
            | Fault::IsolateAll
            | Fault::Bridge
            | Fault::Ring
            | Fault::OneWay
            | Fault::ClientCut => self.partition(sim, fault, node),
            Fault::Delay => Some(self.delay(sim, node)),
            Fault::Pause => {
                let time = Duration::from_millis(self.rng.random_range(300..4000));
                sim.pause(node, time);
                self.suspect(sim, node, time + Duration::from_secs(1));
                Some(format!("node {} for {time:?}", node + 1))
            }
            Fault::Stutter => {
                let times = self.rng.random_range(3..20);
                self.later(sim, 1..100, Undo::Stutter(node, times));
                Some(format!("node {}, {times} times", node + 1))
            }
            Fault::ClockJump => Some(self.jump_clock(sim, node)),
            Fault::HandOver => self.hand_over(sim, node),
            Fault::Loss
            | Fault::Duplicate
            | Fault::Reorder
            | Fault::Corrupt
            | Fault::ClockSkew
            | Fault::ClockDrift
            | Fault::LyingSync
            | Fault::Restore
            | Fault::NamespaceRestore
            | Fault::SmallLimits
            | Fault::LastingDisk
            | Fault::Backup => None,
        }
    }

    fn jump_clock(&mut self, sim: &mut Simulation, node: usize) -> String {
        let by = self.rng.random_range(-120_000..120_000);
        sim.jump_clock(node, by);
        format!("node {} by {by} ms", node + 1)
    }

    fn delay(&mut self, sim: &mut Simulation, node: usize) -> String {
        let rule = LinkRule {
            delay_us: (20_000, 250_000),
            ..self.plan.links
        };
        let links = self.links_of(sim, node);
        for (from, to) in &links {
            sim.world().set_link(*from, *to, Some(rule));
        }
        self.later(sim, 200..4000, Undo::Calm(links));
        format!("node {}", node + 1)
    }

    fn depose(&mut self, sim: &mut Simulation) -> Option<String> {
        let (_, owner) = self.draw_owner(sim)?;
        let others = (0..sim.len()).filter(|other| *other != owner);
        let links: Vec<_> = others
            .map(|other| (sim.machine(owner), sim.machine(other)))
            .collect();
        for (from, to) in &links {
            sim.world().cut(*from, *to);
        }
        self.later(sim, 700..1500, Undo::Join(links));
        Some(format!("node {}", owner + 1))
    }

    /// It is the same node throughout a run, so that this fault leaves most clocks right.
    fn start_with_wrong_clock(&mut self, sim: &mut Simulation, running: &[usize]) -> Option<String> {
        let node = Some((sim.seed() % 3) as usize).filter(|node| running.contains(node))?;
        let are_all_off = self.rng.random_bool(0.25);
        for other in running.iter().filter(|other| are_all_off || **other == node) {
            self.end_node(sim, *other, false);
        }
        let by = self.rng.random_range(-600_000..600_000) - clocks(sim)[node].skew_ms();
        sim.jump_clock(node, by);
        Some(format!("node {} by {by} ms", node + 1))
    }

    /// Cuts the power of a node at a named place in the code.
    fn arm(&mut self, sim: &Simulation, node: usize) {
        let choice: &[&'static str] = if self.rng.random_bool(0.5) {
            &places::SELDOM
        } else {
            &places::ALL
        };
        let place = choice[self.rng.random_range(0..choice.len())];
        let place = self.rng.random_bool(0.9).then_some(place);
        // At a rare place, cut the power soon and for any node: otherwise it would never happen there.
        let times = place.map_or(2000, |place| self.places.seen(place));
        let after = self.rng.random_range(0..=(times / 20).min(2000));
        let node = (times > 200).then_some(node);
        self.places.arm(sim, node, place, after);
    }

    fn end_node(&mut self, sim: &mut Simulation, node: usize, kill: bool) {
        if kill {
            sim.kill_after_note(node)
        } else {
            sim.power_loss(node)
        }
        self.restart_within(sim, node, 4000);
    }

    fn later(&mut self, sim: &Simulation, within_ms: std::ops::Range<u64>, undo: Undo) {
        let at = sim.now() + Duration::from_millis(self.rng.random_range(within_ms));
        self.undos += 1;
        self.undo.insert((at, self.undos), undo);
    }

    fn end(&mut self, sim: &mut Simulation, undo: Undo) {
        match undo {
            Undo::Join(links) => {
                self.cuts_ended += 1;
                for (from, to) in links {
                    sim.world().join(from, to);
                }
            }
            Undo::Calm(links) => {
                for (from, to) in links {
                    sim.world().set_link(from, to, None);
                }
            }
            Undo::Disk(node, change) => {
                change(&mut self.disks[node]);
                self.set_disk(sim, node);
            }
            Undo::Unhang(node) => sim.disk(node).set_hung(false),
            Undo::FreeSpace(node) => sim.disk(node).set_free(None),
            Undo::Deafen(node) => self.deafen(sim, node),
            Undo::Darken(node) => {
                if sim.is_on(node) && !self.down.contains_key(&node) {
                    self.end_node(sim, node, false);
                    self.fired.count(Fault::PowerLoss);
                    self.recorder.mark(format!(
                        "power-loss: node {}, after its disk had failed",
                        node + 1
                    ));
                }
            }
            Undo::HandBack(shard, node) => {
                if let Some(what) = self.hand_back(sim, shard, node) {
                    self.fired.count(Fault::HandOver);
                    self.recorder.mark(format!("hand-over: {what}"));
                }
            }
            Undo::Stutter(node, left) => {
                sim.pause(node, Duration::from_millis(self.rng.random_range(20..250)));
                if left > 0 {
                    self.later(sim, 30..400, Undo::Stutter(node, left - 1));
                }
            }
        }
    }

    /// Ends all faults, and starts every stopped node.
    pub(super) fn heal(&mut self, sim: &mut Simulation) {
        // Nodes that ended before this point may have done so because of a fault.
        self.bury(sim);
        self.plan.faults.clear();
        self.undo.clear();
        self.parting = None;
        self.places.disarm();
        sim.heal();
        sim.world().set_links(LinkRule::default());
        // Set all clocks to the same time, later than any of them ever showed, so that every schedule is due.
        // Clocks that have drifted differ by more than their offsets.
        let clocks = clocks(sim);
        let wall = |node: usize| clocks[node].wall().0.cast_signed();
        let furthest = wall(0) - clocks[0].skew_ms() + self.furthest_ms + DRIFT_MAX_MS;
        for node in 0..sim.len() {
            sim.jump_clock(node, furthest - wall(node));
        }
        for node in 0..sim.len() {
            let machine = sim.machine(node);
            sim.world().resume(machine);
            sim.world().set_rate(machine, 1.0);
            self.disks[node] = SimFaults::default();
            sim.disk(node).set_hung(false);
            sim.disk(node).set_free(None);
            self.set_disk(sim, node);
        }
        self.give_up_removal();
        // Start the nodes that have not joined yet.
        let down = std::mem::take(&mut self.down).into_keys();
        for node in down.chain(std::mem::take(&mut self.spares)) {
            self.start(sim, node);
        }
    }

    /// After [`Nemesis::heal`], only restarts nodes that have ended by themselves. An earlier disk fault may still
    /// cause this once.
    pub(super) fn tend(&mut self, sim: &mut Simulation) {
        let broken = self.broken.len();
        self.bury(sim);
        // The damage on its disk may be from before the end of the faults.
        self.broken.truncate(broken);
        self.go_on_removing(sim);
        self.go_on_replacing(sim);
        let now = sim.now();
        let up: Vec<usize> = self
            .down
            .iter()
            .filter(|(_, at)| **at <= now)
            .map(|(n, _)| *n)
            .collect();
        for node in up {
            self.down.remove(&node);
            self.start(sim, node);
        }
    }

    /// The counts of all faults, including those of the disks and the network.
    pub(super) fn fired(&self, sim: &mut Simulation) -> Fired {
        self.fired.clone().with_world(sim)
    }
}

/// The clock of every node.
fn clocks(sim: &mut Simulation) -> Vec<MachineClock> {
    (0..sim.len())
        .map(|node| {
            let machine = sim.machine(node);
            sim.world().clock(machine)
        })
        .collect()
}
