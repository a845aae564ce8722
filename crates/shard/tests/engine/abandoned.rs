//! Calls whose callers leave while they wait for their actor.

use clinch_engine_tests::Engine;
use clinch_engine_tests::prelude::*;
use serde::{Deserialize, Serialize};
use std::time::Duration;

#[derive(Default, Serialize, Deserialize)]
struct Sluggish {
    turns: u32,
}

#[clinch::actor(name = "sluggish")]
impl Sluggish {
    #[action]
    async fn toil(&mut self, ms: u64) {
        tokio::time::sleep(Duration::from_millis(ms)).await;
        self.turns += 1;
    }

    #[action]
    fn toiled(&self) -> u32 {
        self.turns
    }
}

#[tokio::test(start_paused = true)]
async fn call_whose_caller_has_gone_starts_only_after_a_short_wait() {
    let engine = Engine::start(Registry::new().actor::<Sluggish>());
    for (key, first_ms, turns) in [("long", 5000, 1), ("short", 900, 3)] {
        let actor = engine.get::<Sluggish>(key);
        assert_eq!(actor.toiled().await.unwrap(), 0);
        for ms in [first_ms, 0, 0] {
            actor
                .toil(ms)
                .timeout(Duration::from_millis(100))
                .await
                .unwrap_err();
        }
        assert_eq!(actor.toiled().await.unwrap(), turns, "{key}");
    }
}
