//! Counts how often each fault really happened, because a planned fault that never happens tests nothing.

use std::collections::BTreeMap;

use clinch::simulate::Simulation;
use clinch_storage::SimCounts;

use super::Fault;

/// The number of times that each fault happened, by its name.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Fired(BTreeMap<String, u64>);

impl Fired {
    /// Adds the faults that the disks and the network have counted.
    pub(super) fn with_world(mut self, sim: &mut Simulation) -> Self {
        for node in 0..sim.len() {
            let SimCounts {
                syncs_failed,
                syncs_lied,
                writes_lost,
                writes_torn,
                names_lost,
                writes_refused,
                syncs: _,
            } = sim.disk(node).counts();
            self.add("syncs-failed", syncs_failed);
            self.add(Fault::LyingSync.name(), syncs_lied);
            self.add("writes-lost", writes_lost);
            self.add("writes-torn", writes_torn);
            self.add("names-lost", names_lost);
            self.add("writes-refused", writes_refused);
        }
        let net = sim.world().net_counts();
        // These are conditions of the whole run, so they are counted for each packet.
        self.add("packets-cut", net.cut);
        self.add(Fault::Loss.name(), net.lost);
        self.add(Fault::Duplicate.name(), net.duplicated);
        self.add(Fault::Reorder.name(), net.straggled);
        self.add(Fault::Corrupt.name(), net.corrupted);
        self
    }

    /// Counts a fault.
    pub(super) fn count(&mut self, fault: Fault) {
        self.add(fault.name(), 1);
    }

    /// Adds to the count of a fault.
    pub(super) fn add(&mut self, what: &str, times: u64) {
        if times > 0 {
            *self.0.entry(what.to_owned()).or_default() += times;
        }
    }

    pub(super) fn into_map(self) -> BTreeMap<String, u64> {
        self.0
    }
}
