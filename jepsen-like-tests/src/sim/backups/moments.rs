//! Asks for cuts at two moments that random faults hardly ever meet: while a former owner still answers, and while a split ends.
//!
//! The clusters are idle ones of their own, with a single shard. A cut that waits for the owners of other shards takes too long.

use std::time::Duration;

use anyhow::{Context as _, ensure};
use clinch::Tuning;
use clinch::simulate::{LinkRule, Simulate as _, Simulation};
use clinch_backup::protocol::{self, Cut, Problem, Request};
use clinch_storage::SimFaults;
use serde_json::Value;

use super::command::post;
use crate::actors::Shop;
use crate::sim::run::{RECOVERY_MAX, registry};

/// One more than a shard has replicas.
const NODES: usize = 4;
/// Owners that are cut off, one after the other. Not each is replaced before it gives up.
const OWNERS: usize = 3;
/// The former owner has given up by then.
const CUT_OFF: Duration = Duration::from_secs(2);
/// The cluster state learns of the end of a split one such sync after its old shard.
const SYNC: Duration = Duration::from_millis(60);
/// A new cluster has recorded its groups by then.
const FORMING: Duration = Duration::from_secs(2);
/// Time between two cuts.
const AGAIN: Duration = Duration::from_millis(20);

/// Says which cut is no moment of its cluster.
pub(super) fn problem(seed: u64) -> anyhow::Result<Option<String>> {
    let mut tuning = Tuning::default();
    // No shard is split for the further nodes meanwhile.
    tuning.cluster.load_average = Duration::from_secs(3600);
    let cluster = registry(&Shop::default(), true).simulate(seed ^ 0xf0e);
    let cluster = cluster.nodes(NODES as u64).shards(1).tuning(tuning);
    if let Some(problem) = during_split(&mut cluster.clone().start()?)? {
        return Ok(Some(problem));
    }
    let mut sim = cluster.start()?;
    sim.advance(FORMING);
    (0..OWNERS)
        .find_map(|_| with_former_owner(&mut sim).transpose())
        .transpose()
}

/// Splits the shard on slow disks. A cut without the new shard must have all slots in the old one, as its last record says.
fn during_split(sim: &mut Simulation) -> anyhow::Result<Option<String>> {
    // A shard can be split only when the cluster state has its voters.
    sim.advance(FORMING);
    let before = cut(sim, 0)?.context("an idle cluster gives no cut")?;
    let slow = SimFaults {
        sync_latency: (SYNC, SYNC),
        ..SimFaults::default()
    };
    (0..NODES).for_each(|node| sim.disk(node).set_faults(slow.clone()));
    let (node, until) = (sim.node(0).context("a node has ended")?, sim.now() + RECOVERY_MAX);
    sim.wait(sim.machine(0), async move {
        post(&node, "/cluster/shards/0/split", &[]).await
    })??;
    loop {
        ensure!(sim.now() < until, "no cut has the new shard of a split");
        match cut(sim, 0)?.as_ref().map(|cut| &cut.shards[..]) {
            Some([_, _]) => return Ok(None),
            Some([old]) if old.last_record != before.shards[0].last_record => {
                return Ok(Some(
                    "a cut lacks the new shard of a split, and slots have left the old one".to_owned(),
                ));
            }
            _ => sim.advance(AGAIN),
        }
    }
}

/// Cuts the owner off from the other replicas. The node with the gateway still reaches it, and sooner than its successor. A cut must have
/// all entries that were committed before it was asked for.
fn with_former_owner(sim: &mut Simulation) -> anyhow::Result<Option<String>> {
    let index = |id: &Value| usize::try_from(id.as_u64()? - 1).ok();
    let mut shards = (0..NODES).filter_map(|node| Some(sim.status(node)?["shards"][0].take()));
    let shard = shards
        .find(|shard| shard["here"] == true)
        .context("no node has the shard")?;
    let voters = shard["voters"].as_array().into_iter().flatten();
    let mut others: Vec<usize> = voters.filter_map(index).collect();
    let gateway = (0..NODES)
        .find(|node| !others.contains(node))
        .context("all nodes have the shard")?;
    let owner = index(&shard["owner"]).context("the shard has no owner")?;
    others.retain(|node| *node != owner);
    let slow = LinkRule {
        delay_us: (5000, 6000),
        ..LinkRule::default()
    };
    let set_links = |sim: &mut Simulation, rule| {
        for other in &others {
            let (from, to) = (sim.machine(*other), sim.machine(gateway));
            sim.world().set_link(from, to, rule);
        }
    };
    set_links(sim, Some(slow));
    sim.partition(&[owner], &others);
    // Questions before the election would wait for the former owner's majority until it gives up.
    let (until, known) = (sim.now() + CUT_OFF, applied(sim, &others));
    while sim.now() < until {
        let committed = applied(sim, &others);
        if committed > known
            && let Some(at) = cut(sim, gateway)?.map(|cut| cut.shards[0].index)
            && at < committed
        {
            return Ok(Some(format!(
                "a cut ends the shard at entry {at}, and another owner had committed entry {committed} before"
            )));
        }
        sim.advance(AGAIN);
    }
    set_links(sim, None);
    sim.heal();
    sim.settle(RECOVERY_MAX)?;
    Ok(None)
}

/// Asks the gateway of a node for a cut. `None` if it finds none.
fn cut(sim: &mut Simulation, gateway: usize) -> anyhow::Result<Option<Cut>> {
    let (node, request) = (
        sim.node(gateway).context("a node has ended")?,
        Request::Cut { without: Vec::new() },
    );
    let (path, message) = (request.path(), protocol::encode(&request, &[])?);
    let answer = sim.wait(
        sim.machine(gateway),
        async move { post(&node, path, &message).await },
    )??;
    let (cut, _): (Result<Cut, Problem>, _) = protocol::decode(answer)?;
    Ok(cut.ok())
}

/// The last entry of the shard that one of these nodes has applied.
fn applied(sim: &Simulation, nodes: &[usize]) -> u64 {
    let groups = nodes
        .iter()
        .filter_map(|node| sim.node(*node))
        .flat_map(|node| node.applied());
    groups
        .filter(|(group, _)| *group == 1)
        .map(|(_, index)| index)
        .max()
        .unwrap_or(0)
}
