//! Asks for cuts while an owner is cut off from the other replicas, and does not know yet that it is replaced. The node with the gateway
//! still reaches it, and sooner than its successor. Random faults hardly ever meet that moment.

use std::time::Duration;

use anyhow::Context as _;
use clinch::simulate::{LinkRule, Simulation};
use clinch_backup::protocol::{self, Cut, Problem, Request};
use serde_json::Value;

use super::command::post;
use crate::sim::run::RECOVERY_MAX;

/// The former owner has given up by then.
const CUT_OFF: Duration = Duration::from_secs(2);

/// Says which cut lacks entries that were committed before it was asked for. It needs a node without a replica of the first shard.
pub(super) fn problem(sim: &mut Simulation) -> anyhow::Result<Option<String>> {
    let running: Vec<usize> = (0..sim.len()).filter(|node| sim.node(*node).is_some()).collect();
    let index = |id: &Value| usize::try_from(id.as_u64()? - 1).ok();
    let mut shards = running
        .iter()
        .filter_map(|node| Some(sim.status(*node)?["shards"][0].take()));
    let shard = shards
        .find(|shard| shard["here"] == true)
        .context("no node has the first shard")?;
    let voters: Vec<usize> = shard["voters"]
        .as_array()
        .into_iter()
        .flatten()
        .filter_map(index)
        .collect();
    let outside = running
        .iter()
        .find(|node| !voters.contains(node) && !sim.is_far(**node));
    let (Some(owner), Some(&gateway)) = (index(&shard["owner"]), outside) else {
        return Ok(None);
    };
    let others: Vec<usize> = voters.into_iter().filter(|node| *node != owner).collect();
    let slow = LinkRule {
        delay_us: (5000, 6000),
        ..LinkRule::default()
    };
    for other in &others {
        let (from, to) = (sim.machine(*other), sim.machine(gateway));
        sim.world().set_link(from, to, Some(slow));
    }
    sim.partition(&[owner], &others);
    let (until, mut problem) = (sim.now() + CUT_OFF, None);
    let request = Request::Cut { without: Vec::new() };
    // Questions before the election would wait for the former owner's majority until it gives up.
    let known = applied(sim, &others);
    while applied(sim, &others) == known && sim.now() < until {
        sim.advance(Duration::from_millis(20));
    }
    while sim.now() < until && problem.is_none() {
        let (committed, node) = (
            applied(sim, &others),
            sim.node(gateway).context("a node has ended")?,
        );
        let (path, message) = (request.path(), protocol::encode(&request, &[])?);
        let answer = sim.wait(
            sim.machine(gateway),
            async move { post(&node, path, &message).await },
        )??;
        let (cut, _): (Result<Cut, Problem>, _) = protocol::decode(answer)?;
        let cut_at = cut.ok().and_then(|cut| Some(cut.shards.first()?.index));
        problem = cut_at.filter(|at| *at < committed).map(|at| {
            format!("a cut ends the first shard at entry {at}, and another owner had committed entry {committed} before")
        });
        sim.advance(Duration::from_millis(20));
    }
    for other in others {
        let (from, to) = (sim.machine(other), sim.machine(gateway));
        sim.world().set_link(from, to, None);
    }
    sim.heal();
    sim.settle(RECOVERY_MAX)?;
    Ok(problem)
}

/// The last entry of the first shard that one of these nodes has applied.
fn applied(sim: &Simulation, nodes: &[usize]) -> u64 {
    let groups = nodes
        .iter()
        .filter_map(|node| sim.node(*node))
        .flat_map(|node| node.digests());
    groups
        .filter(|(group, ..)| *group == 1)
        .map(|(_, _, index, _)| index)
        .max()
        .unwrap_or(0)
}
