//! Faults of the links between two regions: cuts in both directions or in one, and long and lossy links.
//!
//! Clients outside of the cluster are in the first region.

use clinch::simulate::{LinkRule, Machine, Simulation};
use rand::RngExt as _;

use super::{Nemesis, Undo};
use crate::sim::Fault;

impl Nemesis {
    /// Number of nodes in the first region, which hold the shards.
    pub(super) fn count_near(sim: &Simulation) -> usize {
        (0..sim.len()).filter(|node| !sim.is_far(*node)).count()
    }

    /// Begins a fault of all links between the regions.
    pub(super) fn part_regions(&mut self, sim: &mut Simulation, fault: Fault) -> Option<String> {
        let (far, near): (Vec<usize>, Vec<usize>) = (0..sim.len()).partition(|node| sim.is_far(*node));
        let near: Vec<Machine> = near
            .into_iter()
            .map(|node| sim.machine(node))
            .chain(self.clients.iter().copied())
            .collect();
        let out: Vec<(Machine, Machine)> = far
            .into_iter()
            .flat_map(|node| near.iter().map(move |near| (node, *near)))
            .map(|(node, near)| (sim.machine(node), near))
            .collect();
        if out.is_empty() {
            return None;
        }
        let back = out.iter().map(|(from, to)| (*to, *from));
        let (links, what) = match fault {
            Fault::RegionOneWay if self.rng.random_bool(0.5) => (out, "from the second region only"),
            Fault::RegionOneWay => (back.collect(), "to the second region only"),
            _ => (
                back.chain(out.iter().copied()).collect::<Vec<_>>(),
                "in both directions",
            ),
        };
        if fault == Fault::RegionSlow {
            let rule = LinkRule {
                delay_us: (0, self.rng.random_range(1_000..200_000)),
                loss: self.rng.random_range(0.01..0.1),
                ..self.plan.links
            };
            for (from, to) in &links {
                sim.world().set_link(*from, *to, Some(rule));
            }
            self.later(sim, 500..15_000, Undo::Calm(links));
        } else {
            for (from, to) in &links {
                sim.world().cut(*from, *to);
            }
            self.later(sim, 500..15_000, Undo::Join(links));
        }
        Some(what.to_owned())
    }
}
