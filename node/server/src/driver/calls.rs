//! The calls that a node has counted since its start, for the overview and the metrics.
//!
//! Invariant: the counts never shrink. A shard hands its counts over at each tick, for a report, and when its ownership ends. So
//! a change of owner loses no call, and counts none twice.
//! Not here: the counters themselves (`clinch_shard::overview`).

use std::collections::BTreeMap;
use std::sync::Arc;

use clinch_actor::trouble::Troubles;
use clinch_shard::Shard;
use clinch_shard::overview::{CallCounts, CallsReport, EndedCall, TypeTotals};
use clinch_types::{ActorId, CallError};
use parking_lot::Mutex;
use tokio::time::Instant;

/// See the module. Cheap to clone.
#[derive(Clone)]
pub(crate) struct NodeCalls {
    counts: Arc<Mutex<CallCounts>>,
    pub(crate) began: Instant,
    pub(crate) troubles: Troubles,
}

impl NodeCalls {
    pub(crate) fn begin() -> Self {
        let began = Instant::now();
        let counts = Arc::new(Mutex::new(CallCounts::new(began)));
        Self {
            counts,
            began,
            troubles: Troubles::default(),
        }
    }

    pub(crate) fn take_from(&self, shard: &mut Shard) {
        self.counts.lock().take_from(shard.call_counts());
    }

    /// Counts a call that no shard has seen. `name` is the stored name of its type.
    pub(crate) fn record(&self, name: &str, call: EndedCall<'_>) {
        let mut counts = self.counts.lock();
        let place = counts.place_of(name);
        counts.record(place, call, Instant::now());
    }

    /// Counts a call of this node's gateway, if it has failed without an answer of its actor.
    pub(crate) fn record_unserved(&self, error: &CallError) {
        if matches!(error, CallError::Failed(_) | CallError::Deadlock { .. }) {
            return;
        }
        let error = error.clone().into_actor_error();
        let mut counts = self.counts.lock();
        let place = counts.place_of("");
        counts.record_failed(place, (ActorId::default(), ""), &error, Instant::now());
    }

    pub(crate) fn totals(&self) -> BTreeMap<String, TypeTotals> {
        self.counts.lock().totals()
    }

    pub(crate) fn report(&self) -> CallsReport {
        self.counts.lock().report(Instant::now())
    }
}
