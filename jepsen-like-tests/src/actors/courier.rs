//! A counter that is incremented by calls, sends and schedules.

use std::time::Duration;

use clinch::prelude::*;
use serde::{Deserialize, Serialize};

/// Its count.
#[derive(Default, Serialize, Deserialize)]
pub struct Courier(u64);

#[clinch::actor(name = "courier")]
impl Courier {
    /// Returns the new count.
    #[action]
    pub fn add(&mut self, by: u64) -> u64 {
        self.0 += by;
        self.0
    }

    /// Sends one increment for each key.
    #[action]
    pub fn post(&mut self, c: &Ctx<Self>, keys: Vec<String>) -> Result<()> {
        keys.into_iter()
            .try_for_each(|key| c.get::<Self>(key).add(1).send())
    }

    /// Schedules an increment.
    #[action]
    pub fn remind(&mut self, c: &Ctx<Self>) -> Result<()> {
        c.me().add(1).after(Duration::from_millis(100)).map(drop)
    }

    /// Destroys the actor, and returns its last count.
    #[action]
    pub fn finish(&mut self, c: &Ctx<Self>) -> u64 {
        c.destroy();
        self.0
    }

    /// The number of its region.
    #[action]
    pub fn home(&self, c: &Ctx<Self>) -> u16 {
        c.region().0
    }
}
