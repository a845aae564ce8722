//! Injects the faults of the demo, spread over the run: `kill -9` of an owner or of all nodes at once, and changes of the cluster.
//! Measures each outage.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use anyhow::Context;
use clinch_client::Router;
use clinch_types::{Key, NodeId, ShardId, slot_of};
use futures_util::future::join_all;
use tokio::time::Instant;

use super::changes;
use super::load::Run;
use crate::local::LocalCluster;

/// Timeout for restarted nodes to become ready.
const READY_MAX: Duration = Duration::from_secs(60);
/// Timeout for the actors of a killed node to answer again; far above the documented failover time.
const FAILOVER_MAX: Duration = Duration::from_secs(60);
/// Pause between two calls of a prober.
const PROBE_PAUSE: Duration = Duration::from_millis(5);

/// One fault.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Fault {
    KillOwner,
    KillAll,
    Change,
}

/// The sequence of faults, with all kinds evenly mixed.
pub(super) fn plan(kills: u32, kill_alls: u32, changes: u32) -> Vec<Fault> {
    let counts = [
        (Fault::KillOwner, kills),
        (Fault::KillAll, kill_alls),
        (Fault::Change, changes),
    ];
    let moments = |(fault, count): (Fault, u32)| {
        (0..count).map(move |number| ((f64::from(number) + 0.5) / f64::from(count), fault))
    };
    let mut plan: Vec<(f64, Fault)> = counts.into_iter().flat_map(moments).collect();
    plan.sort_by(|(one, _), (other, _)| one.total_cmp(other));
    plan.into_iter().map(|(_, fault)| fault).collect()
}

/// The measured effects of the faults.
#[derive(Debug, Default)]
pub(super) struct Outages {
    pub(super) kills: u32,
    pub(super) kill_alls: u32,
    pub(super) changes: u32,
    /// For each kill and each shard of the killed node: the time until the shard answered again.
    pub(super) failovers: Vec<Duration>,
    /// For each kill of all nodes: the time until all were ready again.
    pub(super) recoveries: Vec<Duration>,
    /// How often each node was killed alone.
    hits: BTreeMap<NodeId, u32>,
}

impl Outages {
    /// Injects one fault and waits until every node is ready again. Returns a sentence about it.
    ///
    /// # Errors
    /// When the cluster does not recover in time.
    pub(super) async fn strike(
        &mut self,
        fault: Fault,
        cluster: &LocalCluster,
        router: &Router,
        run: &Run,
    ) -> anyhow::Result<String> {
        match fault {
            Fault::KillOwner => self.kill_owner(cluster, router, run).await,
            Fault::KillAll => self.kill_all(cluster).await,
            Fault::Change => {
                let text = changes::change(cluster).await?;
                self.changes += 1;
                Ok(text)
            }
        }
    }

    async fn kill_owner(
        &mut self,
        cluster: &LocalCluster,
        router: &Router,
        run: &Run,
    ) -> anyhow::Result<String> {
        let owners = cluster.owners().await?;
        let victim = victim(&owners, &self.hits).context("no node owns a shard")?;
        let shards: BTreeSet<ShardId> = owners
            .iter()
            .filter(|(_, o)| **o == Some(victim))
            .map(|(s, _)| *s)
            .collect();
        let actors = one_actor_of_each(&shards, router, run);
        let killed_at = cluster.kill(victim).await?;
        let probes = join_all(actors.into_iter().map(|actor| probe(run, actor, killed_at)));
        let outages = tokio::time::timeout(FAILOVER_MAX, probes).await;
        let outages = outages.map_err(|_| {
            anyhow::anyhow!(
                "the actors of node {victim} did not answer within {FAILOVER_MAX:?} after its kill"
            )
        })?;
        self.kills += 1;
        *self.hits.entry(victim).or_default() += 1;
        cluster.restart(victim)?;
        cluster.wait_node_ready(victim, READY_MAX).await?;
        let worst = outages.iter().max().copied().unwrap_or_default();
        self.failovers.extend(outages);
        Ok(format!(
            "kill -9 of node {victim}, owner of {} of {} shards: all answered again after {} ms; node {victim} is back",
            shards.len(),
            owners.len(),
            worst.as_millis(),
        ))
    }

    async fn kill_all(&mut self, cluster: &LocalCluster) -> anyhow::Result<String> {
        let running = cluster.pids();
        let killed_at = cluster.kill_all().await?;
        for &node in running.keys() {
            cluster.restart(node)?;
        }
        cluster.wait_ready(READY_MAX).await?;
        let took = killed_at.elapsed();
        self.kill_alls += 1;
        self.recoveries.push(took);
        let nodes = running.len();
        Ok(format!(
            "kill -9 of all {nodes} nodes at once: all restarted and ready after {} ms",
            took.as_millis()
        ))
    }
}

/// The owner of most shards, among the nodes that were killed least often.
fn victim(owners: &BTreeMap<ShardId, Option<NodeId>>, hits: &BTreeMap<NodeId, u32>) -> Option<NodeId> {
    let mut owned: BTreeMap<NodeId, usize> = BTreeMap::new();
    for owner in owners.values().flatten() {
        *owned.entry(*owner).or_default() += 1;
    }
    let rank = |(node, owned): &(&NodeId, &usize)| {
        (hits.get(node).copied().unwrap_or(0), std::cmp::Reverse(**owned))
    };
    owned.iter().min_by_key(rank).map(|(node, _)| *node)
}

/// One counter of this run for each shard that has one.
fn one_actor_of_each(shards: &BTreeSet<ShardId>, router: &Router, run: &Run) -> Vec<usize> {
    let routes = router.routes();
    let mut found: BTreeMap<ShardId, usize> = BTreeMap::new();
    for (actor, key) in run.keys.iter().enumerate() {
        let Ok(key) = Key::new([key.as_str()]) else {
            continue;
        };
        if let Some(shard) = routes.shard_of(slot_of("default", "counter", &key))
            && shards.contains(&shard)
        {
            found.entry(shard).or_insert(actor);
        }
    }
    found.into_values().collect()
}

/// Calls one counter until it answers. Returns the time since the kill.
async fn probe(run: &Run, actor: usize, killed_at: Instant) -> Duration {
    let door = run.door.for_caller(actor);
    while !run.increment(&door, actor).await {
        tokio::time::sleep(PROBE_PAUSE).await;
    }
    killed_at.elapsed()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn faults_are_mixed_evenly_and_all_of_them_happen() {
        assert_eq!(plan(0, 0, 0), []);
        assert_eq!(
            plan(2, 2, 0),
            [Fault::KillOwner, Fault::KillAll, Fault::KillOwner, Fault::KillAll]
        );
        assert_eq!(plan(2, 0, 1), [Fault::KillOwner, Fault::Change, Fault::KillOwner]);
        for (kills, alls) in [(3, 0), (0, 2), (7, 3), (1, 5)] {
            let plan = plan(kills, alls, 0);
            assert_eq!(
                plan.iter().filter(|f| **f == Fault::KillAll).count(),
                alls as usize
            );
            assert_eq!(plan.len(), (kills + alls) as usize);
        }
    }

    #[test]
    fn every_node_is_hit_before_one_is_hit_twice() {
        let owners: BTreeMap<_, _> = (0..6u32)
            .map(|s| (ShardId(s), Some(NodeId(u64::from(s) % 3 + 1))))
            .collect();
        let mut hits = BTreeMap::new();
        for _ in 0..6 {
            *hits.entry(victim(&owners, &hits).unwrap()).or_default() += 1;
        }
        assert!(hits.values().all(|h| *h == 2) && hits.len() == 3, "{hits:?}");
        let owners = [
            (ShardId(0), Some(NodeId(1))),
            (ShardId(1), Some(NodeId(2))),
            (ShardId(2), Some(NodeId(2))),
        ];
        assert_eq!(victim(&owners.into(), &BTreeMap::new()), Some(NodeId(2)));
        assert_eq!(
            victim(&BTreeMap::from([(ShardId(0), None)]), &BTreeMap::new()),
            None
        );
    }
}
