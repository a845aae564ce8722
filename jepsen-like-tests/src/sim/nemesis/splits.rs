//! Shards that are split while calls and faults go on.

use std::time::Duration;

use clinch::simulate::Simulation;
use rand::seq::IndexedRandom as _;

use super::Nemesis;
use super::operator::ids_of;
use crate::sim::Broken;
use crate::sim::laws::groups::newest_view;

/// Timeout for a split after the end of all faults, in simulated time.
const SPLIT_MAX: Duration = Duration::from_secs(60);
/// Number of shards from which none is split in a run with regions. Each pair of shards may have a copy, which makes a run slow.
const SHARDS_OF_REGIONS: usize = 10;

impl Nemesis {
    /// Requests to split a shard, through a gateway as `clinch shards split`.
    pub(super) fn split(&mut self, sim: &mut Simulation, through: usize) -> Option<String> {
        let view = newest_view(sim);
        let shards = ids_of(&view["shards"], |_| true);
        if !view["split"].is_null() || self.plan.has_regions() && shards.len() >= SHARDS_OF_REGIONS {
            return None;
        }
        let shard = *shards.choose(&mut self.rng)?;
        self.ask(sim, through, format!("/cluster/shards/{shard}/split"));
        Some(format!("shard {shard}"))
    }
}

/// A21: after the end of all faults, a split ends.
pub(in crate::sim) fn splits_end(sim: &mut Simulation, broken: &mut Vec<Broken>) {
    let until = sim.now() + SPLIT_MAX;
    loop {
        let view = newest_view(sim);
        if view["split"].is_null() {
            return;
        }
        if sim.now() > until {
            broken.push(Broken {
                law: "A21 a split ends".into(),
                text: format!(
                    "{SPLIT_MAX:?} after the end of all faults: {} {}",
                    view["split"], view["shards"]
                ),
            });
            return;
        }
        sim.step();
    }
}
