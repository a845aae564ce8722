//! The release that each node runs. The cluster state does not have it, so each node is asked once for each of its starts.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use clinch_membership::{ClusterState, NodeRecord, NodeState};
use clinch_raft::kinds;
use clinch_transport::{Class, Transport};
use clinch_types::{Incarnation, NodeId, codec};
use parking_lot::Mutex;

use crate::platform::release::Release;

/// How long the status of the cluster waits for an answer.
const ANSWER_MAX: Duration = Duration::from_millis(500);

/// What the other nodes have answered.
pub(crate) struct Releases {
    me: NodeId,
    known: Mutex<BTreeMap<NodeId, (Incarnation, Release)>>,
}

impl Releases {
    pub(crate) fn new(me: NodeId) -> Self {
        let known = Mutex::default();
        Self { me, known }
    }

    /// The release of a node's latest start, if it is known.
    pub(super) fn of(&self, node: &NodeRecord) -> Option<Release> {
        if node.id == self.me {
            return Some(Release::own());
        }
        let (incarnation, release) = self.known.lock().get(&node.id).cloned()?;
        (incarnation == node.incarnation).then_some(release)
    }

    /// Asks the nodes whose release is not known.
    pub(crate) async fn learn(&self, state: Option<&ClusterState>, transport: &Transport) {
        let nodes = state.into_iter().flat_map(ClusterState::real_nodes);
        let may_answer = |node: &NodeRecord| node.state != NodeState::Down && !node.state.is_gone();
        let unknown: Vec<_> = nodes
            .filter(|node| may_answer(node) && self.of(node).is_none())
            .collect();
        futures_util::future::join_all(unknown.into_iter().map(|node| self.ask(node, transport))).await;
    }

    async fn ask(&self, node: &NodeRecord, transport: &Transport) {
        let asked = transport.call(node.id, Class::Control, kinds::RELEASE, Bytes::new(), ANSWER_MAX);
        if let Ok(Ok(release)) = asked.await.map(|answer| codec::decode(&answer)) {
            self.known.lock().insert(node.id, (node.incarnation, release));
        }
    }
}
