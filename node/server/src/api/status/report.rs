//! Fills in the answer of `GET /cluster`, from the cluster state and from what this node has heard.
//!
//! Not here: asking other nodes first (`Backend::prepare_status`).

use std::collections::BTreeSet;

use clinch_membership::{ClusterState, NodeRecord, NodeState};
use clinch_types::NodeId;
use serde_json::{Value, json};

use crate::api::model::{BackupStatus, ClusterStatus, NodeStatus, SeenState, ShardStatus, SplitStatus};
use crate::api::{NodeBackend, backup};

impl NodeBackend {
    /// The cluster as this node knows it. `None` without a cluster state.
    pub(crate) fn cluster_status(&self) -> Option<ClusterStatus> {
        let state = &*self.control.state()?;
        let shards = self.shards_seen(state);
        let lacking = self.raft.doubts().nodes().into_iter().collect();
        let cannot_wake = self.others.lock().cannot_wake.clone();
        let paused = self.others.lock().paused.clone();
        let taking_over = self.others.lock().taking_over.clone();
        let troubles = self.others.lock().troubles.clone();
        let unserved = self.others.lock().unserved.iter().cloned().collect();
        let views = self.others.lock().views.clone();
        Some(ClusterStatus {
            node: self.node,
            engine: self.engine.map(|engine| engine.to_string()),
            formed: state.is_placed(),
            cluster: Some(state.cluster.to_string()),
            name: state.name.clone(),
            version: state.version,
            replicas: Some(state.settings.replicas.into()),
            layout: Some(state.layouts.current()),
            next_layout: super::layout::next(self, state),
            nodes: state
                .real_nodes()
                .map(|node| self.node_seen(state, node, &shards, &lacking))
                .collect(),
            shards,
            regions: self.regions_seen(state),
            control: self.votes_seen(state),
            split: state.split.map(|split| SplitStatus {
                from: split.from,
                to: split.to,
            }),
            switch: super::switches::under_way(state),
            taking_over,
            backup: state.last_backup.map(|at| BackupStatus { at }),
            automatic_backup: backup::setting::seen(self, state),
            restore: backup::restore_seen(state),
            certificates: self.certificates_seen(),
            revoked_clients: state.access.revoked_clients.iter().cloned().collect(),
            removing: state.removing().map(|(name, _)| name.clone()).collect(),
            importing: state.imports.keys().cloned().collect(),
            cannot_wake,
            degraded: self.degraded(state),
            paused,
            troubles,
            unserved,
            views,
            problem: self.raft.doubts().explanation(),
        })
    }

    /// The body of the response.
    pub(crate) fn status_json(&self, status: Option<&ClusterStatus>) -> Value {
        status.map_or_else(
            || json!({ "node": self.node, "formed": false }),
            |status| json!(status),
        )
    }

    fn shards_seen(&self, state: &ClusterState) -> Vec<ShardStatus> {
        let (silent, owners) = (self.silent(), self.owners.all());
        let lives = |owner: &NodeId| state.nodes.get(owner).is_some_and(|node| self.lives(node));
        let shards = state
            .shards
            .iter()
            .filter(|(id, _)| !state.is_shard_given_up(**id));
        let shards = shards.map(|(id, placement)| {
            let (owner, epoch) = if silent.contains(id) {
                (None, None)
            } else if placement.holds(self.node) {
                owners.get(id).copied().unzip()
            } else {
                // The one that answered the last call.
                (self.router.owner(*id).filter(lives), None)
            };
            ShardStatus {
                id: *id,
                replicas: Vec::from_iter(placement.desired.clone()),
                voters: Vec::from_iter(placement.actual.clone()),
                preferred: Some(placement.leader),
                owner,
                epoch,
                here: Some(placement.holds(self.node)),
                available: Some(!silent.contains(id)),
            }
        });
        shards.collect()
    }

    /// `lacking` are the nodes whose address a process without their data may have.
    fn node_seen(
        &self,
        state: &ClusterState,
        node: &NodeRecord,
        shards: &[ShardStatus],
        lacking: &BTreeSet<NodeId>,
    ) -> NodeStatus {
        let (release, is_absent) = (self.releases.of(node), self.control.is_absent(node.id));
        let is_silent = !self.lives(node) || is_absent && lacking.contains(&node.id);
        let mut seen = NodeStatus {
            id: node.id,
            state: match node.state {
                NodeState::Up if is_silent => SeenState::Unreachable,
                NodeState::Down if !is_silent => SeenState::Up,
                recorded => recorded.into(),
            },
            incarnation: node.incarnation,
            address: node.address.clone(),
            gateway: node.gateway.clone(),
            zone: node.zone.clone(),
            region: node.region,
            code_version: node.code_version,
            capacity: Some(node.capacity),
            commit: release.as_ref().and_then(|release| release.commit.clone()),
            release: release.map(|release| release.version),
            replicas: state
                .shards_on(node.id)
                .filter(|shard| !state.is_shard_given_up(*shard))
                .count(),
            owned: shards.iter().filter(|shard| shard.owner == Some(node.id)).count(),
            answers: matches!(node.state, NodeState::Draining | NodeState::Joining).then_some(!is_absent),
            problems: self.health.problems(node.id),
            disk_given_up: node.is_disk_given_up(),
            runs: false,
        };
        seen.runs = !seen.is_there() && !seen.is_removed() && self.health.runs(node.id);
        seen
    }
}
