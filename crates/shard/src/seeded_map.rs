//! A fast hash map for keys that callers can influence. Each map has a secret seed, so callers cannot choose keys that collide.

use std::collections::HashMap;
use std::hash::{BuildHasher, RandomState};

use foldhash::fast::FixedState;

pub(crate) type SeededMap<K, V> = HashMap<K, V, Seeded>;

/// The hasher of a [`SeededMap`].
pub(crate) struct Seeded(FixedState);

impl Default for Seeded {
    fn default() -> Self {
        // foldhash draws its own seeds from addresses, which a simulation cannot repeat.
        Self(FixedState::with_seed(RandomState::new().hash_one(())))
    }
}

impl BuildHasher for Seeded {
    type Hasher = <FixedState as BuildHasher>::Hasher;

    fn build_hasher(&self) -> Self::Hasher {
        self.0.build_hasher()
    }
}
