//! Replicas that lack entries which the leader purges from its log.
//!
//! openraft checks whether a replica needs a snapshot only after an append to it has failed. So the next append to such
//! a replica fails here, and openraft sends a snapshot.
//! Not here: the decision to purge (`node/server/src/replicas/purge.rs`).

use std::collections::BTreeMap;
use std::sync::Arc;

use clinch_storage::GroupId;
use clinch_types::NodeId;
use parking_lot::Mutex;

/// The replicas that this node, as their leader, gives a snapshot instead of the log. Cheap to clone.
#[derive(Debug, Clone, Default)]
pub struct GivenUp(Arc<Mutex<BTreeMap<(GroupId, NodeId), u64>>>);

impl GivenUp {
    /// Notes that the log is purged up to this index, and that the replica on `node` lacks entries below it. Returns
    /// whether the replica was not noted yet.
    pub fn add(&self, group: GroupId, node: NodeId, upto: u64) -> bool {
        self.0.lock().insert((group, node), upto).is_none()
    }

    /// Whether the next append must fail. It sends the entries after `previous`. Each call removes the note, so only
    /// one append fails.
    pub(super) fn refuses(&self, group: GroupId, node: NodeId, previous: Option<u64>) -> bool {
        let upto = self.0.lock().remove(&(group, node));
        upto.is_some_and(|upto| previous < Some(upto))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn append_fails_once_if_the_replica_still_needs_purged_entries() {
        let (given_up, group, node) = (GivenUp::default(), GroupId(1), NodeId(2));
        assert!(!given_up.refuses(group, node, None));
        assert!(given_up.add(group, node, 10));
        assert!(!given_up.add(group, node, 12));
        assert!(!given_up.refuses(group, NodeId(3), Some(5)));
        assert!(given_up.refuses(group, node, Some(5)));
        assert!(!given_up.refuses(group, node, Some(5)), "only one append fails");
        given_up.add(group, node, 10);
        assert!(
            !given_up.refuses(group, node, Some(10)),
            "the replica has caught up meanwhile"
        );
    }
}
