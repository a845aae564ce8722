//! The kinds of faults, and the choice of faults for a seed.
//!
//! Like in swarm testing, each seed has only some of the faults, with its own intensity, because faults hide each
//! other: a cluster that is always partitioned never writes enough to lose a torn end of its log.

use std::collections::BTreeSet;
use std::fmt;
use std::ops::Range;
use std::str::FromStr;
use std::time::Duration;

use clinch::simulate::LinkRule;
use rand::RngExt as _;
use rand::rngs::StdRng;

/// In these seeds nodes always join and leave, and half of them have two regions. The report uses them.
pub(super) const CHANGING_SEEDS: Range<u64> = 2_000_000..3_000_000;
/// All of these seeds have the shop.
const SHOP_SEEDS: Range<u64> = 3_000_000..4_000_000;

/// The faults of a simulation.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Fault {
    /// One node loses power: each write that is not synced survives, is lost, or survives partly.
    PowerLoss,
    /// Several nodes, not all, lose power at once.
    PowerLossSeveral,
    /// All nodes lose power at once.
    PowerLossAll,
    /// `kill -9` of one node.
    Kill,
    /// `kill -9` of all nodes at once.
    KillAll,
    /// A power loss at a named place in the code.
    Place,
    /// Syncs take up to 30 ms, sometimes up to 500 ms.
    SlowSync,
    /// A sync fails, and what it should have written is lost.
    FailingSync,
    /// Syncs report success but do nothing. No program survives this, so it is only used on demand, to test the
    /// checkers.
    LyingSync,
    /// A disk is full for some time.
    FullDisk,
    /// A bit flips in the files of a node that is off.
    BitRot,
    /// One node is cut off from the others.
    Isolate,
    /// One node is cut off from the others and from all clients.
    IsolateAll,
    /// Two nodes do not reach each other; the others reach both.
    Bridge,
    /// Every node reaches only its two neighbours.
    Ring,
    /// Packets from one node to another are lost, those back are not.
    OneWay,
    /// Some clients do not reach some nodes.
    ClientCut,
    /// Packets are lost.
    Loss,
    /// Packets arrive twice, and late copies of requests arrive.
    Duplicate,
    /// Packets overtake each other.
    Reorder,
    /// Packets arrive with a flipped bit.
    Corrupt,
    /// Packets are delayed.
    Delay,
    /// A node is paused for longer than its lease.
    Pause,
    /// A node is paused repeatedly for short times.
    Stutter,
    /// A wall clock jumps, forwards or backwards.
    ClockJump,
    /// Wall clocks are off by minutes.
    ClockSkew,
    /// Clocks run at different rates.
    ClockDrift,
    /// A shard is handed over under load, and sometimes back soon afterwards.
    HandOver,
    /// An owner is paused for longer than its lease, and then receives nothing from other nodes for some time. Clients
    /// can reach it, but it cannot learn that it was replaced.
    Zombie,
    /// A new node joins. Also, the first nodes form the cluster one after the other, with power losses in between.
    Join,
    /// A bit flips in the state store of a node that is off.
    StateRot,
    /// The state store of a stopped node is replaced by an older copy.
    StateBack,
    /// A shard is split.
    Split,
    /// A node leaves for good, after a drain or because it is dead. Or it is off for so long that others get its replicas.
    Remove,
    /// A node dies for good at a named place in the code, and is removed.
    Death,
    /// An operator gives a command twice, late, or with the wrong kind of id.
    Repeat,
    /// A node loses its whole disk, and comes back with an empty one under its id.
    Wipe,
    /// Two regions are cut off from each other.
    RegionCut,
    /// Packets from one region to the other are lost, those back are not.
    RegionOneWay,
    /// Packets between two regions are lost or take longer.
    RegionSlow,
    /// An operator takes backups all the time, and in the end restores one. Each cut counts.
    Backup,
    /// An operator sets single actors back all the time. Each that is restored counts.
    Restore,
    /// A file of the log of a node that is off is cut, emptied, deleted or partly zeroed.
    LogCut,
    /// Two nodes are killed, and their logs or state stores are damaged.
    TwoDamaged,
    /// A disk completes no sync for some time. In most cases its machine then loses power.
    HungDisk,
    /// One disk, or each, has less free space than its reserve.
    LowSpace,
    /// An owner is paused while all disks sync too slowly for the usual election timeouts.
    SlowVotes,
    /// An owner is cut off just long enough for another one to replace its last entries.
    Deposed,
    /// A node, or each, loses power, and one starts with a clock that is off by minutes.
    ClockAtStart,
    /// The log and the writes that wait for a checkpoint have tiny limits.
    SmallLimits,
    /// One disk is hung or full when all other faults end.
    LastingDisk,
    /// The run has a shop, and an operator sets its namespace back all the time. Each finished restore counts.
    NamespaceRestore,
}

impl Fault {
    /// All kinds.
    pub const ALL: [Self; 52] = [
        Self::PowerLoss,
        Self::PowerLossSeveral,
        Self::PowerLossAll,
        Self::Kill,
        Self::KillAll,
        Self::Place,
        Self::SlowSync,
        Self::FailingSync,
        Self::LyingSync,
        Self::FullDisk,
        Self::BitRot,
        Self::Isolate,
        Self::IsolateAll,
        Self::Bridge,
        Self::Ring,
        Self::OneWay,
        Self::ClientCut,
        Self::Loss,
        Self::Duplicate,
        Self::Reorder,
        Self::Corrupt,
        Self::Delay,
        Self::Pause,
        Self::Stutter,
        Self::ClockJump,
        Self::ClockSkew,
        Self::ClockDrift,
        Self::HandOver,
        Self::Zombie,
        Self::Join,
        Self::StateRot,
        Self::StateBack,
        Self::Remove,
        Self::Split,
        Self::Death,
        Self::Repeat,
        Self::Wipe,
        Self::RegionCut,
        Self::RegionOneWay,
        Self::RegionSlow,
        Self::Backup,
        Self::Restore,
        Self::LogCut,
        Self::TwoDamaged,
        Self::HungDisk,
        Self::LowSpace,
        Self::SlowVotes,
        Self::Deposed,
        Self::ClockAtStart,
        Self::SmallLimits,
        Self::LastingDisk,
        Self::NamespaceRestore,
    ];

    /// Faults that only half of the seeds draw: most of them stop writes for seconds, and so hide other faults.
    const OF_STORAGE: [Self; 9] = [
        Self::LogCut,
        Self::TwoDamaged,
        Self::HungDisk,
        Self::LowSpace,
        Self::SlowVotes,
        Self::Deposed,
        Self::ClockAtStart,
        Self::SmallLimits,
        Self::LastingDisk,
    ];

    /// Faults of the links between regions. With one of them, a run has two regions.
    pub(super) const OF_REGIONS: [Self; 3] = [Self::RegionCut, Self::RegionOneWay, Self::RegionSlow];

    /// Faults under which an owner loses its shard and gets it back, without a call in between.
    pub(super) const OF_IDLE_OWNERS: [Self; 3] = [Self::IsolateAll, Self::Loss, Self::ClockDrift];

    /// The name in options and summaries.
    pub fn name(self) -> &'static str {
        match self {
            Self::PowerLoss => "power-loss",
            Self::PowerLossSeveral => "power-loss-several",
            Self::PowerLossAll => "power-loss-all",
            Self::Kill => "kill",
            Self::KillAll => "kill-all",
            Self::Place => "place",
            Self::SlowSync => "slow-sync",
            Self::FailingSync => "failing-sync",
            Self::LyingSync => "lying-sync",
            Self::FullDisk => "full-disk",
            Self::BitRot => "bit-rot",
            Self::Isolate => "isolate",
            Self::IsolateAll => "isolate-all",
            Self::Bridge => "bridge",
            Self::Ring => "ring",
            Self::OneWay => "one-way",
            Self::ClientCut => "client-cut",
            Self::Loss => "loss",
            Self::Duplicate => "duplicate",
            Self::Reorder => "reorder",
            Self::Corrupt => "corrupt",
            Self::Delay => "delay",
            Self::Pause => "pause",
            Self::Stutter => "stutter",
            Self::ClockJump => "clock-jump",
            Self::ClockSkew => "clock-skew",
            Self::ClockDrift => "clock-drift",
            Self::HandOver => "hand-over",
            Self::Zombie => "zombie",
            Self::Join => "join",
            Self::StateRot => "state-rot",
            Self::StateBack => "state-back",
            Self::Remove => "remove",
            Self::Split => "split",
            Self::Death => "death",
            Self::Repeat => "repeat",
            Self::Wipe => "wipe",
            Self::RegionCut => "region-cut",
            Self::RegionOneWay => "region-one-way",
            Self::RegionSlow => "region-slow",
            Self::Backup => "backup",
            Self::Restore => "restore",
            Self::LogCut => "log-cut",
            Self::TwoDamaged => "two-damaged",
            Self::HungDisk => "hung-disk",
            Self::LowSpace => "low-space",
            Self::SlowVotes => "slow-votes",
            Self::Deposed => "deposed",
            Self::ClockAtStart => "clock-at-start",
            Self::SmallLimits => "small-limits",
            Self::LastingDisk => "lasting-disk",
            Self::NamespaceRestore => "namespace-restore",
        }
    }

    /// The relative frequency among the faults of a seed. 0 for conditions of the whole run, which are not events.
    pub(super) fn weight(self) -> u32 {
        match self {
            Self::Loss
            | Self::Duplicate
            | Self::Reorder
            | Self::Corrupt
            | Self::ClockSkew
            | Self::ClockDrift
            | Self::LyingSync
            | Self::Restore
            | Self::NamespaceRestore
            | Self::SmallLimits
            | Self::LastingDisk
            | Self::Backup => 0,
            Self::PowerLossAll | Self::KillAll | Self::StateRot | Self::FullDisk => 1,
            Self::BitRot
            | Self::StateBack
            | Self::PowerLossSeveral
            | Self::FailingSync
            | Self::Ring
            | Self::ClientCut
            | Self::Zombie => 2,
            Self::PowerLoss
            | Self::Kill
            | Self::Pause
            | Self::HandOver
            | Self::Join
            | Self::Remove
            | Self::Split
            | Self::Repeat
            | Self::LowSpace
            | Self::SlowVotes
            | Self::ClockAtStart
            | Self::Wipe => 4,
            // Most seeds have only a few dozen events, but every place must be tested.
            Self::Place | Self::Death => 8,
            // Each is the way to a condition that the soak counts.
            Self::LogCut | Self::TwoDamaged | Self::HungDisk | Self::Deposed => 8,
            Self::SlowSync
            | Self::Isolate
            | Self::IsolateAll
            | Self::Bridge
            | Self::OneWay
            | Self::Delay
            | Self::Stutter
            | Self::ClockJump
            | Self::RegionCut
            | Self::RegionOneWay
            | Self::RegionSlow => 3,
        }
    }

    /// Whether any seed may have this fault, whatever its other ones are.
    fn is_common(self) -> bool {
        let is_special = matches!(
            self,
            Self::LyingSync
                | Self::Remove
                | Self::Split
                | Self::Death
                | Self::Repeat
                | Self::Wipe
                | Self::Restore
                | Self::NamespaceRestore
                | Self::Backup
        );
        !is_special && !Self::OF_REGIONS.contains(&self) && !Self::OF_STORAGE.contains(&self)
    }
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

impl FromStr for Fault {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let found = Self::ALL.into_iter().find(|fault| fault.name() == text);
        found.ok_or_else(|| {
            let names = Self::ALL.map(Self::name).join(", ");
            format!("unknown fault {text:?}: the faults are {names}")
        })
    }
}

/// The plan of a seed.
#[derive(Debug, Clone)]
pub(super) struct Plan {
    pub(super) faults: BTreeSet<Fault>,
    /// Minimum and maximum time between two events.
    pub(super) gap: (Duration, Duration),
    /// The behaviour of the network between events.
    pub(super) links: LinkRule,
}

/// Chooses some of the faults that a cluster survives.
fn draw_faults(rng: &mut StdRng, seed: u64) -> BTreeSet<Fault> {
    let is_changing = CHANGING_SEEDS.contains(&seed);
    let may_be_special = !is_changing && !SHOP_SEEDS.contains(&seed);
    match rng.random_range(0..32) {
        // Alone, because with other faults calls may fail for other reasons.
        0 if may_be_special => return [Fault::RegionCut, Fault::RegionOneWay].into(),
        1 if may_be_special => return Fault::OF_IDLE_OWNERS.into(),
        // Without restarts, which end the longer timeouts before their time.
        2..5 if may_be_special => return [Fault::SlowVotes, Fault::Deposed, Fault::LowSpace].into(),
        _ => {}
    }
    // From a few faults to most of them.
    let share = rng.random_range(0.15..0.7);
    let mut faults: BTreeSet<Fault> = Fault::ALL
        .into_iter()
        .filter(|fault| fault.is_common() && rng.random_bool(share))
        .collect();
    if rng.random() {
        faults.extend(Fault::OF_STORAGE.into_iter().filter(|_| rng.random_bool(0.6)));
    }
    // These take more CPU time.
    let mut add = |more: &[Fault], usually, if_changing| {
        let is_added = rng.random_bool(if is_changing { if_changing } else { usually });
        faults.extend(more.iter().filter(|_| is_added));
        is_added
    };
    if add(&[Fault::Join, Fault::Remove], 0.125, 1.0) {
        add(&[Fault::Wipe], 0.5, 0.4);
        add(&[Fault::Death, Fault::Split, Fault::Repeat], 0.66, 0.66);
    }
    if add(&[Fault::Split], 0.25, 0.55) {
        add(&[Fault::Repeat], 0.5, 0.5);
    }
    add(&Fault::OF_REGIONS, 0.03, 0.5);
    add(&[Fault::Backup], 0.1, 0.4);
    add(&[Fault::Restore], 0.125, 0.6);
    // Not drawn, so that the other runs keep the measured rates of the planted bugs.
    if seed.is_multiple_of(3) || SHOP_SEEDS.contains(&seed) {
        faults.insert(Fault::NamespaceRestore);
    }
    faults
}

impl Plan {
    /// Chooses the plan of a seed: with the given faults, or with some of all survivable ones.
    pub(super) fn draw(rng: &mut StdRng, seed: u64, only: Option<&BTreeSet<Fault>>) -> Self {
        let faults = only.cloned().unwrap_or_else(|| draw_faults(rng, seed));
        let shortest = rng.random_range(50..800);
        let gap = (
            Duration::from_millis(shortest),
            Duration::from_millis(shortest * rng.random_range(2..6)),
        );
        let mut links = LinkRule {
            delay_us: (rng.random_range(50..500), rng.random_range(500..4000)),
            ..LinkRule::default()
        };
        if faults.contains(&Fault::Loss) {
            links.loss = rng.random_range(0.001..0.08);
        }
        if faults.contains(&Fault::Duplicate) {
            links.duplicate = rng.random_range(0.01..0.2);
        }
        if faults.contains(&Fault::Reorder) {
            links.straggle = rng.random_range(0.01..0.2);
        }
        if faults.contains(&Fault::Corrupt) {
            links.corrupt = rng.random_range(0.001..0.05);
        }
        Self { faults, gap, links }
    }

    /// Whether the run has one of these faults.
    pub(super) fn has_any(&self, faults: &[Fault]) -> bool {
        faults.iter().any(|fault| self.faults.contains(fault))
    }

    /// Whether the run has the shop.
    pub(super) fn has_shop(&self) -> bool {
        self.faults.contains(&Fault::NamespaceRestore)
    }

    /// Whether the run has a second region.
    pub(super) fn has_regions(&self) -> bool {
        self.has_any(&Fault::OF_REGIONS)
    }

    /// Whether a node that is cut off gets no writes. Then the run has no crowd and no orders, which call from within the nodes. A refused
    /// write tells an owner that it was replaced, and so hides an owner that would go on with its old state.
    pub(super) fn has_idle_owners(&self) -> bool {
        self.faults == Fault::OF_IDLE_OWNERS.into()
    }

    /// Whether only the links between the regions have faults.
    pub(super) fn spares_regions(&self) -> bool {
        self.has_regions() && self.faults.iter().all(|fault| Fault::OF_REGIONS.contains(fault))
    }
}

#[cfg(test)]
mod tests {
    use rand::SeedableRng as _;

    use super::*;

    #[test]
    fn every_fault_has_a_name_of_its_own_that_reads_back() {
        let names: BTreeSet<&str> = Fault::ALL.iter().map(|f| f.name()).collect();
        assert_eq!(names.len(), Fault::ALL.len());
        for fault in Fault::ALL {
            assert_eq!(fault.name().parse(), Ok(fault));
        }
        assert!("flood".parse::<Fault>().is_err());
    }

    #[test]
    fn every_fault_but_the_lying_disk_is_in_some_seeds_and_not_in_others() {
        let plans: Vec<Plan> = (0..2000)
            .map(|seed| Plan::draw(&mut StdRng::seed_from_u64(seed), seed, None))
            .collect();
        for fault in Fault::ALL {
            let with = plans.iter().filter(|p| p.faults.contains(&fault)).count();
            match fault {
                Fault::LyingSync => assert_eq!(with, 0),
                _ if !fault.is_common() => assert!((30..1000).contains(&with), "{fault}: {with} of 2000"),
                _ => assert!((400..1800).contains(&with), "{fault}: {with} of 2000"),
            }
        }
        assert!(plans.iter().any(Plan::has_idle_owners) && plans.iter().any(Plan::spares_regions));
    }
}
