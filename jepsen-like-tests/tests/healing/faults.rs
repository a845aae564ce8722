//! The faults of machines and name servers. Each ends when the cluster has healed.

use std::time::Duration;

use anyhow::{Context as _, ensure};
use clinch::simulate::Lookups;
use rand::RngExt as _;
use rand::rngs::StdRng;
use rand::seq::{IndexedRandom as _, SliceRandom as _};

use crate::laws::{self, STATUS, items};
use crate::site::{Addressing, Site};

/// The C library asks the second name server after five seconds.
pub(crate) const SLOW: Lookups = Lookups {
    delay: Duration::from_secs(5),
    age: Duration::ZERO,
};
pub(crate) const STALE: Lookups = Lookups {
    delay: Duration::ZERO,
    age: Duration::from_secs(30),
};

fn ids(machines: &[usize]) -> Vec<usize> {
    machines.iter().map(|machine| machine + 1).collect()
}

fn without(all: &[usize], some: &[usize]) -> Vec<usize> {
    all.iter().copied().filter(|one| !some.contains(one)).collect()
}

pub(crate) fn set_lookups(site: &mut Site, machines: &[usize], lookups: Lookups) {
    site.say(format!("nodes {:?} have {lookups:?}", ids(machines)));
    for machine in machines {
        let machine = site.sim.machine(*machine);
        site.sim.world().set_lookups(machine, lookups);
    }
}

/// A member dies, and others get its replicas. Nobody removes it.
pub(crate) fn die(site: &mut Site, machine: usize) -> anyhow::Result<()> {
    site.say(format!("node {} dies for good", machine + 1));
    site.sim.power_loss(machine);
    site.members.retain(|member| *member != machine);
    site.until("its replicas are rebuilt", |site| {
        let view = site
            .views(&[site.members[0]], &[STATUS])
            .pop()
            .context("no answer")?;
        let dead = &items(&view.get(STATUS)?["nodes"])[machine];
        ensure!(dead["replicas"] == 0, "{dead}");
        Ok(())
    })?;
    laws::heals(site)
}

/// The `moved` start with other addresses, while the `late` are still down. With `swaps`, they get each other's.
pub(crate) fn reboot(site: &mut Site, moved: &[usize], late: &[usize], swaps: bool) -> anyhow::Result<()> {
    site.say(format!(
        "nodes {:?} move (swaps: {swaps}) while {:?} are down",
        ids(moved),
        ids(late)
    ));
    late.iter()
        .chain(moved)
        .for_each(|machine| site.sim.power_loss(*machine));
    // With this seed, the cluster may record them as down first.
    site.sim.advance(Duration::from_secs(site.sim.seed() % 8));
    let mut ips = Vec::from_iter(moved.iter().map(|machine| site.ip(*machine)));
    ips.rotate_left(1);
    for (machine, other) in moved.iter().zip(ips) {
        let ip = if swaps { other } else { site.unused_ip() };
        site.set_ip(*machine, ip);
    }
    let running = without(&site.members, late);
    let seed = Some(*without(&running, moved).first().unwrap_or(&moved[0]));
    moved.iter().try_for_each(|machine| site.run(*machine, seed))?;
    if !late.is_empty() {
        laws::tells_the_truth(site, &[&running])?;
        late.iter().try_for_each(|machine| site.run(*machine, seed))?;
    }
    laws::heals(site)
}

/// These nodes get new addresses one at a time, each as soon as the probe allows it. All others serve every shard meanwhile.
pub(crate) fn roll(site: &mut Site, machines: &[usize]) -> anyhow::Result<()> {
    for &machine in machines {
        site.say(format!("node {} restarts with a new address", machine + 1));
        site.sim.kill(machine);
        let others = without(&site.members, &[machine]);
        site.sim.advance(Duration::from_secs(1));
        for view in site.views(&others, &[]) {
            ensure!(
                view.serves_all(),
                "broken: the probe has allowed this stop. {view:?}"
            );
        }
        let ip = site.unused_ip();
        site.set_ip(machine, ip);
        site.run(machine, Some(others[0]))?;
        laws::heals(site)?;
    }
    Ok(())
}

/// A network partition that outlasts all connections.
pub(crate) fn partition(site: &mut Site, side: &[usize]) -> anyhow::Result<()> {
    site.say(format!("nodes {:?} are cut off", ids(side)));
    let others = without(&site.members, side);
    site.sim.partition(side, &others);
    laws::tells_the_truth(site, &[side, &others])?;
    site.sim.heal();
    laws::heals(site)
}

/// The clone of a running node starts behind a partition, with the members of `side`. In the end, one of the two runs.
pub(crate) fn clone(site: &mut Site, original: usize, side: &[usize]) -> anyhow::Result<()> {
    site.say(format!(
        "a clone of node {} reaches only {:?}",
        original + 1,
        ids(side)
    ));
    let spare = site.sim.len() - 1;
    site.sim
        .partition(&[side, &[spare]].concat(), &without(&site.members, side));
    site.sim.clone_node(original, spare);
    site.members.push(spare);
    site.run(spare, Some(side[0]))?;
    for _ in 0..3 {
        site.sim.advance(Duration::from_secs(2));
        site.views(&site.members.clone(), &[]);
    }
    site.sim.heal();
    site.until("the original or its clone ends", |site| {
        site.views(&site.members.clone(), &[]);
        let ended = [original, spare]
            .into_iter()
            .find(|machine| !site.sim.is_on(*machine));
        site.members = without(&site.members, &[ended.context("both run")?]);
        Ok(())
    })?;
    laws::heals(site)
}

/// Some members in a random order: at least one, and at most so many.
fn some(site: &Site, rng: &mut StdRng, most: usize) -> Vec<usize> {
    let mut members = site.members.clone();
    members.shuffle(rng);
    members.truncate(rng.random_range(1..=most));
    members
}

/// One fault. Only the last one of a run may be a clone.
pub(crate) fn any(site: &mut Site, rng: &mut StdRng, is_last: bool) -> anyhow::Result<()> {
    let count = site.members.len();
    if site.addressing != Addressing::Ips {
        let lookups = *[SLOW, STALE, Lookups::default()]
            .choose(rng)
            .expect("there are three");
        set_lookups(site, &some(site, rng, count), lookups);
    }
    let chosen = some(site, rng, count - 1);
    let other = *without(&site.members, &chosen).choose(rng).expect("one is left");
    match rng.random_range(0..if is_last { 8 } else { 6 }) {
        0 | 1 => reboot(site, &some(site, rng, count), &[], rng.random_ratio(1, 3)),
        2 | 3 => reboot(site, &chosen, &[other], rng.random_ratio(1, 3)),
        4 => roll(site, &chosen),
        5 => partition(site, &chosen),
        _ => clone(site, other, &chosen),
    }
}
