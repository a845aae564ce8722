//! Restores a cut into a new cluster of another size, a month later, while one of its nodes loses power.
//!
//! A33: the restored cluster has exactly the steps of the cut, each whole, in actors that are found by key and by id. It is quiet until it
//! is resumed. Then each send has arrived once, each schedule has fired once, and the copies are made anew.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, bail, ensure};
use clinch::simulate::{Simulate as _, Simulation};
use clinch::{Cluster, Registry, Tuning};
use clinch_backup::{Manifest, RestoreOptions, restore};
use clinch_types::Clock as _;
use futures_util::future::try_join_all;

use super::command::{Gateways, Memory, post};
use crate::actors::{Diary, Step};
use crate::sim::Broken;
use crate::sim::laws::copies::Copies;
use crate::sim::run::RECOVERY_MAX;

const LAW: &str = "A33 a restored cluster is its cut (G1, G2, G5, G7)";
/// The age of the backup. Sends would be dropped after 23 hours.
pub(super) const MONTH_MS: i64 = 30 * 24 * 3600 * 1000;
const CALL_MAX: Duration = Duration::from_secs(20);

/// The laws that the restore of this cut breaks. `steps` are those in its files.
pub(super) fn check(
    seed: u64,
    target: &Arc<Memory>,
    cut: &Manifest,
    steps: &BTreeSet<Step>,
    copies: &Copies,
    registry: Registry,
) -> anyhow::Result<Vec<Broken>> {
    let mut tuning = Tuning::default();
    tuning.cluster.await_restore = true;
    let mut sim = registry
        .simulate(seed ^ 0x5eed)
        .nodes([3, 1, 5, 4][usize::try_from(seed / 64 % 4)?])
        .gateways(u64::from(cut.regions.len() > 1))
        .round_trip(Duration::from_millis(10))
        .tuning(tuning)
        .boot()?;
    (0..sim.len()).for_each(|node| sim.jump_clock(node, MONTH_MS));
    let mut broken = Vec::new();
    match fill(&mut sim, target, cut).and_then(|()| resume(&mut sim, steps)) {
        Ok(()) => copies.catch_up(&mut sim, &mut broken)?,
        Err(error) => broken.push(Broken {
            law: LAW.into(),
            text: format!("cut {} in {} nodes: {error:#}", cut.number, sim.len()),
        }),
    }
    Ok(broken)
}

fn fill(sim: &mut Simulation, target: &Arc<Memory>, cut: &Manifest) -> anyhow::Result<()> {
    let (machine, gateways) = (
        sim.add_machine()?,
        Arc::new(Gateways::new(sim.seed(), Arc::default())),
    );
    let (to, target, cut) = (gateways.clone(), target.clone(), cut.clone());
    let options = RestoreOptions {
        state: None,
        with_tokens: true,
        patience: RECOVERY_MAX,
    };
    let restored = async move { Box::pin(restore(&*to, &*target, &cut, options, &|_| {})).await };
    let (victim, mut lost_at) = (usize::try_from(sim.seed() / 8)? % sim.len(), None);
    let lose_power = |sim: &mut Simulation| {
        let is_restoring = |status: serde_json::Value| status["restore"]["stage"] == "restoring";
        if lost_at.is_none()
            && sim.now().as_millis().is_multiple_of(20)
            && sim.status(0).is_some_and(is_restoring)
        {
            lost_at = Some(sim.now() + Duration::from_millis(sim.seed() % 13 * 60));
        }
        if lost_at.is_some_and(|at| at <= sim.now()) {
            lost_at = Some(Duration::MAX);
            sim.power_loss(victim);
            // A node that does not start fails the restore.
            let _failed = sim.restart(victim);
        }
    };
    gateways
        .wait(sim, machine, lose_power, restored)?
        .context("the restore fails")?;
    sim.settle(RECOVERY_MAX)
}

/// Checks the quiet cluster, resumes it, and waits for its sends and schedules.
fn resume(sim: &mut Simulation, steps: &BTreeSet<Step>) -> anyhow::Result<()> {
    // Each send and schedule of the old cluster has an earlier time.
    let machine = sim.machine(0);
    let restored = sim.world().clock(machine).wall().0 - MONTH_MS as u64 / 2;
    sim.advance(Duration::from_secs(1));
    let all = read(sim, steps)?;
    let found: BTreeSet<Step> = all.steps.iter().copied().collect();
    if let Some(step) = found.symmetric_difference(steps).next() {
        bail!("{step:?} is only in the files, or only in the actors");
    }
    ensure!(all.steps.len() == steps.len(), "a step is there twice");
    let early = all.told.iter().chain(&all.fired).find(|(_, at)| *at > restored);
    ensure!(
        early.is_none(),
        "the quiet cluster has done the send or the schedule of {early:?}"
    );
    let node = sim.node(0).context("node 1 is off")?;
    sim.wait(machine, async move { post(&node, "/cluster/resume", &[]).await })??;
    work_ends(sim, steps)
}

/// Waits until the send and the schedule of each step have taken effect once.
pub(super) fn work_ends(sim: &mut Simulation, steps: &BTreeSet<Step>) -> anyhow::Result<()> {
    let until = sim.now() + RECOVERY_MAX / 3;
    loop {
        sim.advance(Duration::from_secs(1));
        let all = read(sim, steps)?;
        let wrong = [("send", &all.told), ("schedule", &all.fired)]
            .into_iter()
            .find_map(|(what, done)| {
                let mut times: BTreeMap<Step, usize> = steps.iter().map(|step| (*step, 0)).collect();
                done.iter()
                    .for_each(|(step, _)| *times.entry(*step).or_insert(1) += 1);
                let (step, times) = times.into_iter().find(|(_, times)| *times != 1)?;
                Some(format!(
                    "the {what} of {step:?} has taken effect {times} times, or without its step"
                ))
            });
        match wrong {
            None => return Ok(()),
            Some(wrong) => ensure!(sim.now() < until, wrong),
        }
    }
}

/// What the actors of these steps have, and those of the steps after them.
fn read(sim: &mut Simulation, steps: &BTreeSet<Step>) -> anyhow::Result<Diary> {
    let keys: BTreeSet<String> = steps
        .iter()
        .flat_map(|step| [step.key(), step.next().key()])
        .collect();
    let diaries = sim
        .run(|cluster| async move { try_join_all(keys.iter().map(|key| read_one(&cluster, key))).await })??;
    let mut all = Diary::default();
    for diary in diaries {
        all.steps.extend(diary.steps);
        all.told.extend(diary.told);
        all.fired.extend(diary.fired);
    }
    Ok(all)
}

async fn read_one(cluster: &Cluster, key: &str) -> anyhow::Result<Diary> {
    let by_key = cluster.get::<Diary>(key).read().timeout(CALL_MAX).meta().await;
    let ((diary, entries), meta) = by_key.with_context(|| format!("actor {key}"))?;
    ensure!(
        diary.steps.len() == entries,
        "actor {key} has {entries} KV entries, and the steps {:?}",
        diary.steps
    );
    let by_id = cluster
        .get_by_id::<Diary>(meta.actor)
        .read()
        .timeout(CALL_MAX)
        .await;
    ensure!(
        by_id.is_ok_and(|(other, _)| other.steps == diary.steps),
        "actor {key} is not found by its id"
    );
    Ok(diary)
}
