//! The records of destroyed actors are deleted as fast as they were written. Time is paused, so no tick helps.

use clinch_engine_tests::Engine;
use clinch_engine_tests::prelude::*;
use clinch_types::ActorId;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

#[derive(Default, Serialize, Deserialize)]
struct Hoard;

#[clinch::actor(name = "hoard")]
impl Hoard {
    #[action]
    fn fill(&mut self, c: &Ctx<Self>, part: u32, entries: u32) -> Result<()> {
        (0..entries).try_for_each(|entry| c.kv().put(format!("{part}-{entry}"), &entry))
    }
}

fn registry() -> Registry {
    Registry::new().actor::<Hoard>()
}

async fn hoard(engine: &Engine, key: &str, parts: u32, entries: u32) -> ActorId {
    let hoard = engine.get::<Hoard>(key);
    for part in 0..parts {
        hoard.fill(part, entries).await.unwrap();
    }
    hoard.resolve().await.unwrap()
}

#[tokio::test(start_paused = true)]
async fn purge_keeps_up_with_any_rate_of_destruction() {
    let engine = Engine::start(registry());
    let (kept, begun) = (hoard(&engine, "kept", 1, 50).await, Instant::now());
    let (before, mut ids) = (engine.records_of(kept), Vec::new());
    for (number, (parts, entries)) in [(1, 0), (1, 3), (1, 40), (30, 100)]
        .repeat(5)
        .into_iter()
        .enumerate()
    {
        let id = hoard(&engine, &number.to_string(), parts, entries).await;
        engine.get_by_id::<Hoard>(id).destroy().await.unwrap();
        ids.push(id);
    }
    hoard(&engine, "last", 1, 1).await;
    let left: usize = ids.iter().map(|id| engine.records_of(*id)).sum();
    assert_eq!((left, engine.records_of(kept)), (0, before));
    assert!(begun.elapsed().is_zero(), "ticks have passed");
}
