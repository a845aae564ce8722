//! An operator who follows the cluster with backups during all faults, and in the end restores a cut into another cluster.
//!
//! A32: each cut is one moment. It has the first steps of each chain: all that were acknowledged before it was asked for, and none that
//! began after its answer. When all faults have ended, a backup succeeds.
//! Not here: the laws of the restored cluster (`restored`), and of an imported namespace (`imported`).

mod chains;
pub(super) mod command;
mod imported;
mod moments;
mod restored;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context as _;
use clinch::simulate::{Machine, Simulation};
use clinch_backup::{Archive, Event, Manifest, back_up, rows};
use futures_util::TryStreamExt as _;
use parking_lot::Mutex;
use tokio::task::JoinHandle;

use self::command::{Bounds, Gateways, Memory};
use super::Broken;
use super::clients::Crew;
use super::laws::copies::Copies;
use crate::actors::Step;

const LAW: &str = "A32 a cut is one moment (G1, G4)";

/// The backups of one run.
pub(super) struct Backups {
    machine: Machine,
    command: Command,
    following: Option<JoinHandle<()>>,
}

/// What each `clinch backup` of the run has.
#[derive(Clone)]
struct Command {
    gateways: Arc<Gateways>,
    target: Arc<Memory>,
    clock: Arc<dyn clinch_types::Clock>,
    /// What is known of each stored cut, by its number.
    bounds: Arc<Mutex<BTreeMap<u64, Bounds>>>,
    refusals: Arc<Mutex<Vec<String>>>,
}

impl Command {
    async fn run(&self, follows: bool, random: u64) -> Result<(), clinch_backup::Error> {
        let options = command::options(&*self.clock, follows, random);
        let report = |event: Event<'_>| {
            if let Event::Stored { cut, .. } = event {
                self.bounds.lock().insert(cut.number, self.gateways.last_cut());
            }
        };
        Box::pin(back_up(&*self.gateways, &*self.target, &options, &report)).await
    }

    /// Follows the cluster. The command is killed now and then, and started again.
    async fn follow(self, seed: u64) {
        for start in 1.. {
            let life = Duration::from_millis(3000 + seed.wrapping_mul(start) % 7000);
            if let Ok(Err(error)) = tokio::time::timeout(life, self.run(true, start)).await
                && !matches!(error, clinch_backup::Error::Unavailable(_))
            {
                return self.refusals.lock().push(error.to_string());
            }
        }
    }
}

impl Backups {
    /// Starts the chains and the command. With `has_two_homes`, the actors of the chains live in both regions.
    pub(super) fn begin(sim: &mut Simulation, crew: &Crew, has_two_homes: bool) -> anyhow::Result<Self> {
        let machine = sim.add_machine()?;
        let counts = chains::begin(sim, crew, has_two_homes)?;
        let command = Command {
            gateways: Arc::new(Gateways::new(sim.seed(), counts)),
            target: Arc::default(),
            clock: Arc::new(sim.world().clock(machine)),
            bounds: Arc::default(),
            refusals: Arc::default(),
        };
        let follow = command.clone().follow(sim.seed());
        Ok(Self {
            machine,
            following: sim.world().spawn(machine, follow),
            command,
        })
    }

    /// Carries the requests of the command to the nodes. Call it with each step.
    pub(super) fn tend(&self, sim: &mut Simulation) {
        self.command.gateways.carry(sim);
    }

    /// Ends the command, takes a last backup, and checks all cuts. Then restores one in a cluster with this `registry`.
    /// Returns the number of cuts.
    pub(super) fn end(
        self,
        sim: &mut Simulation,
        copies: &Copies,
        registry: clinch::Registry,
        broken: &mut Vec<Broken>,
    ) -> anyhow::Result<u64> {
        self.following.inspect(JoinHandle::abort);
        let (command, known) = (self.command.clone(), broken.len());
        let last = command
            .gateways
            .clone()
            .wait(
                sim,
                self.machine,
                |_| {},
                async move { command.run(false, 0).await },
            )?;
        let mut problems = std::mem::take(&mut *self.command.refusals.lock());
        problems.extend(
            last.err()
                .map(|error| format!("a backup fails after the end of all faults: {error}")),
        );
        let (target, bounds) = (self.command.target.clone(), self.command.bounds.lock().clone());
        let cuts = sim.wait(self.machine, async move {
            let mut cuts = Vec::new();
            for (number, bounds) in bounds {
                let cut = Archive::new(&*target).manifest(number).await?;
                cuts.push((steps_in(Archive::new(&*target), &cut).await?, bounds, cut));
            }
            anyhow::Ok(cuts)
        })??;
        let wrong = cuts
            .iter()
            .find_map(|(steps, bounds, cut)| Some(format!("cut {}: {}", cut.number, bounds.problem(steps)?)));
        problems.extend(wrong);
        problems.extend(moments::problem(sim.seed())?);
        broken.extend(problems.into_iter().map(|text| Broken {
            law: LAW.into(),
            text,
        }));
        if broken.len() == known {
            // The cuts after the last step have no sends and schedules that wait.
            let all = cuts.last().map_or(0, |(steps, ..)| steps.len());
            let busy = cuts.partition_point(|(steps, ..)| steps.len() < all);
            let cuts = &cuts[..cuts.len().min(busy.max(1))];
            // The last cut before a shard gets its slots is the one that a split may have torn.
            let before_split = cuts
                .windows(2)
                .rposition(|pair| pair[0].2.shard_count() < pair[1].2.shard_count());
            let any = usize::try_from(sim.seed() / 32)? % cuts.len().max(1);
            let (steps, _, cut) = cuts
                .get(before_split.unwrap_or(any))
                .context("no cut is stored")?;
            broken.extend(imported::check(sim.seed(), &self.command.target, cut, steps));
            broken.extend(restored::check(
                sim.seed(),
                &self.command.target,
                cut,
                steps,
                copies,
                registry,
            )?);
        }
        Ok(cuts.len() as u64)
    }
}

/// The steps whose KV entries the files of a cut have.
async fn steps_in(archive: Archive<'_>, cut: &Manifest) -> anyhow::Result<BTreeSet<Step>> {
    let mut all = BTreeSet::new();
    for (shard, _) in cut.last_records() {
        let (mut files, mut writes) = (archive.writes_after(cut, shard, 0), Vec::<u8>::new());
        while let Some(file) = files.try_next().await? {
            writes.extend(file);
        }
        let (mut rest, mut steps) = (&writes[..], BTreeMap::new());
        while let Some((key, value)) = rows::next(&mut rest)? {
            match value.map(Step::in_value) {
                Some(Some(step)) => drop(steps.insert(key, step)),
                Some(None) => {}
                None => drop(steps.remove(key)),
            }
        }
        all.extend(steps.into_values());
    }
    Ok(all)
}
