//! Guarantees that hold within one shard.

use clinch_engine_tests::prelude::*;
use clinch_engine_tests::*;
use futures_util::future::join_all;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use tokio::time::timeout;

fn registry() -> Registry {
    Registry::new().actor::<Probe>()
}

#[tokio::test(start_paused = true)]
async fn g6_g8_events_come_in_commit_order_and_only_of_turns_that_happened() {
    let engine = Engine::start(registry());
    let probe = engine.get::<Probe>("g8");
    let id = probe.resolve().await.unwrap();
    let mut events = engine.subscribe(id);
    let acknowledged = Arc::new(AtomicI64::new(0));
    let calls = (0..150).map(|n| {
        let (probe, acknowledged) = (probe.clone(), acknowledged.clone());
        async move {
            match n % 5 {
                0 => drop(probe.everything("panic".into()).await.unwrap_err()),
                _ => drop(acknowledged.fetch_max(probe.add(1).await.unwrap(), Ordering::SeqCst)),
            }
        }
    });
    join_all(calls).await;
    let mut versions = Vec::new();
    for expected in 1..=120 {
        let batch = timeout(PATIENCE, events.recv())
            .await
            .expect("an event")
            .expect("the stream");
        let (value,): (i64,) = clinch::decode("event", &batch.events[0].args).unwrap();
        assert_eq!((value, batch.events.len()), (expected, 1));
        versions.push(batch.version.0);
    }
    assert!(
        versions.windows(2).all(|w| w[0] + 1 == w[1]),
        "versions without gap: {versions:?}"
    );
    assert_eq!(acknowledged.load(Ordering::SeqCst), 120);
    assert!(events.try_recv().is_err(), "and nothing else");
}

#[tokio::test(start_paused = true)]
async fn g9_destroyed_actor_stays_gone_and_its_key_starts_anew() {
    let engine = Engine::start(registry());
    let old = {
        let handle = engine.clone();
        let probe = handle.get::<Probe>("g9");
        assert_eq!(probe.everything("ok".into()).await.unwrap(), 100);
        let old = probe.resolve().await.unwrap();
        probe.end().await.unwrap();
        let gone = handle.get_by_id::<Probe>(old).get().await.unwrap_err();
        assert!(gone.is("actor", "not_found"), "{gone}");
        let gone = probe.existing().resolve().await.unwrap_err();
        assert!(gone.is("actor", "not_found"), "{gone}");
        old
    };
    engine.restart(registry()).await;
    let handle = &engine;
    let (contents, meta) = handle.get::<Probe>("g9").contents().meta().await.unwrap();
    assert_eq!(
        contents,
        (0, vec![], vec![], 0),
        "state, KV and schedules are gone"
    );
    assert!(meta.created);
    assert_ne!(meta.actor, old);
    let gone = handle.get_by_id::<Probe>(old).get().await.unwrap_err();
    assert!(gone.is("actor", "not_found"), "{gone}");
    // Some callers destroy the actor while others call it. Each call by key reaches an actor, the old or a new one.
    let probe = handle.get::<Probe>("g9-busy");
    let calls = (0..60).map(|n| {
        let probe = probe.clone();
        async move {
            match n % 6 {
                0 => probe.destroy().await.or_else(|e| {
                    if e.is("actor", "not_found") {
                        Ok(())
                    } else {
                        Err(e)
                    }
                }),
                _ => probe.add(1).await.map(drop),
            }
        }
    });
    for (n, result) in join_all(calls).await.into_iter().enumerate() {
        assert!(result.is_ok(), "call {n}: {result:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn g4_kv_schedules_events_and_state_of_one_turn_appear_together() {
    let engine = Engine::start(registry());
    let probe = engine.get::<Probe>("g4");
    probe.seed().await.unwrap();
    // Each observer sees all of a turn's effects or none.
    let writer = {
        let probe = probe.clone();
        tokio::spawn(async move {
            for n in 1..=20 {
                let end = if n % 2 == 0 { "ok" } else { "err" };
                let result = probe.everything(end.into()).await;
                assert_eq!(result.is_ok(), end == "ok");
            }
        })
    };
    while !writer.is_finished() {
        let (count, notes, keys, schedules) = probe.contents().await.unwrap();
        assert_eq!(count, 100 * notes.len() as i64);
        assert_eq!(schedules, notes.len());
        assert_eq!(keys, [if notes.is_empty() { "old" } else { "note" }]);
    }
    writer.await.unwrap();
    let before = probe.contents().await.unwrap();
    assert_eq!((before.0, before.3), (1000, 10));
    engine.restart(registry()).await;
    assert_eq!(
        engine.get::<Probe>("g4").contents().await.unwrap(),
        before,
        "and after a restart"
    );
}
