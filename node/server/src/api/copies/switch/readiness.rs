//! Whether a region has what a namespace needs besides its copy: disk space, and runners.
//!
//! Not here: whether its nodes answer (`answering`), whether its copy is complete (`driver`).

use std::time::Duration;

use clinch_membership::ClusterState;
use clinch_runner::{Pools, RunnerStatus};
use clinch_types::{ActorError, CallError, NodeId, RegionId};
use futures_util::future::join_all;

use crate::api::{NodeBackend, invalid};
use crate::health::{ProblemKind, Shortage};

/// Timeout of the question how full the disk of a node is.
const ASK_MAX: Duration = Duration::from_secs(1);

/// Refuses a switch after which the new home could not serve the namespace.
pub(super) async fn check(
    node: &NodeBackend,
    state: &ClusterState,
    namespace: &str,
    to: RegionId,
) -> Result<(), ActorError> {
    let region = state.name_of(to);
    if let Some(problem) = lack_of_room(node, state, to).await {
        return Err(invalid(format!(
            "region {region} has no room for namespace {namespace}: {problem}"
        )));
    }
    let pools = node.runners.pools(namespace).await;
    let pools = pools.map_err(CallError::into_actor_error)?;
    let runners = node.runners.list(Some(namespace));
    let open = runners.iter().filter(|runner| {
        runner.region == to && matches!(runner.status, RunnerStatus::Ready | RunnerStatus::Reserve)
    });
    let served = Vec::from_iter(open.map(|runner| runner.pool.as_str()));
    match unserved(&pools, &served) {
        None => Ok(()),
        Some(pool) => Err(invalid(format!(
            "region {region} has no runner for pool {pool} of namespace {namespace}: start one there. If no actor needs the pool, run \
             `clinch pools rm {pool} --namespace {namespace}`"
        ))),
    }
}

/// The problem of a node with replicas in this region, if its disk is full, or may fill while the copy is written once more.
async fn lack_of_room(node: &NodeBackend, state: &ClusterState, region: RegionId) -> Option<String> {
    let mut nodes = Vec::from_iter(state.nodes_in(region).map(|record| record.id));
    nodes.retain(|id| state.shards.values().any(|at| at.holds(*id)));
    let mut asked = Vec::new();
    for &id in &nodes {
        if id != node.node {
            asked.push(node.health.ask(&node.transport, state.cluster, id, ASK_MAX));
        }
    }
    join_all(asked).await;
    nodes.into_iter().find_map(|id| {
        let mut problems = node.health.problems(id).into_iter();
        match problems.find(|problem| problem.kind == ProblemKind::DiskFull) {
            Some(full) => Some(full.to_string()),
            None => node.health.shortage(id).map(|shortage| too_small(id, shortage)),
        }
    })
}

fn too_small(node: NodeId, Shortage { free, needed }: Shortage) -> String {
    format!(
        "the disk of node {node} has {} MiB free, and needs {} to write the copy once more: delete data there, or enlarge the disk",
        free >> 20,
        needed.div_ceil(1 << 20)
    )
}

/// A pool that needs a runner, and is not among the served ones. A serverless pool runs wherever its URL leads.
fn unserved<'a>(pools: &'a Pools, served: &[&str]) -> Option<&'a str> {
    let with_runners = pools.pools.iter().filter(|(_, pool)| pool.serverless.is_none());
    with_runners
        .map(|(name, _)| name.as_str())
        .find(|name| !served.contains(name))
}

#[cfg(test)]
mod tests {
    use clinch_runner::{Pool, Serverless};

    use super::*;

    #[test]
    fn each_pool_needs_a_runner_unless_it_is_serverless() {
        let serverless = Serverless {
            url: "http://127.0.0.1:1".to_owned(),
            headers: Vec::new(),
            lifespan_s: 60,
            endpoint: "http://127.0.0.1:2".to_owned(),
        };
        let web = Pool {
            serverless: Some(serverless),
            ..Pool::default()
        };
        let mut pools = Pools::default();
        assert_eq!(unserved(&pools, &[]), None);
        pools.pools.insert("web".to_owned(), web);
        pools.pools.insert("default".to_owned(), Pool::default());
        pools.pools.insert("mail".to_owned(), Pool::default());
        assert_eq!(unserved(&pools, &["default"]), Some("mail"));
        assert_eq!(unserved(&pools, &["default", "mail"]), None);
    }
}
