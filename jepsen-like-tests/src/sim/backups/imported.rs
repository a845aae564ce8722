//! Imports the namespace of a cut into a new cluster, a month later. Meanwhile a shard is split, and a node loses power.
//!
//! A35: each send of the cut arrives once, and each schedule fires once.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context as _;
use clinch::simulate::Simulate as _;
use clinch_backup::{Archive, Manifest};

use super::command::{Memory, post};
use super::restored::{MONTH_MS, work_ends};
use crate::actors::{Shop, Step};
use crate::sim::Broken;
use crate::sim::run::{RECOVERY_MAX, registry};

const LAW: &str = "A35 an imported namespace is its cut (G1, G5, G7)";

/// The law, if this cut breaks it. `steps` are those in its files.
pub(super) fn check(
    seed: u64,
    target: &Arc<Memory>,
    cut: &Manifest,
    steps: &BTreeSet<Step>,
) -> Option<Broken> {
    let error = (!steps.is_empty())
        .then(|| import(seed, target, cut, steps))?
        .err()?;
    Some(Broken {
        law: LAW.into(),
        text: format!("cut {}: {error:#}", cut.number),
    })
}

fn import(seed: u64, target: &Arc<Memory>, cut: &Manifest, steps: &BTreeSet<Step>) -> anyhow::Result<()> {
    let mut sim = registry(&Shop::default(), true)
        .simulate(seed ^ 0x1a9e)
        .nodes(3)
        .shards(2)
        .boot()?;
    (0..sim.len()).for_each(|node| sim.jump_clock(node, MONTH_MS));
    sim.settle(RECOVERY_MAX)?;
    // A shard can be split only when the cluster state has its voters.
    sim.advance(Duration::from_secs(2));
    let (node, machine) = (sim.node(0).context("node 1 is off")?, sim.machine(0));
    let (target, cut) = (target.clone(), cut.clone());
    let command = sim.world().spawn(machine, async move {
        let import = Box::pin(node.import_namespace(Archive::new(&*target), &cut, "default"));
        let split = async {
            tokio::time::sleep(Duration::from_millis(seed % 7 * 20)).await;
            post(&node, "/cluster/shards/0/split", &[]).await
        };
        // The loss of power may fail the split.
        tokio::join!(import, split).0
    });
    sim.advance(Duration::from_millis(seed % 13 * 20));
    let victim = 1 + usize::from(seed % 5 < 2);
    sim.power_loss(victim);
    sim.restart(victim)?;
    sim.wait(machine, command.context("node 1 is off")?)??
        .context("the import fails")?;
    sim.settle(RECOVERY_MAX)?;
    work_ends(&mut sim, steps)
}
