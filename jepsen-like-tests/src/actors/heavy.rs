//! An actor that takes much memory while it is awake, and blocks its thread.

use std::time::Duration;

use clinch::prelude::*;
use serde::{Deserialize, Serialize};

/// A counter with a cache of 16 MiB.
#[derive(Default, Serialize, Deserialize)]
pub struct Heavy {
    count: u64,
    #[serde(skip)]
    cache: Vec<u8>,
}

#[clinch::actor(name = "heavy", sleep_after = "1h")]
impl Heavy {
    /// Counts, so slowly that the turn is offloaded, and awaits another actor. Returns the count, and whether the actor had to wake.
    #[action]
    async fn work(&mut self, c: &Ctx<Self>) -> Result<(u64, bool)> {
        let has_woken = std::mem::replace(&mut self.cache, vec![1; 16 << 20]).is_empty();
        std::thread::park_timeout(Duration::from_millis(15));
        self.count += c.get::<Self>(format!("beside-{}", c.id())).one().await?;
        Ok((self.count, has_woken))
    }

    #[action]
    fn one(&self) -> u64 {
        1
    }
}
