//! Begins to split a shard: when an operator asks for it, when there are fewer shards than nodes, or when it has too much data.
//!
//! Not here: counting the data (`replicas::sizes`), splits of busy shards (`load`), moving the records (`replicas::split`).

use std::collections::BTreeMap;

use bytes::Bytes;
use clinch_membership::joins::Joins;
use clinch_membership::size::ShardSize;
use clinch_membership::{ClusterState, Command};
use clinch_raft::{kinds, respond};
use clinch_transport::{Class, Inbound, Refusal, RefusalCode};
use clinch_types::{NodeId, ShardId, codec, limit};

use super::load::REQUESTS;
use super::{ATTEMPT, CHANGE_MAX, Control, ControlError};
use crate::config::tuning::ClusterTuning;
use crate::driver::group_of;

/// Bytes from which a shard is not split for a single node, as long as no owner is busy.
const LARGE: usize = 16 << 20;

impl Control {
    /// Begins to split a shard, if every node of the cluster can take part. Returns when the cluster has recorded it.
    pub(crate) async fn split(&self, shard: ShardId) -> Result<(), ControlError> {
        // The voters of a new shard are recorded up to a second after it has begun to serve.
        let has_voters = |state: &ClusterState| {
            state
                .shards
                .get(&shard)
                .is_none_or(|at| !at.actual.is_empty() && state.can_form_like(at))
        };
        let mut states = self.watch();
        let formed = states.wait_for(|state| state.as_deref().is_none_or(has_voters));
        drop(tokio::time::timeout(2 * ATTEMPT, formed).await);
        if let Err(refusal) = self.check_split(shard).await {
            // Without a majority, the reason may be out of date, and no other remedy works.
            if let Some(state) = self.state()
                && let Some(why) = self.roll_call(&state).await.no_majority(&self.voters())
            {
                return Err(ControlError::NotSent(why));
            }
            return Err(refusal);
        }
        let before = self.state().map_or(0, |state| state.shards.len());
        self.propose(Command::BeginSplit { shard }, CHANGE_MAX - ATTEMPT)
            .await?;
        // The caller may ask this node for the progress at once, and would take an earlier state for the end of the split.
        let has_it = |state: &ClusterState| {
            state.split.is_some_and(|split| split.from == shard) || state.shards.len() > before
        };
        let known = states.wait_for(|state| state.as_deref().is_some_and(has_it));
        drop(tokio::time::timeout(ATTEMPT, known).await);
        Ok(())
    }

    async fn check_split(&self, shard: ShardId) -> Result<(), ControlError> {
        let rejected = |reason: String| ControlError::Rejected(reason);
        let state = self.state();
        let state = state.ok_or_else(|| rejected("this node is not part of a cluster yet".into()))?;
        // The answer of the cluster state comes first, because it may name a better reason.
        state
            .apply(Command::BeginSplit { shard })
            .map_err(|e| rejected(e.to_string()))?;
        let present = state.nodes.values().filter(|node| !node.state.is_gone());
        for node in present
            .map(|node| node.id)
            .filter(|node| *node != self.inner.node)
        {
            if let Err(problem) = self.can_split(node).await {
                return Err(rejected(format!(
                    "shard {shard} cannot be split: node {node} does not answer ({problem}). Start it \
                     with this release, or run `clinch nodes remove {node} --dead` if it will never return"
                )));
            }
        }
        Ok(())
    }

    /// Splits shards while this node leads the control group: when a node could not own one, and when one has too much data. Runs until
    /// the node stops.
    pub(super) async fn split_when_needed(&self, tuning: &ClusterTuning) {
        let limit = tuning.split_above_mib << 20;
        loop {
            tokio::time::sleep(tuning.load_average / REQUESTS).await;
            let Some(state) = self.state().filter(|_| self.group().raft.is_leader()) else {
                continue;
            };
            let (shard, reason) = match self.shard_for_more_nodes(&state).await {
                Some(shard) => (shard, "there are more nodes than shards"),
                None => match state.shard_too_large(&self.ask_for_sizes(&state, limit).await, limit) {
                    Some(shard) => (shard, "it has more data than `cluster.split-above-mib` allows"),
                    None => continue,
                },
            };
            match self.split(shard).await {
                Ok(()) => crate::info!(%shard, reason, "a shard is split"),
                Err(error) => crate::debug!(%error, "no shard is split yet"),
            }
        }
    }

    /// The shard to split so that a further node can own one, unless that split is costly and may wait.
    async fn shard_for_more_nodes(&self, state: &ClusterState) -> Option<ShardId> {
        let large = limit!("split.large_bytes", LARGE) as u64;
        for split in Joins(state).splits() {
            if !split.may_wait || self.ask_for_stored(state, split.shard).await < large {
                return Some(split.shard);
            }
        }
        None
    }

    /// The bytes of a shard, without reading it.
    async fn ask_for_stored(&self, state: &ClusterState, shard: ShardId) -> u64 {
        let replicas = state.shards.get(&shard).into_iter().flat_map(|at| &at.actual);
        let answers = replicas.map(async |&node| {
            if node == self.inner.node {
                return Ok(self.stored(shard));
            }
            let body = codec::encode(&shard)?.into();
            anyhow::Ok(codec::decode(&self.forward(node, kinds::STORED, body).await?)?)
        });
        let answers = futures_util::future::join_all(answers).await;
        answers.into_iter().flatten().max().unwrap_or(0)
    }

    /// Answers the control leader, which names a shard.
    pub(super) fn serve_stored(&self, inbound: Inbound) {
        match codec::decode::<ShardId>(&inbound.body) {
            Ok(shard) => respond(inbound, &self.stored(shard)),
            Err(error) => inbound.refuse(Refusal::new(RefusalCode::Invalid, error.to_string())),
        }
    }

    fn stored(&self, shard: ShardId) -> u64 {
        let (storage, group) = (&self.inner.storage, group_of(shard));
        match storage.has_state(group).then(|| storage.group(group)) {
            Some(Ok((_, _, reader))) => reader.stored_bytes(),
            Some(Err(_)) | None => 0,
        }
    }

    /// Answers the control leader, which names the size from which it splits a shard.
    pub(super) fn serve_sizes(&self, inbound: Inbound) {
        match codec::decode::<u64>(&inbound.body) {
            Ok(limit) => respond(inbound, &self.inner.sizes.ask(limit)),
            Err(error) => inbound.refuse(Refusal::new(RefusalCode::Invalid, error.to_string())),
        }
    }

    /// The sizes of all shards that their owners have counted.
    async fn ask_for_sizes(&self, state: &ClusterState, limit: u64) -> BTreeMap<ShardId, ShardSize> {
        let nodes = state.nodes.values().filter(|node| node.state.is_reachable());
        let answers = nodes.map(async |node| {
            if node.id == self.inner.node {
                return Ok(self.inner.sizes.ask(limit));
            }
            let body = codec::encode(&limit)?.into();
            let answer = self.forward(node.id, kinds::SIZES, body).await?;
            anyhow::Ok(codec::decode(&answer)?)
        });
        let answers = futures_util::future::join_all(answers).await;
        answers.into_iter().flatten().flatten().collect()
    }

    /// Asks a node whether it answers.
    async fn can_split(&self, node: NodeId) -> Result<(), String> {
        let transport = &self.inner.transport;
        let asked = transport.call(node, Class::Control, kinds::CAN_SPLIT, Bytes::new(), ATTEMPT);
        asked.await.map(drop).map_err(|error| error.to_string())
    }
}
