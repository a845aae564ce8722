//! The announcements of nodes that are about to stop. No shard is handed to such a node.
//!
//! Not here: the stop of this node (`node::shutdown`).

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};

use clinch_membership::NodeRecord;
use clinch_raft::respond;
use clinch_transport::{Inbound, PeerId, Refusal, RefusalCode};
use clinch_types::{Incarnation, NodeId, codec};
use parking_lot::Mutex;

/// The stopping nodes that this node knows of, itself included.
#[derive(Debug, Default)]
pub(crate) struct Leaving {
    me: AtomicBool,
    others: Mutex<BTreeMap<NodeId, Incarnation>>,
}

impl Leaving {
    /// Whether this node is stopping.
    pub(crate) fn is_me(&self) -> bool {
        self.me.load(Ordering::Relaxed)
    }

    /// Notes that this node is stopping.
    pub(crate) fn begin(&self) {
        self.me.store(true, Ordering::Relaxed);
    }

    /// Whether the node has announced that it is stopping, and has not started again since.
    pub(crate) fn has(&self, node: &NodeRecord) -> bool {
        let others = self.others.lock();
        others.get(&node.id).is_some_and(|left| *left >= node.incarnation)
    }

    /// Notes that another node is stopping.
    pub(crate) fn note(&self, node: NodeId, incarnation: Incarnation) {
        let mut others = self.others.lock();
        let known = others.entry(node).or_insert(incarnation);
        *known = incarnation.max(*known);
    }

    /// Notes that another node runs. Its announcements before that start no longer count.
    pub(crate) fn note_start(&self, node: NodeId, start: Incarnation) {
        self.others
            .lock()
            .retain(|other, left| *other != node || *left >= start);
    }

    /// Handles the announcement of another node that it is stopping. The response says whether this node takes no shards,
    /// because it is stopping too, or `cannot_serve`.
    pub(crate) fn request(&self, inbound: Inbound, cannot_serve: bool) {
        let PeerId::Node(node) = inbound.from else {
            let text = format!("{} is not a node", inbound.from);
            return inbound.refuse(Refusal::new(RefusalCode::Forbidden, text));
        };
        match codec::decode(&inbound.body) {
            Ok(incarnation) => {
                crate::info!(%node, "a node is stopping");
                self.note(node, incarnation);
                respond(inbound, &(self.is_me() || cannot_serve));
            }
            Err(error) => inbound.refuse(Refusal::new(RefusalCode::Invalid, error.to_string())),
        }
    }
}

#[cfg(test)]
mod tests {
    use clinch_membership::NodeState;

    use super::*;

    #[test]
    fn a_node_that_has_started_again_is_not_leaving_any_more() {
        let mut record = NodeRecord {
            id: NodeId(2),
            storage_id: 1,
            incarnation: Incarnation(4),
            address: "a:1".into(),
            gateway: None,
            zone: String::new(),
            region: Default::default(),
            code_version: 0,
            capacity: 1,
            state: NodeState::Up,
            actor_types: Vec::new(),
            reads: Default::default(),
        };
        let leaving = Leaving::default();
        assert!(!leaving.has(&record));
        leaving.note(NodeId(2), Incarnation(4));
        assert!(leaving.has(&record));
        record.incarnation = Incarnation(5);
        assert!(!leaving.has(&record));
        // A late announcement of an earlier start has no effect.
        leaving.note(NodeId(2), Incarnation(5));
        leaving.note(NodeId(2), Incarnation(3));
        assert!(leaving.has(&record));
    }
}
