//! Faults of real processes that need no root, and their order.

pub mod disk;
mod relay;

use std::collections::BTreeSet;

use clinch_types::NodeId;
use rand::SeedableRng as _;
use rand::rngs::StdRng;
use rand::seq::SliceRandom as _;

pub use self::relay::Relay;

/// Which packets between nodes are dropped.
#[derive(Debug, Clone, Default)]
pub struct Drops {
    /// All from the first node to the second.
    pub cut: BTreeSet<(NodeId, NodeId)>,
    /// This share of all others, in percent.
    pub loss: u32,
}

/// Draws faults in a random order. Each comes once before any comes again.
pub struct Deck<Fault> {
    all: Vec<Fault>,
    left: Vec<Fault>,
    drawn: usize,
    rng: StdRng,
}

impl<Fault: Clone> Deck<Fault> {
    /// A deck of at least one fault.
    pub fn new(all: Vec<Fault>, seed: u64) -> Self {
        let (left, rng) = (Vec::new(), StdRng::seed_from_u64(seed));
        Self {
            all,
            left,
            drawn: 0,
            rng,
        }
    }

    /// The next fault, and how often it has come before.
    pub fn draw(&mut self) -> (Fault, usize) {
        let before = self.drawn / self.all.len();
        self.drawn += 1;
        if self.left.is_empty() {
            self.left.clone_from(&self.all);
            self.left.shuffle(&mut self.rng);
        }
        (self.left.pop().expect("a run has faults"), before)
    }
}
