//! The control leader asks all nodes for the load of their shards. It lets two shards swap their leaders when one node is busier than
//! the others, and splits a shard that is busy all the time.
//!
//! Not here: the rule (`clinch_membership::load`), the measurement (`crate::driver::load`), the hand-over (`replicas`).

use std::collections::BTreeMap;
use std::time::Duration;

use clinch_membership::load::{Loads, ShardLoad};
use clinch_membership::{ClusterState, Command};
use clinch_raft::{kinds, respond};
use clinch_transport::{Inbound, Refusal, RefusalCode};
use clinch_types::{NodeId, ShardId, codec};
use tokio::time::Instant;

use super::Control;
use crate::telemetry::metric_names::LEADER_SWAPS;

/// Requests for loads, and for sizes, per time over which the loads are averaged.
pub(super) const REQUESTS: u32 = 6;

/// The answer to a request for loads: per shard that the node owns, how busy it was, in thousandths of the time. `None` if it has not
/// been measured for long enough.
type Shares = BTreeMap<ShardId, Option<u32>>;

/// What the control leader knows of the load.
pub(super) struct LoadMemory {
    pub(super) loads: Loads,
    average: Duration,
    asked: Instant,
}

impl LoadMemory {
    /// Loads are averaged over the time `average`.
    pub(super) fn new(average: Duration) -> Self {
        Self {
            loads: Loads::new(average),
            average,
            asked: Instant::now(),
        }
    }
}

impl Control {
    /// Answers the control leader, which names the time over which it wants the loads averaged, in milliseconds.
    pub(super) fn serve_load(&self, inbound: Inbound) {
        match codec::decode::<u64>(&inbound.body) {
            Ok(millis) => {
                let shares: Shares = self
                    .inner
                    .meters
                    .shares(self.inner.node, Duration::from_millis(millis));
                respond(inbound, &shares);
            }
            Err(error) => inbound.refuse(Refusal::new(RefusalCode::Invalid, error.to_string())),
        }
    }

    /// Asks for the loads when it is time, and records a swap if one is due. The owners then hand their shards over (`shards`).
    pub(super) async fn follow_load(&self, state: &ClusterState, memory: &mut LoadMemory) {
        if memory.asked.elapsed() < memory.average / REQUESTS {
            return;
        }
        memory.asked = Instant::now();
        let nodes = state.nodes.values().filter(|node| node.state.is_reachable());
        let answers = nodes.map(|node| self.loads_of(node.id, memory.average));
        let answers = futures_util::future::join_all(answers).await;
        let now = Instant::now().into_std();
        memory
            .loads
            .measured(now, answers.into_iter().flatten().collect());
        if let Some(shard) = memory.loads.split_due(now, state) {
            match self.split(shard).await {
                Ok(()) => crate::info!(%shard, "a shard is split, because its task is busy all the time"),
                Err(error) => crate::debug!(%error, "a busy shard is not split yet"),
            }
            return;
        }
        if let Some(shard) = memory.loads.split_for_node(state) {
            match self.split(shard).await {
                Ok(()) => {
                    return crate::info!(%shard, "a shard is split, because an owner is busy and another node owns none");
                }
                Err(error) => crate::debug!(%error, "no shard is split yet"),
            }
        }
        let Some(shards) = memory.loads.swap_due(now, state) else {
            return;
        };
        let (base, swapped) = (state.version, shards.clone());
        match self.judge(Command::SetDesired { base, shards }).await {
            Ok(()) => {
                for (shard, desired) in &swapped {
                    let (from, to) = (state.shards[shard].leader, desired.leader);
                    crate::info!(%shard, %from, %to, "a shard gets another leader, because one node is busier than the others");
                }
                metrics::counter!(LEADER_SWAPS).increment(1);
                memory.loads.swapped(now, swapped.into_keys());
            }
            // Usually the cluster state has changed meanwhile; the next measurement decides again.
            Err(error) => crate::debug!(%error, "the leaders of two shards could not be swapped"),
        }
    }

    /// The loads of the shards that a node owns. Empty if it does not answer: nothing moves then.
    async fn loads_of(&self, node: NodeId, average: Duration) -> Vec<(ShardId, ShardLoad)> {
        let shares = if node == self.inner.node {
            Ok(self.inner.meters.shares(node, average))
        } else {
            self.ask_for_loads(node, average).await
        };
        let shares = shares.unwrap_or_else(|error| {
            crate::debug!(%node, %error, "a node did not report the load of its shards");
            Shares::new()
        });
        let known = shares.into_iter();
        known
            .filter_map(|(shard, busy)| {
                let (owner, busy) = (node, busy?);
                Some((shard, ShardLoad { owner, busy }))
            })
            .collect()
    }

    async fn ask_for_loads(&self, node: NodeId, average: Duration) -> anyhow::Result<Shares> {
        let millis = u64::try_from(average.as_millis())?;
        let answer = self
            .forward(node, kinds::LOAD, codec::encode(&millis)?.into())
            .await?;
        Ok(codec::decode(&answer)?)
    }
}
