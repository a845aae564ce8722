//! Slots that have left a shard in a split: its next owner sees nothing of their actors, and deletes what is left of them.

use std::time::Duration;

use clinch_engine_tests::actors::alarm::*;
use clinch_engine_tests::prelude::*;
use clinch_engine_tests::{Engine, eventually};

fn registry() -> Registry {
    Registry::new().actor::<Alarm>()
}

#[tokio::test(start_paused = true)]
async fn g7_schedules_do_not_fire_in_the_old_shard_after_a_split() {
    let engine = Engine::start(registry());
    for name in ["split-stays", "split-leaves"] {
        engine.get::<Alarm>(name).set(name.into(), 1000).await.unwrap();
    }
    let id_of = async |name: &str| engine.get::<Alarm>(name).resolve().await.unwrap();
    let (stays, leaves) = (id_of("split-stays").await, id_of("split-leaves").await);
    engine.give_away(leaves.slot()).await;
    // Both schedules are due when the next ownership begins.
    tokio::time::sleep(Duration::from_secs(2)).await;
    engine.begin(registry());
    eventually("the alarm that stays has rung", || async {
        !engine
            .get::<Alarm>("split-stays")
            .rung()
            .await
            .unwrap()
            .is_empty()
    })
    .await;
    tokio::time::sleep(Duration::from_secs(10)).await;
    assert_eq!(fired("split-leaves"), []);
    assert!(engine.records_of(stays) > 0);
    assert_eq!(engine.records_of(leaves), 0, "they are deleted");
}
