//! Makes what one stopped node has the whole cluster, for the day when most replicas are lost for good.
//!
//! Invariant: before the operator agrees, nothing on disk changes but what each start of the node repairs. A recovery that was cut
//! off keeps the node from starting, and can be repeated.
//! Not here: questions to the operator (`cli::commands::shard`), the log of one group (`clinch-storage`).

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context as _;
use bytes::Bytes;
use clinch_membership::ClusterState;
use clinch_raft::{Doubts, STATE_KEY, read_state};
use clinch_seams::{NodeRng, Tasks};
use clinch_storage::raft::LogId;
use clinch_storage::{BatchBuilder, GroupId, Storage};
use clinch_transport::{Class, PeerId, RefuseAll, Transport, TransportConfig, TransportError, UdpSockets};
use clinch_types::codec::{self, Decode, Encode};
use clinch_types::{Clock as _, ClusterId, NodeId, ShardId, WallMs, kind};

use super::certificates;
use super::identity::{self, RECOVERING};
use super::open_files;
use crate::config::NodeConfig;
use crate::config::tuning::Tuning;
use crate::driver::group_of;
use crate::platform::SystemClock;
use crate::replicas::rewrite::{changes_of, given_by_shard};

/// How long another node may take to answer.
const ANSWER_MAX: Duration = Duration::from_secs(3);
/// The key of the [`Recovered`] in the metadata of the node.
const RECOVERED: &str = "recovered";

/// The record of a recovery. The log names it at each start.
#[derive(Debug, Encode, Decode)]
struct Recovered {
    at: WallMs,
    /// The cluster whose data it was.
    from: ClusterId,
    /// The shards that began anew.
    lost: Vec<ShardId>,
}

/// Whether the cluster of this node was recovered from its data.
pub(crate) fn is_recovered(storage: &Storage) -> bool {
    storage.node_meta_get(RECOVERED).is_some()
}

/// Logs that the cluster of this node was recovered from its data, if it was.
pub(crate) fn remind(storage: &Storage) {
    let record = storage
        .node_meta_get(RECOVERED)
        .and_then(|bytes| codec::decode(&bytes).ok());
    if let Some(Recovered { at, from, lost }) = record {
        crate::warn!(
            at_ms = at.0, %from, ?lost,
            "this cluster was recovered from the data of this node; nodes of the earlier cluster must never start again"
        );
    }
}

/// The data of a stopped node.
pub struct Survivor {
    node: NodeId,
    storage: Storage,
    /// The newest cluster state that the node has received.
    pub state: ClusterState,
    /// The shards whose replica here has missed a part of the split that has made them.
    unfilled: Vec<ShardId>,
}

impl Survivor {
    /// Opens the data directory of the node. With `may_lose_log`, the operator has agreed to give up the damaged part of its log.
    ///
    /// # Errors
    /// When the node runs, or when its directory has no cluster state.
    pub fn open(config: &NodeConfig, tuning: &Tuning, may_lose_log: bool) -> anyhow::Result<Self> {
        let dir = config.data_dir.display();
        // Opening an empty folder would create the files of a new node in it.
        anyhow::ensure!(
            config.data_dir.join("node.meta").exists(),
            "{dir} is no data directory of a node"
        );
        let storage = open_files(config, tuning, may_lose_log)?;
        identity::check_owner(&storage, config.node)?;
        if let Some(reason) = storage.superseded()? {
            anyhow::bail!("{dir} is not the data directory to recover: {reason}");
        }
        storage
            .apply_log(GroupId::CONTROL)
            .context("the cluster state is lost here: recover another node")?;
        let (_, _, reader) = storage.group(GroupId::CONTROL)?;
        let state = read_state(&reader)?;
        let mut state = state.with_context(|| format!("{dir} has no cluster state: recover another node"))?;
        let given = given_by_shard(&storage)?;
        let missed = || {
            format!(
                "the cluster state in {dir} lacks several splits: recover another node, or restore a backup"
            )
        };
        let new = state
            .catch_up_with_splits(|shard, slot| given.get(&shard).is_some_and(|slots| slots.contains(slot)))
            .with_context(missed)?;
        anyhow::ensure!(
            new.is_empty() || given.keys().all(|shard| state.shards.contains_key(shard)),
            missed()
        );
        let is_unfilled = |shard: &ShardId| {
            (new.contains(shard) || state.split_offs.contains(shard) && state.has_slots(*shard))
                && !given.contains_key(shard)
        };
        let unfilled = state.shards.keys().copied().filter(is_unfilled).collect();
        Ok(Self {
            node: config.node,
            storage,
            state,
            unfilled,
        })
    }

    /// Checks that this node can become the whole cluster.
    ///
    /// # Errors
    /// When it was removed, or is not in the first region.
    pub fn check(&self) -> anyhow::Result<()> {
        self.state
            .clone()
            .refounded(self.node, self.state.cluster, |_| false)?;
        Ok(())
    }

    /// The other nodes of the cluster that answer. While one does, the cluster may not be lost.
    ///
    /// # Errors
    /// When the certificate of this node cannot be used.
    pub async fn others_that_answer(&self, config: &NodeConfig) -> anyhow::Result<Vec<NodeId>> {
        let (tasks, identity) = (Tasks::default(), certificates::load(config, &SystemClock)?);
        let transport = Transport::start(
            TransportConfig::default(),
            identity,
            Arc::new(UdpSockets::default()),
            None,
            Arc::new(RefuseAll),
            tasks.tracker().clone(),
            tasks.stop().clone(),
        )?;
        let others = self.state.nodes.values();
        let others = others.filter(|node| node.id != self.node && !node.state.is_gone());
        let asked = others.map(async |node| {
            let answer = transport.call_addr(
                &node.address,
                Class::Control,
                kind::ROUTES,
                Bytes::new(),
                ANSWER_MAX,
            );
            // Another program may have the address now. A node that is starting refuses the request, and counts all the same.
            match answer.await {
                Ok((PeerId::Node(id), _)) => (id == node.id).then_some(id),
                Err(TransportError::Refused { .. }) => Some(node.id),
                Ok(_) | Err(_) => None,
            }
        });
        let answers = futures_util::future::join_all(asked).await;
        tasks.end().await;
        Ok(answers.into_iter().flatten().collect())
    }

    /// The last entry of each shard that was not given up with its region. `None` if there is no complete replica here.
    pub fn copies(&self) -> BTreeMap<ShardId, Option<LogId>> {
        let shards = self.state.shards.iter();
        shards
            .filter(|(shard, _)| !self.state.is_shard_given_up(**shard))
            .map(|(shard, placement)| {
                let last = self.storage.last_whole_entry(group_of(*shard));
                (
                    *shard,
                    last.filter(|_| placement.votes_on(self.node) && !self.unfilled.contains(shard)),
                )
            })
            .collect()
    }

    /// The shards whose replica here is from a backup, or was still being filled after the disk was replaced.
    ///
    /// # Errors
    /// When the disk fails.
    pub fn doubted(&self) -> anyhow::Result<Vec<ShardId>> {
        let groups = Doubts::stored(&self.storage)?;
        let shards = self.copies().into_iter();
        let doubted = shards.filter(|(shard, copy)| copy.is_some() && groups.contains(&group_of(*shard)));
        Ok(doubted.map(|(shard, _)| shard).collect())
    }

    /// Makes this node the whole cluster, under a new cluster id. Shards without a complete replica begin anew.
    ///
    /// # Errors
    /// When the disk fails, or the node was removed from its cluster.
    pub async fn recover(self) -> anyhow::Result<ClusterId> {
        let copies = self.copies();
        let cluster = ClusterId(NodeRng::new(None).u128());
        let is_lost = |shard| copies.get(&shard).copied().flatten().is_none();
        let state = self.state.clone().refounded(self.node, cluster, is_lost)?;
        let storage = &self.storage;
        storage.node_meta_put(RECOVERING, &codec::encode(&true)?)?;
        for (shard, copy) in &copies {
            let group = group_of(*shard);
            match copy {
                Some(_) => {
                    storage.refound(group, self.node.0, None).await?;
                    // Each replica may lack other writes.
                    let mut changes = changes_of(&self.state, *shard, None, SystemClock.wall());
                    while let Some(batch) = changes(&storage.group(group)?.2)? {
                        storage.refound(group, self.node.0, Some(batch)).await?;
                        storage.checkpoint_blocking()?;
                    }
                }
                None => storage.remove_group(group).await?,
            }
            storage.checkpoint_blocking()?;
        }
        let mut batch = BatchBuilder::default();
        batch.put(STATE_KEY, &state.encode()?);
        storage
            .refound(GroupId::CONTROL, self.node.0, Some(batch.finish()))
            .await?;
        storage.checkpoint_blocking()?;
        let record = Recovered {
            at: SystemClock.wall(),
            from: self.state.cluster,
            lost: copies.keys().copied().filter(|shard| is_lost(*shard)).collect(),
        };
        storage.node_meta_put(RECOVERED, &codec::encode(&record)?)?;
        Doubts::delete(storage)?;
        storage.forget_diverged()?;
        identity::change_cluster(storage, cluster)?;
        storage.node_meta_put(RECOVERING, &codec::encode(&false)?)?;
        Ok(cluster)
    }
}
