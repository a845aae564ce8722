//! Random histories of a follower whose disk loses power, fails and is damaged. The laws:
//!
//! - Without damage, each group opens.
//! - A whole state equals a prefix of the committed entries.
//! - Whatever an opening reports survives a power cut at that moment.
//! - After damage, each acknowledged vote and entry is there, or the opening reports the damage.
//! - A node with peers then repairs its log: it has a leader's entries, and knows its vote and its former last entry, or says that it does not.
//! - A state store that is older than the log allows counts as lost.
//!
//! `CLINCH_SEED` is the seed of the first history, and `CLINCH_HISTORIES` their number.
//! Not here: faults between nodes (`jepsen-like-tests`).

mod cluster;
mod follower;

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use clinch_storage::{DiskStore, Driver, GroupId, OpenError, SimDisk, SimFaults, Storage, StorageOptions};
use openraft::storage::RaftLogStorage as _;
use rand::rngs::SmallRng;
use rand::seq::IndexedRandom as _;
use rand::{RngExt as _, SeedableRng as _};

use self::follower::Follower;
use crate::util::small_options;

const HISTORIES: u64 = 500;

/// Rare conditions that [`HISTORIES`] histories must reach.
const CONDITIONS: [&str; 9] = [
    "entries replaced",
    "opened with unsynced entries",
    "opened with a fuzzy state",
    "state ahead of the log",
    "damage reported",
    "damage survived",
    "repaired with known losses",
    "repaired with unknown losses",
    "older store refused",
];

thread_local! {
    static REACHED: RefCell<BTreeMap<&'static str, u64>> = RefCell::default();
}

fn reach(condition: &'static str) {
    REACHED.with_borrow_mut(|counts| *counts.entry(condition).or_default() += 1);
}

#[derive(Debug, Clone, Copy)]
enum Step {
    Append,
    /// A new leader, of which this replica may never hear.
    Elect,
    /// A new leader replaces entries, perhaps while the writer is busy with another group, and perhaps commits the new ones.
    Replace,
    Apply,
    Checkpoint,
    Purge,
    Install,
    /// Opens a group again while the writer runs.
    Reopen,
    /// Lets time pass. The writer may be anywhere between its write and its answers.
    Pass,
    /// Makes the power or a sync fail later.
    Doom,
    /// A power loss, or only a crash of the process.
    Crash,
    /// A crash, after which one file of the log has a flipped bit, or is cut, empty or gone.
    Damage,
    /// Opens a copy of the disk with the state store of the last such step.
    OlderStore,
}

/// Each history draws the weight of each step up to this number.
const WEIGHTS: [(Step, u32); 13] = [
    (Step::Append, 16),
    (Step::Elect, 3),
    (Step::Replace, 10),
    (Step::Apply, 4),
    (Step::Checkpoint, 6),
    (Step::Purge, 4),
    (Step::Install, 3),
    (Step::Reopen, 3),
    (Step::Pass, 10),
    (Step::Doom, 2),
    (Step::Crash, 5),
    (Step::Damage, 2),
    (Step::OlderStore, 2),
];

struct World {
    rng: SmallRng,
    disk: SimDisk,
    options: StorageOptions,
    storage: Storage,
    groups: Vec<Follower>,
    older_store: Vec<u8>,
    is_doomed: bool,
    /// Whether the log may have damage that an opening has survived.
    is_damaged: bool,
}

/// No faults, but syncs take time, so that a crash can happen during one.
fn slow() -> SimFaults {
    SimFaults {
        sync_latency: (Duration::ZERO, Duration::from_millis(3)),
        ..SimFaults::default()
    }
}

fn start(disk: &SimDisk, options: &StorageOptions) -> Result<Storage, OpenError> {
    disk.set_faults(slow());
    let store = DiskStore::open(disk.mount()).expect("the store opens");
    Storage::open(options.clone(), disk.mount(), Arc::new(store))
}

impl World {
    fn new(seed: u64) -> Self {
        let (mut rng, disk) = (SmallRng::seed_from_u64(seed), SimDisk::new(seed));
        let options = StorageOptions {
            segment_bytes: 4096 << rng.random_range(0..2),
            batch_bytes: *[1, 2000, 4 << 20].choose(&mut rng).unwrap(),
            checkpoint_keys: *[1, 4, 2048].choose(&mut rng).unwrap(),
            // Not drawn, so that the other choices of a seed stay.
            retain_factor: seed % 4 / 3,
            ..small_options(Driver::Task)
        };
        let groups = 0..rng.random_range(1..=3);
        Self {
            groups: groups.map(|id| Follower::new(GroupId(id), &mut rng)).collect(),
            storage: start(&disk, &options).unwrap(),
            rng,
            disk,
            options,
            older_store: Vec::new(),
            is_doomed: false,
            is_damaged: false,
        }
    }

    /// Returns `None` early if the node cannot start because of earlier damage.
    async fn run(&mut self) -> Option<()> {
        self.crash(true, false).await?;
        let weights = WEIGHTS.map(|(step, most)| (step, self.rng.random_range(most / 8..=most)));
        for _ in 0..self.rng.random_range(1..70) {
            let (step, _) = *weights.choose_weighted(&mut self.rng, |step| step.1).unwrap();
            let done = self.step(step).await;
            assert!(
                done.is_ok() || self.is_doomed,
                "a step fails on a sound disk: {step:?}, {done:?}"
            );
            let power = self.rng.random();
            match step {
                Step::Damage => self.crash(power, true).await?,
                Step::Crash => self.crash(power, false).await?,
                Step::Reopen if power => self.crash(power, false).await?,
                _ if done.is_err() => self.crash(power, false).await?,
                _ => {}
            }
        }
        self.crash(true, false).await?;
        for group in &mut self.groups {
            group.append(usize::MAX).await.unwrap();
            group.apply().await.unwrap();
            assert!(group.check_state().unwrap(), "the state stays fuzzy");
        }
        Some(())
    }

    async fn step(&mut self, step: Step) -> io::Result<()> {
        let (rng, count) = (&mut self.rng, self.groups.len());
        let at = rng.random_range(0..count);
        let group = &mut self.groups[at];
        match step {
            Step::Append => {
                group.cluster.propose(rng);
                group.append(rng.random_range(1..8)).await?;
            }
            Step::Elect => group.cluster.elect(rng),
            Step::Replace => {
                group.cluster.elect(rng);
                group.vote().await?;
                let other = &mut self.groups[(at + 1) % count];
                for _ in 0..rng.random_range(0..count) {
                    other.cluster.propose(rng);
                    other.append(usize::MAX).await?;
                }
                let group = &mut self.groups[at];
                group.append(rng.random_range(1..8)).await?;
                if rng.random() {
                    group.cluster.commit(rng);
                    group.apply().await?;
                }
            }
            Step::Apply => {
                group.cluster.commit(rng);
                group.apply().await?;
            }
            Step::Checkpoint => {
                self.storage.checkpoint_blocking()?;
                self.groups.iter_mut().for_each(Follower::note_checkpoint);
            }
            Step::Purge => {
                if let Some(index) = self.storage.purge_target(GroupId(at as u32)) {
                    group.purge(index).await?;
                }
            }
            Step::Install => {
                group.cluster.commit(rng);
                match group.install(rng).await? {
                    Some(index) if rng.random() => group.purge(index).await?,
                    // The group was closed during the install.
                    Some(_) => group.open(&self.storage, false).await?,
                    None => {}
                }
            }
            Step::Reopen => group.open(&self.storage, false).await?,
            Step::Pass => tokio::time::sleep(Duration::from_millis(rng.random_range(0..6))).await,
            Step::Doom => {
                let power_fails_after = rng.random_bool(0.7).then(|| rng.random_range(0..16));
                self.is_doomed = true;
                self.disk.set_faults(SimFaults {
                    power_fails_after,
                    sync_fails: if power_fails_after.is_none() { 0.3 } else { 0.0 },
                    ..slow()
                });
            }
            Step::OlderStore => self.start_with_older_store().await,
            Step::Crash | Step::Damage => {}
        }
        Ok(())
    }

    async fn crash(&mut self, power: bool, damage: bool) -> Option<()> {
        let power = power || self.disk.is_off();
        if power {
            self.disk.crash();
        } else {
            self.disk.kill();
        }
        self.is_doomed = false;
        let survivor = if damage {
            self.start_damaged(power).await
        } else {
            None
        };
        self.storage = match survivor.map_or_else(|| start(&self.disk, &self.options), Ok) {
            Err(OpenError::Damaged { .. }) if self.is_damaged => return None,
            opened => opened.expect("a crash is not damage"),
        };
        assert_eq!(
            self.storage.needs_rebuild(),
            [],
            "the log has purged what the store lacks"
        );
        for group in &mut self.groups {
            group
                .open(&self.storage, self.is_damaged)
                .await
                .expect("the group opens");
        }
        Some(())
    }

    async fn start_with_older_store(&mut self) {
        let (copy, now) = (self.disk.image(), self.disk.read("state.map").unwrap());
        copy.overwrite("state.map", std::mem::replace(&mut self.older_store, now));
        let storage = match start(&copy, &self.options) {
            Err(OpenError::Damaged { .. }) if self.is_damaged => return,
            opened => opened.expect("the log is intact"),
        };
        for group in storage.groups() {
            let (mut log, _, reader) = storage.group(group).unwrap();
            if reader.stats().applied
                < log
                    .get_log_state()
                    .await
                    .unwrap()
                    .last_purged_log_id
                    .map(|id| id.index)
            {
                reach("older store refused");
                assert!(
                    storage.needs_rebuild().contains(&group),
                    "the state lacks purged entries"
                );
            }
        }
    }

    /// Starts on a copy of the damaged disk as a node with peers. The first attempt may be interrupted.
    async fn start_with_peers(&mut self) {
        let (copy, member) = (self.disk.image(), SimDisk::new(0));
        start(&member, &self.options)
            .unwrap()
            .note_replicated(true)
            .unwrap();
        copy.overwrite("node.meta", member.read("node.meta").unwrap());
        let store = Arc::new(DiskStore::open(copy.mount()).unwrap());
        copy.set_faults(SimFaults {
            power_fails_after: Some(self.rng.random_range(0..150)),
            ..slow()
        });
        drop(Storage::open(self.options.clone(), copy.mount(), store));
        copy.kill();
        let storage = start(&copy, &self.options).expect("the log is repaired");
        reach(if storage.has_lost_log() {
            "repaired with unknown losses"
        } else {
            "repaired with known losses"
        });
        for group in &mut self.groups {
            group.check_repair(&storage).await;
        }
    }

    /// Damages a file and starts. If that reports the damage, the disk is put back, so that the history goes on.
    async fn start_damaged(&mut self, after_power_loss: bool) -> Option<Storage> {
        let (intact, mounted) = (self.disk.image(), self.disk.mount());
        let name = format!("log/{}", mounted.list("log").unwrap().choose(&mut self.rng)?);
        let mut bytes = self.disk.read(&name).filter(|bytes| !bytes.is_empty())?;
        let at = self.rng.random_range(0..bytes.len());
        // After a power loss, nothing may tell a flipped bit in the last batch from a torn write. G1 names this exception.
        match self.rng.random_range(0..if after_power_loss { 3 } else { 6 }) {
            0 => mounted.remove(&name).unwrap(),
            1 => self.disk.overwrite(&name, Vec::new()),
            2 => self.disk.overwrite(&name, bytes[..at].to_vec()),
            _ => {
                bytes[at] ^= 1 << self.rng.random_range(0..8);
                self.disk.overwrite(&name, bytes);
            }
        }
        match start(&self.disk, &self.options) {
            Err(OpenError::Damaged { .. }) => {
                reach("damage reported");
                self.start_with_peers().await;
                self.disk.put_back(&intact);
                None
            }
            opened => {
                reach("damage survived");
                self.is_damaged = true;
                Some(opened.expect("damage is reported as damage"))
            }
        }
    }
}

fn variable(name: &str, default: u64) -> u64 {
    std::env::var(name).map_or(default, |text| text.parse().expect("a number"))
}

/// The seed of the first of these histories that breaks a law.
fn first_failure(histories: u64) -> Option<u64> {
    let run = |seed| {
        let mut runtime = tokio::runtime::Builder::new_current_thread();
        let runtime = runtime.enable_time().start_paused(true).build().unwrap();
        runtime.block_on(async { World::new(seed).run().await })
    };
    let first = variable("CLINCH_SEED", 0);
    let mut seeds = (0..histories).map(|n| first.wrapping_add(n));
    seeds.find(|seed| std::panic::catch_unwind(|| run(*seed)).is_err())
}

#[test]
fn recovery_finds_all_acknowledged_entries_and_invents_none() {
    let histories = variable("CLINCH_HISTORIES", HISTORIES);
    if let Some(seed) = first_failure(histories) {
        panic!("repeat this history with CLINCH_SEED={seed} CLINCH_HISTORIES=1");
    }
    let reached = REACHED.take();
    for condition in CONDITIONS {
        let count = reached.get(condition).copied().unwrap_or(0);
        assert!(
            count >= histories / HISTORIES * 20,
            "{condition} is too rare: {reached:?}"
        );
    }
}

#[cfg(all(feature = "planted", debug_assertions))]
#[test]
fn planted_bugs_of_the_storage_are_found() {
    for bug in [
        "replaced-entries-kept",
        "commit-of-replaced-entries",
        "reopen-without-sync",
        "log-end-ignored",
        "truncation-forgotten",
        "no-sync",
        "vote-forgotten",
        "damage-ignored",
        "purge-early",
        "checkpoint-not-flushed",
        "old-state-accepted",
        "sync-not-repeated",
        "stale-bounds-trusted",
    ] {
        clinch_types::probe::plant(Some(bug));
        let seed = first_failure(20 * HISTORIES).unwrap_or_else(|| panic!("{bug} is not found"));
        println!("{bug} is found with seed {seed}");
    }
}
