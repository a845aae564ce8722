//! The work that has found no runner on this node, for the status and the alert `ClinchRunnersMissing`.
//!
//! Invariant: a pool without work is never listed, and neither is one that has a runner for that work. Memory is limited.
//! Not here: waiting for a runner (`callers`), the text of the metric (the node).

use std::collections::BTreeMap;
use std::time::Duration;

use bincode::{Decode, Encode};
use clinch_types::RegionId;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use crate::callers::HostedActor;
use crate::directory::RunnerInfo;

/// How long a failed call counts. Work that goes on waiting is noted again every few seconds.
const KEPT: Duration = Duration::from_secs(5 * 60);
/// Most entries. Each is a series of the metric.
const ENTRIES_MAX: usize = 100;

/// The actors of one type in one pool. Nodes exchange it, so its fields never change.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Encode, Decode, Serialize, Deserialize)]
pub struct PoolWork {
    /// Their namespace.
    pub namespace: String,
    /// Their pool.
    pub pool: String,
    /// Their type.
    pub name: String,
}

/// When such work has last found no runner, and the only region in which one would do.
#[derive(Default)]
pub(crate) struct Unserved(Mutex<BTreeMap<PoolWork, (Instant, Option<RegionId>)>>);

impl Unserved {
    /// Work of this actor has found no runner.
    pub(crate) fn note(&self, actor: &HostedActor, pool: &str, region: Option<RegionId>, now: Instant) {
        let work = PoolWork {
            namespace: actor.namespace().to_owned(),
            pool: pool.to_owned(),
            name: actor.name().to_owned(),
        };
        let mut all = self.0.lock();
        all.retain(|_, (noted, _)| now - *noted < KEPT);
        if all.len() < ENTRIES_MAX || all.contains_key(&work) {
            all.insert(work, (now, region));
        }
    }

    /// The recent work that none of these runners would take. It forgets the rest.
    pub(crate) fn list(&self, runners: &[RunnerInfo], now: Instant) -> Vec<PoolWork> {
        let mut all = self.0.lock();
        all.retain(|work, (noted, region)| {
            let takes = |runner: &RunnerInfo| {
                runner.takes(&work.namespace, &work.pool, &work.name) && runner.is_in(*region)
            };
            now - *noted < KEPT && !runners.iter().any(takes)
        });
        all.keys().cloned().collect()
    }
}

#[cfg(test)]
mod tests {
    use clinch_types::ActorId;

    use super::*;

    #[tokio::test]
    async fn unserved_work_is_limited_and_ends_unless_it_is_noted_again() {
        let (unserved, began) = (Unserved::default(), Instant::now());
        let actor = HostedActor::by_id(ActorId::default(), "shop", "cart");
        for pool in 0..2 * ENTRIES_MAX {
            unserved.note(&actor, &pool.to_string(), None, began);
        }
        assert_eq!(unserved.list(&[], began).len(), ENTRIES_MAX);
        unserved.note(&actor, "7", None, began + KEPT / 2);
        let left = unserved.list(&[], began + KEPT);
        assert!(left.len() == 1 && left[0].pool == "7", "{left:?}");
        assert!(unserved.list(&[], began + KEPT * 2).is_empty());
    }
}
