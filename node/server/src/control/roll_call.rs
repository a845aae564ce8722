//! Asks the nodes directly whether they are there. The cluster state cannot say it while the control group has no majority, in the
//! first seconds after a node has died, and for a node that is being drained.
//!
//! Not here: how the leader records that a node is down (`leader`).

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;
use clinch_membership::{ClusterState, NodeRecord, NodeState};
use clinch_raft::kinds;
use clinch_transport::TransportError;
use clinch_types::{Incarnation, NodeId, codec};
use openraft::async_runtime::WatchReceiver as _;

use super::{Control, PAUSE};

/// How long a node may take to answer.
pub(super) const ANSWER_MAX: Duration = Duration::from_secs(2);
/// The same for the status of the cluster, which people ask for again and again.
const GLANCE_MAX: Duration = Duration::from_secs(1);

/// What an operator can do about a node that runs, and does not answer.
pub(crate) const REACH_ADVICE: &str = "check its log, its setting `advertise`, and the firewalls (UDP)";

/// `node 1`, or `nodes 1, 2`, with the verb that fits.
pub(crate) fn nodes_that(nodes: impl IntoIterator<Item = impl ToString>, one: &str, several: &str) -> String {
    let ids: Vec<String> = nodes.into_iter().map(|node| node.to_string()).collect();
    match &ids[..] {
        [id] => format!("node {id} {one}"),
        _ => format!("nodes {} {several}", ids.join(", ")),
    }
}

/// What an operator can do about a group without a majority, as seen by node `me`.
pub(crate) fn majority_advice(me: impl std::fmt::Display, has_regions: bool) -> String {
    let regions = if has_regions {
        ". For a whole region, see `clinch regions promote`"
    } else {
        ""
    };
    format!(
        "Start the missing nodes. If they run, node {me} is cut off: ask another node. If their disks are lost for good, run \
         `clinch shards recover-quorum`{regions}"
    )
}

/// The result of a roll call.
pub(crate) struct Roll {
    me: NodeId,
    has_regions: bool,
    /// The nodes that have not answered, or only a process without their data.
    pub(crate) silent: BTreeSet<NodeId>,
}

impl Roll {
    /// Why these sets of voters cannot decide anything, and the remedy. `None` if a majority of each has answered.
    pub(super) fn no_majority(&self, voters: &[BTreeSet<NodeId>]) -> Option<String> {
        let lost = voters
            .iter()
            .find(|set| (*set - &self.silent).len() * 2 <= set.len())?;
        Some(format!(
            "the cluster has no majority, because {} node {}. {}",
            nodes_that(lost & &self.silent, "does not answer", "do not answer"),
            self.me,
            majority_advice(self.me, self.has_regions)
        ))
    }
}

impl Control {
    /// Asks all nodes.
    pub(crate) async fn roll_call(&self, state: &ClusterState) -> Roll {
        Roll {
            me: self.inner.node,
            has_regions: state.has_regions(),
            silent: self.silent_of(state.nodes.values(), ANSWER_MAX).await,
        }
    }

    /// Finds out for [`Control::is_absent`] which of the nodes that join, are drained or lack data do not answer.
    pub(crate) async fn glance(&self) {
        let Some(state) = self.state() else { return };
        let lacking = self.inner.doubts.nodes();
        let changing = |node: &&NodeRecord| match node.state {
            NodeState::Draining | NodeState::Joining => true,
            state => state == NodeState::Up && lacking.contains(&node.id),
        };
        let absent = self
            .silent_of(state.nodes.values().filter(changing), GLANCE_MAX)
            .await;
        *self.inner.absent.lock() = absent;
    }

    /// Whether a node has not answered at the last [`Control::glance`].
    pub(crate) fn is_absent(&self, node: NodeId) -> bool {
        self.inner.absent.lock().contains(&node)
    }

    /// The voters of the control group: one set, or two while they change.
    pub(crate) fn voters(&self) -> Vec<BTreeSet<NodeId>> {
        let metrics = self.group().raft.metrics().borrow_watched().clone();
        let sets = metrics.membership_config.membership().get_joint_config().iter();
        sets.map(|set| set.iter().copied().map(NodeId).collect())
            .collect()
    }

    async fn silent_of(
        &self,
        nodes: impl Iterator<Item = &NodeRecord>,
        patience: Duration,
    ) -> BTreeSet<NodeId> {
        let asked = nodes
            .filter(|node| node.id != self.inner.node)
            .map(|node| async move {
                let is_there = !node.state.is_gone()
                    && tokio::time::timeout(patience, self.answer_of(node)).await.is_ok();
                (!is_there).then_some(node.id)
            });
        futures_util::future::join_all(asked)
            .await
            .into_iter()
            .flatten()
            .collect()
    }

    /// Asks until a node answers with its data. One that has just been admitted needs a moment for that.
    async fn answer_of(&self, node: &NodeRecord) {
        loop {
            let is_there = match self.forward(node.id, kinds::STATUS, Bytes::new()).await {
                // A process with an empty data directory names no start that the cluster knows.
                Ok(answer) => {
                    codec::decode(&answer).is_ok_and(|start: Incarnation| start >= node.incarnation)
                }
                Err(error) => matches!(error, TransportError::Refused { .. }),
            };
            if is_there {
                return;
            }
            tokio::time::sleep(PAUSE).await;
        }
    }
}
