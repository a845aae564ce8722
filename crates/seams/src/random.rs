//! The random numbers of a node.

use parking_lot::Mutex;
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng};

/// The node's random number generator, seeded once.
#[derive(Debug)]
pub struct NodeRng(Mutex<StdRng>);

impl NodeRng {
    /// A generator seeded by the operating system, or with the given seed.
    pub fn new(seed: Option<u64>) -> Self {
        Self(Mutex::new(match seed {
            Some(seed) => StdRng::seed_from_u64(seed),
            None => rand::make_rng(),
        }))
    }

    /// A seed for a part of the node with its own generator.
    pub fn seed(&self) -> [u8; 32] {
        self.0.lock().random()
    }

    /// 128 random bits.
    pub fn u128(&self) -> u128 {
        self.0.lock().random()
    }
}
