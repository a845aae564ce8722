//! Creations and wakes that together write more than a batch can take. The engine panics at a batch that is too long.

use clinch_engine_tests::Engine;
use clinch_engine_tests::prelude::*;
use futures_util::future::try_join_all;
use serde::{Deserialize, Serialize};

const ACTORS: usize = 9;
/// A creation or a wake writes 2 MiB.
const ENTRIES: u8 = 16;

#[derive(Default, Serialize, Deserialize)]
struct Atlas {
    wakes: u8,
}

#[clinch::actor(name = "atlas")]
impl Atlas {
    #[hook]
    fn on_wake(&mut self, c: &Ctx<Self>) -> Result<()> {
        self.wakes += 1;
        let page = vec![self.wakes; 128 << 10];
        (0..ENTRIES).try_for_each(|entry| c.kv().put_bytes([entry], page.clone()))
    }

    #[action]
    fn wakes(&self) -> u8 {
        self.wakes
    }
}

fn registry() -> Registry {
    Registry::new().actor::<Atlas>()
}

#[tokio::test(start_paused = true)]
async fn starts_that_arrive_together_take_several_batches() {
    let engine = Engine::start(registry());
    for wakes in [1, 2] {
        let start = |key: usize| {
            let atlas = engine.get::<Atlas>(key.to_string());
            async move { atlas.wakes().await }
        };
        let all = try_join_all((0..ACTORS).map(start)).await;
        assert_eq!(all.unwrap(), [wakes; ACTORS]);
        engine.restart(registry()).await;
    }
}
