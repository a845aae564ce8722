//! Whether a node that ends may be started again. That decides its exit status, and so whether a supervisor restarts it.
//!
//! Invariant: a rejection travels between releases as text only. It is classified once, on receipt, and a test fixes those sentences.

use clinch_membership::{NodeState, Rejected};
use clinch_types::{Incarnation, NodeId};

/// Whether the cluster bars a node. Among the answers of several nodes, the greatest counts.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Barred {
    /// The cluster refuses the node or its data directory, also after a restart.
    Refused,
    /// A restart may help.
    No,
    /// The node was removed from the cluster.
    Removed,
}

#[derive(Debug, thiserror::Error)]
#[error("{1}")]
struct BarredError(Barred, String);

impl Barred {
    /// An error that carries this value.
    pub(crate) fn because(self, text: String) -> anyhow::Error {
        BarredError(self, text).into()
    }

    /// The value that an error or one of its causes carries.
    pub fn of(error: &anyhow::Error) -> Self {
        error
            .downcast_ref::<BarredError>()
            .map_or(Self::No, |error| error.0)
    }

    /// Classifies the answer to the request of a node to join.
    pub(super) fn by_rejection(node: NodeId, text: &str) -> Self {
        let removals =
            [NodeState::Left, NodeState::Replaced].map(|state| Rejected::Gone { node, state }.to_string());
        if removals.iter().any(|removal| text.contains(removal)) {
            Self::Removed
        } else if text.contains(&format!("node {node} is at incarnation ")) {
            // Each start raises the incarnation.
            Self::No
        } else {
            Self::Refused
        }
    }
}

/// The incarnation that the cluster knows, if it has rejected a node for an earlier one.
pub(crate) fn later_incarnation(text: &str) -> Option<Incarnation> {
    let (number, _) = text.split_once(" is at incarnation ")?.1.split_once(',')?;
    number.parse().ok().map(Incarnation)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rejections_keep_the_sentences_of_all_releases() {
        let (node, current, given) = (NodeId(3), Incarnation(9), Incarnation(2));
        let old = "node 3 is at incarnation 9, got 2";
        assert_eq!(Rejected::OldIncarnation { node, current, given }.to_string(), old);
        assert_eq!(Barred::by_rejection(node, old), Barred::No);
        assert_eq!(later_incarnation(old), Some(current));
        for state in ["left", "replaced"] {
            let text = format!("node 3 is {state}: its id is never used again, join under a new one");
            assert_eq!(Barred::by_rejection(node, &text), Barred::Removed);
            assert_eq!(Barred::by_rejection(NodeId(4), &text), Barred::Refused);
        }
    }

    #[test]
    fn an_error_is_judged_by_its_value_and_not_by_its_words() {
        assert_eq!(
            Barred::of(&anyhow::anyhow!("/data/belongs to node 3: no space left")),
            Barred::No
        );
        assert_eq!(
            Barred::of(&Barred::Refused.because("no".into()).context("starting")),
            Barred::Refused
        );
    }
}
