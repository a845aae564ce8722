//! Actors with relaxed durability: a crash loses no more than they allow.

use clinch_engine_tests::prelude::*;
use clinch_engine_tests::{Engine, eventually};
use serde::{Deserialize, Serialize};

macro_rules! tally {
    ($name:ident, $text:literal, $durability:literal) => {
        #[derive(Default, Serialize, Deserialize)]
        struct $name {
            count: u64,
        }

        #[clinch::actor(name = $text, durability = $durability)]
        impl $name {
            #[action]
            fn add(&mut self) -> u64 {
                self.count += 1;
                self.count
            }

            #[action]
            fn add_and_fail(&mut self) -> Result<()> {
                self.count += 100;
                Err(Error::user("no", "changed my mind"))
            }

            #[action]
            fn add_saved(&mut self, c: &Ctx<Self>) -> u64 {
                self.count += 1;
                c.save();
                self.count
            }

            #[action]
            fn add_noted(&mut self, c: &Ctx<Self>) -> Result<u64> {
                self.count += 1;
                c.kv().put("note", &self.count)?;
                Ok(self.count)
            }

            #[action]
            fn get(&self, c: &Ctx<Self>) -> Result<(u64, Option<u64>)> {
                Ok((self.count, c.kv().get("note")?))
            }

            #[action]
            fn doze(&mut self, c: &Ctx<Self>) {
                c.sleep();
            }
        }
    };
}

tally!(Sometimes, "sometimes", "may lose 1h");

tally!(Soon, "soon", "may lose 300ms");

tally!(Cache, "cache", "may lose everything");

fn registry() -> Registry {
    Registry::new()
        .actor::<Sometimes>()
        .actor::<Soon>()
        .actor::<Cache>()
}

#[tokio::test(start_paused = true)]
async fn may_lose_state_is_answered_at_once_rolled_back_and_never_goes_backwards() {
    let engine = Engine::start(registry());
    let tally = engine.get::<Sometimes>("a");
    for n in 1..=20 {
        let (count, meta) = tally.add().meta().await.unwrap();
        assert_eq!(count, n);
        assert!(meta.version.0 >= n);
    }
    tally.add_and_fail().await.unwrap_err();
    assert_eq!(
        tally.get().await.unwrap(),
        (20, None),
        "rolled back to the last successful turn, not to the stored state"
    );
    // The state in memory is written before the actor falls asleep.
    let id = tally.resolve().await.unwrap();
    tally.doze().await.unwrap();
    eventually("it sleeps", || async { !engine.awake(id).await }).await;
    assert_eq!(tally.get().await.unwrap(), (20, None));
}

#[tokio::test(start_paused = true)]
async fn graceful_stop_saves_may_lose_state() {
    let engine = Engine::start(registry());
    {
        let handle = engine.clone();
        // Wait for the creation of the cache: a turn that runs before the creation is committed would be stored, too.
        handle.get::<Cache>("stop").resolve().await.unwrap();
        for _ in 0..5 {
            handle.get::<Sometimes>("stop").add().await.unwrap();
            handle.get::<Cache>("stop").add().await.unwrap();
        }
    }
    engine.restart(registry()).await;
    let handle = &engine;
    assert_eq!(handle.get::<Sometimes>("stop").get().await.unwrap(), (5, None));
    assert_eq!(
        handle.get::<Cache>("stop").get().await.unwrap(),
        (0, None),
        "a cache begins with a new state"
    );
}

#[tokio::test(start_paused = true)]
async fn may_lose_everything_state_is_lost_by_sleep_unless_saved_or_committed() {
    let engine = Engine::start(registry());
    let cache = engine.get::<Cache>("forget");
    let id = cache.resolve().await.unwrap();
    let sleep = || async {
        cache.doze().await.unwrap();
        eventually("it sleeps", || async { !engine.awake(id).await }).await;
    };
    cache.add().await.unwrap();
    assert_eq!(cache.get().await.unwrap().0, 1);
    sleep().await;
    assert_eq!(cache.get().await.unwrap().0, 0);
    cache.add().await.unwrap();
    cache.add_saved().await.unwrap();
    sleep().await;
    assert_eq!(cache.get().await.unwrap().0, 2, "saved");
    cache.add_noted().await.unwrap();
    cache.add().await.unwrap();
    sleep().await;
    assert_eq!(
        cache.get().await.unwrap(),
        (3, Some(3)),
        "a turn with other effects commits as a whole"
    );
}

#[tokio::test(start_paused = true)]
async fn may_lose_state_costs_no_log_entry_within_its_interval() {
    let engine = Engine::start(registry());
    let handle = &engine;
    let (sometimes, soon, cache) = (
        handle.get::<Sometimes>("m"),
        handle.get::<Soon>("m"),
        handle.get::<Cache>("m"),
    );
    sometimes.resolve().await.unwrap();
    soon.resolve().await.unwrap();
    cache.resolve().await.unwrap();
    let before = engine.committed();
    for _ in 0..20 {
        sometimes.add().await.unwrap();
        cache.add().await.unwrap();
    }
    assert_eq!(engine.committed(), before);
    for _ in 0..5 {
        soon.add().await.unwrap();
    }
    eventually("it is written", || async { engine.committed().0 > before.0 }).await;
    assert_eq!(
        engine.committed(),
        (before.0 + 1, before.1 + 1),
        "once, for all turns"
    );
    sometimes.add_saved().await.unwrap();
    assert!(engine.committed().0 > before.0 + 1, "saved before its answer");
}
