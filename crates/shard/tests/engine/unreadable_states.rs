//! States that can be written but not read back: only the actor itself fails, not its shard.

use clinch_engine_tests::Engine;
use clinch_engine_tests::prelude::*;
use serde::{Deserialize, Deserializer, Serialize};

/// A number that can always be serialised, but only deserialised when it is even, like a type with a bug in its serde
/// code.
#[derive(Default, Serialize, Deserialize)]
struct Riddle {
    #[serde(deserialize_with = "even")]
    count: u64,
    /// A debug build reads every small state back.
    padding: String,
}

fn even<'de, D: Deserializer<'de>>(deserializer: D) -> Result<u64, D::Error> {
    match u64::deserialize(deserializer)? {
        odd if odd % 2 == 1 => Err(serde::de::Error::custom("odd")),
        even => Ok(even),
    }
}

#[clinch::actor(name = "riddle")]
impl Riddle {
    #[action]
    fn add(&mut self, by: u64) -> u64 {
        self.count += by;
        self.padding = "x".repeat(100_000);
        self.count
    }

    #[action]
    fn shrink(&mut self) {
        (self.count, self.padding) = (1, String::new());
    }

    #[action]
    fn refuse(&mut self) -> Result<()> {
        self.count += 1;
        Err(Error::user("no_deal", "changed my mind"))
    }
}

/// A state whose depth the caller chooses.
#[derive(Default, Serialize, Deserialize)]
struct Tree {
    branches: Vec<Tree>,
}

#[clinch::actor(name = "tree")]
impl Tree {
    #[action]
    fn grow(&mut self, by: u32) {
        for _ in 0..by {
            let branches = vec![std::mem::take(self)];
            *self = Self { branches };
        }
    }

    #[action]
    fn height(&self) -> u32 {
        self.branches.first().map_or(0, |branch| 1 + branch.height())
    }
}

#[tokio::test(start_paused = true)]
async fn unreadable_state_fails_its_actor_and_not_the_shard() {
    let engine = Engine::start(Registry::new().actor::<Riddle>());
    let before = engine.epoch();
    for key in ["a", "b", "c", "d"] {
        let riddle = engine.get::<Riddle>(key);
        assert_eq!(riddle.add(2).await.unwrap(), 2);
        let error = riddle.refuse().await.unwrap_err();
        assert!(error.is("user", "no_deal"), "{error}");
        assert_eq!(riddle.add(1).await.unwrap(), 3, "the state was rolled back");
        // The turn fails, and the previous state cannot be read. This caller receives the error of the turn, the next
        // one that of the state.
        let error = riddle.refuse().await.unwrap_err();
        assert!(error.is("user", "no_deal"), "{error}");
        for _ in 0..2 {
            let error = riddle.add(1).await.unwrap_err();
            assert!(error.is("rivetkit", "internal_error"), "{error}");
        }
    }
    assert_eq!(engine.epoch(), before, "the shard has kept its owner");
}

#[tokio::test(start_paused = true)]
#[cfg(debug_assertions)]
async fn small_state_that_cannot_be_read_is_refused_in_a_debug_build() {
    let engine = Engine::start(Registry::new().actor::<Riddle>());
    let riddle = engine.get::<Riddle>("a");
    riddle.add(2).await.unwrap();
    riddle.shrink().await.unwrap_err();
    assert_eq!(riddle.add(0).await.unwrap(), 2);
}

#[tokio::test(start_paused = true)]
async fn state_too_deep_to_be_read_is_refused_when_it_is_written() {
    let engine = Engine::start(Registry::new().actor::<Tree>());
    let tree = engine.get::<Tree>("oak");
    // Each step adds two levels: an object with a list.
    tree.grow(60).await.unwrap();
    let error = tree.grow(10).await.unwrap_err();
    assert!(error.is("actor", "invalid_request"), "{error}");
    assert!(error.message().contains("more than 128"), "{error}");
    assert_eq!(tree.height().await.unwrap(), 60);
    engine.restart(Registry::new().actor::<Tree>()).await;
    let tree = engine.get::<Tree>("oak");
    assert_eq!(tree.height().await.unwrap(), 60);
}
