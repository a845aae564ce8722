//! The latest failures of one actor type with their causes, for operators.
//!
//! Invariant: a cause is in no report. It leaves only for a question about its actor.

use bincode::{Decode, Encode};
use clinch_types::{ActorId, NodeId};
use serde::Serialize;
use tokio::time::Instant;

use super::{CAUSE_MAX, Failing, Failure, KEPT, Who, cut};

/// Failures that are kept. Reports name fewer, and leave out steps and actors that cannot wake.
const CAUSES_MAX: usize = 24;

/// The recent failures of one action of an actor. Nodes exchange it, so its fields never change.
#[derive(Debug, Clone, Encode, Decode, Serialize)]
pub struct Explained {
    /// What has failed.
    #[serde(flatten)]
    pub failing: Failing,
    /// The chain of causes of the last one.
    pub cause: String,
}

/// See the module. The latest is last.
#[derive(Debug, Default)]
pub(super) struct Causes(Vec<(Instant, Explained)>);

impl Causes {
    pub(super) fn add(&mut self, who: &Who, failure: &Failure<'_>) {
        let (now, mut failing) = (Instant::now(), Failing::first(who, failure));
        self.0.retain(|(last, _)| now - *last < KEPT);
        match self
            .0
            .iter()
            .position(|(_, known)| known.failing.is_like(&failing))
        {
            Some(at) => failing.count += self.0.remove(at).1.failing.count,
            None if self.0.len() == CAUSES_MAX => drop(self.0.remove(0)),
            None => {}
        }
        let cause = cut(failure.cause, CAUSE_MAX).to_owned();
        self.0.push((now, Explained { failing, cause }));
    }

    /// Those of one actor. `node` is this node.
    pub(super) fn of(&self, id: ActorId, node: NodeId) -> Vec<Explained> {
        let all = self.0.iter();
        let own = all.filter(|(last, known)| known.failing.actor.id == id && last.elapsed() < KEPT);
        own.map(|(last, known)| {
            let mut shown = known.clone();
            (shown.failing.node, shown.failing.age_ms) = (node, last.elapsed().as_millis() as u64);
            shown
        })
        .collect()
    }
}
