//! Where the logs of the other replicas end, as their votes report it.
//!
//! When a follower lacks the last entry of a new leader, openraft needs a hint, or it searches the whole log with a round trip for each
//! step. The answer to an append has no room for a hint, but the answer to a vote has the same information.
//! Invariant: a hint only chooses the next append. It acknowledges nothing, so a wrong one costs only time.

use std::collections::BTreeMap;
use std::sync::Arc;

use clinch_storage::TypeConfig;
use clinch_storage::raft::LogId;
use clinch_types::NodeId;
use openraft::raft::ConflictHint;
use parking_lot::Mutex;

/// For each replica of one group, the term of its last answer to a vote request, and the end of its log. Cheap to clone.
#[derive(Clone, Default)]
pub(crate) struct LogEnds(Arc<Mutex<BTreeMap<NodeId, (u64, LogId)>>>);

impl LogEnds {
    /// A replica has answered a vote request of this term.
    pub(crate) fn learn(&self, term: u64, from: NodeId, end: Option<LogId>) {
        self.0.lock().extend(end.map(|end| (from, (term, end))));
    }

    /// The hint for the first answer to an append after the vote. Later on, the log has grown.
    pub(crate) fn take(&self, term: u64, follower: NodeId) -> Option<ConflictHint<TypeConfig>> {
        let (voted, end) = self.0.lock().remove(&follower)?;
        (voted == term).then(|| ConflictHint::new(vec![end]))
    }
}

#[cfg(test)]
mod tests {
    use clinch_storage::raft::log_id;

    use super::*;

    #[test]
    fn hint_is_given_once_and_only_in_the_term_of_the_vote() {
        let (ends, end) = (LogEnds::default(), log_id(6, 880));
        ends.learn(7, NodeId(2), Some(end));
        ends.learn(7, NodeId(3), Some(end));
        assert_eq!(ends.take(7, NodeId(2)).unwrap().log_ids, [end]);
        assert_eq!(ends.take(7, NodeId(2)), None);
        assert_eq!(ends.take(8, NodeId(3)), None);
    }
}
