//! Schedules (G7): each fires once and never early, even if its actor sleeps or its nodes restart before.

use clinch_engine_tests::actors::alarm::*;
use clinch_engine_tests::prelude::*;
use clinch_engine_tests::{Engine, PATIENCE, eventually, gate};
use clinch_types::WallMs;
use std::collections::BTreeMap;
use std::time::Duration;

fn registry() -> Registry {
    Registry::new().actor::<Alarm>()
}

#[tokio::test(start_paused = true)]
async fn g7_schedule_fires_once_and_never_early() {
    let engine = Engine::start(registry());
    let alarm = engine.get::<Alarm>("on-time");
    let mut due = BTreeMap::new();
    for (n, ms) in [400, 0, 250, 120, 120].into_iter().enumerate() {
        let name = format!("on-time-{n}");
        due.insert(name.clone(), alarm.set(name, ms).await.unwrap().0);
    }
    let past = WallMs(engine.now().0 - 1000);
    alarm.set_at("on-time-past".into(), past).await.unwrap();
    due.insert("on-time-past".into(), past);
    eventually("all have fired", || async {
        alarm.rung().await.unwrap().len() >= 6
    })
    .await;
    assert_eq!(
        alarm.waiting().await.unwrap(),
        0,
        "fired ones are no longer listed"
    );
    for (name, due) in &due {
        let at = fired(name);
        assert_eq!(at.len(), 1, "{name}");
        assert!(
            at[0] >= *due,
            "{name} was due at {due:?} and fired at {:?}",
            at[0]
        );
        assert!(
            at[0].0 < due.0.max(past.0 + 1000) + 10_000,
            "{name} was late: due {due:?}, fired {:?}",
            at[0]
        );
    }
    let mut rung = alarm.rung().await.unwrap();
    let first: Vec<&str> = rung
        .iter()
        .map(String::as_str)
        .filter(|n| matches!(*n, "on-time-0" | "on-time-2"))
        .collect();
    assert_eq!(first, ["on-time-2", "on-time-0"], "in order of time");
    rung.sort();
    rung.dedup();
    assert_eq!(rung.len(), 6, "each once");
}

#[tokio::test(start_paused = true)]
async fn g7_backlog_of_more_than_a_page_fires_without_a_pause() {
    const COUNT: u64 = 20;
    // A tick can then fire a whole page.
    let lower = |name: &str| {
        if name == "schedules.load" { 4 } else { usize::MAX }
    };
    clinch_types::probe::lower_limits(Some(Box::new(lower)));
    let engine = Engine::start(registry());
    let alarm = engine.get::<Alarm>("backlog");
    for n in 0..COUNT {
        alarm.set("backlog".into(), 100_000 + n).await.unwrap();
    }
    engine.stop().await;
    tokio::time::sleep(Duration::from_secs(200)).await;
    engine.begin(registry());
    tokio::time::sleep(Duration::from_secs(5)).await;
    let times = fired("backlog");
    assert_eq!(times.len() as u64, COUNT);
    let pause = times.windows(2).map(|pair| pair[1].0 - pair[0].0).max();
    assert!(pause < Some(100), "a pause of {pause:?} ms");
}

#[tokio::test(start_paused = true)]
async fn g7_cancelled_failed_and_orphaned_schedules_never_fire() {
    let engine = Engine::start(registry());
    let handle = &engine;
    let alarm = handle.get::<Alarm>("cancel");
    let (_, id) = alarm.set("cancel-early".into(), 300).await.unwrap();
    assert!(alarm.cancel(id).await.unwrap());
    assert!(!alarm.cancel(id).await.unwrap(), "there is none any more");
    alarm.set_then_fail("cancel-failed".into()).await.unwrap_err();

    // A turn that began before the due time cancels the schedule, while the firing waits for that turn.
    let (due, id) = alarm.set("cancel-late".into(), 150).await.unwrap();
    let cancelling = tokio::spawn({
        let alarm = alarm.clone();
        async move { alarm.cancel_late(id, "cancel-late".into()).await }
    });
    // Half a second after the due time, the firing is surely in the actor's queue.
    eventually("it is overdue", || async {
        engine.now() > due.after(Duration::from_millis(500))
    })
    .await;
    gate("cancel-late").add_permits(1);
    assert!(
        cancelling.await.unwrap().unwrap(),
        "the turn saw it and cancelled it"
    );

    let gone = handle.get::<Alarm>("orphan");
    gone.set("orphan".into(), 200).await.unwrap();
    gone.end().await.unwrap();

    // Later schedules on the shards of both actors show that all these due times have passed.
    let (_, _) = alarm.set("cancel-witness".into(), 600).await.unwrap();
    handle
        .get::<Alarm>("orphan")
        .set("orphan-witness".into(), 600)
        .await
        .unwrap();
    eventually("the witnesses fired", || async {
        !fired("cancel-witness").is_empty() && !fired("orphan-witness").is_empty()
    })
    .await;
    for name in ["cancel-early", "cancel-failed", "cancel-late", "orphan"] {
        assert_eq!(fired(name), [], "{name} fired");
    }
    eventually("the last one took effect", || async {
        alarm.rung().await.unwrap() == ["cancel-witness"]
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn g7_schedule_wakes_its_actor_and_a_failing_one_fires_once() {
    let engine = Engine::start(registry());
    let handle = &engine;
    let alarm = handle.get::<Alarm>("asleep");
    alarm.set("asleep".into(), 1500).await.unwrap();
    let id = alarm.resolve().await.unwrap();
    alarm.doze().await.unwrap();
    eventually("the actor sleeps", || async { !engine.awake(id).await }).await;
    assert_eq!(fired("asleep"), []);
    eventually("the schedule fires", || async { !fired("asleep").is_empty() }).await;
    eventually("and takes effect", || async {
        alarm.rung().await.unwrap() == ["asleep"]
    })
    .await;

    alarm.set_failing("failing".into()).await.unwrap();
    alarm.set("failing-witness".into(), 400).await.unwrap();
    eventually("the witness fires", || async {
        !fired("failing-witness").is_empty()
    })
    .await;
    assert_eq!(fired("failing").len(), 1, "a failed firing is not repeated");
    let rung = || async { alarm.rung().await.unwrap() };
    eventually("only the witness took effect", || async {
        rung().await == ["asleep", "failing-witness"]
    })
    .await;
    assert_eq!(alarm.waiting().timeout(PATIENCE).await.unwrap(), 0);
}

#[tokio::test(start_paused = true)]
async fn schedule_limit_refuses_one_more() {
    let engine = Engine::start(registry());
    let alarm = engine.get::<Alarm>("many");
    alarm.set_many(600).await.unwrap();
    let error = alarm.set_many(401).await.unwrap_err();
    assert!(error.is("schedule", "too_many"), "{error}");
    assert!(
        error.message().contains("600") && error.message().contains("1000"),
        "{error}"
    );
    alarm.set_many(400).await.unwrap();
    assert_eq!(alarm.waiting().await.unwrap(), 1000);
}
