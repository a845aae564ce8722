//! Reads beside an owner whose clock stands nearly still, as that of a paused virtual machine does.

use std::time::Duration;

use anyhow::Context as _;
use clinch::Tuning;
use clinch::prelude::*;
use clinch::simulate::{Simulate, Simulation};

use super::Tally;
use super::slow_actions::owner;

/// Cuts the owner off with a slow clock, while the others count on from 1 to 2. Returns what `read` gets from the old owner.
fn read_at_old_owner(tuning: Tuning, is_stale: bool) -> anyhow::Result<Option<i64>> {
    let registry = Registry::new().actor::<Tally>();
    let mut sim = registry.simulate(31).nodes(3).shards(1).tuning(tuning).start()?;
    let add = |sim: &mut Simulation, through: usize| {
        let node = sim.node(through).context("the node is off")?;
        let add = async move { node.cluster().get::<Tally>("a").add(1).await };
        anyhow::Ok(sim.wait(sim.machine(through), add)??)
    };
    assert_eq!(add(&mut sim, 0)?, 1);
    let old = owner(&sim)?;
    let (machine, others) = (sim.machine(old), [(old + 1) % 3, (old + 2) % 3]);
    sim.world().set_rate(machine, 0.1);
    sim.partition(&[old], &others);
    assert_eq!(add(&mut sim, others[0])?, 2);
    let node = sim.node(old).context("the node is off")?;
    sim.wait(machine, async move {
        let read = node.cluster().get::<Tally>("a").count();
        let read = if is_stale {
            read.consistency(clinch::Consistency::stale(Duration::from_secs(10)))
        } else {
            read
        };
        read.timeout(Duration::from_millis(100)).await.ok()
    })
}

#[test]
fn g3_read_trusts_no_clock_unless_leases_are_on() -> anyhow::Result<()> {
    assert_eq!(read_at_old_owner(Tuning::default(), false)?, None);
    let mut with_leases = Tuning::default();
    with_leases.raft.leases = true;
    assert_eq!(read_at_old_owner(with_leases, false)?, Some(1));
    Ok(())
}

#[test]
fn stale_read_needs_neither_a_lease_nor_a_quorum() -> anyhow::Result<()> {
    assert_eq!(read_at_old_owner(Tuning::default(), true)?, Some(1));
    Ok(())
}

#[test]
fn reads_of_many_callers_share_their_rounds() -> anyhow::Result<()> {
    const CALLERS: u64 = 256;
    const READS: u64 = 8;
    let mut sim = Registry::new()
        .actor::<Tally>()
        .simulate(32)
        .nodes(3)
        .shards(1)
        .start()?;
    sim.run(|cluster| async move { cluster.get::<Tally>("a").add(1).await })??;
    let owner = owner(&sim)?;
    let node = sim.node(owner).context("the node is off")?;
    let before = sim.world().net_counts().sent;
    // The callers are on the owner, so only its rounds send packets.
    sim.wait(sim.machine(owner), async move {
        let cluster = node.cluster();
        let caller = |number: u64| async move {
            tokio::time::sleep(Duration::from_micros(number * 10)).await;
            for _ in 0..READS {
                assert_eq!(cluster.get::<Tally>("a").count().await.ok(), Some(1));
            }
        };
        futures_util::future::join_all((0..CALLERS).map(caller)).await;
    })?;
    let packets = sim.world().net_counts().sent - before;
    println!("{packets} packets for {} reads", CALLERS * READS);
    assert!((READS..CALLERS * READS / 8).contains(&packets), "{packets}");
    Ok(())
}
