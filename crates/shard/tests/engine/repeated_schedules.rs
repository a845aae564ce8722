//! Repeated schedules (G7): each tick fires once, never early, and on the grid. Tests also cover missed ticks.

use clinch_engine_tests::actors::metronome::*;
use clinch_engine_tests::prelude::*;
use clinch_engine_tests::{Engine, eventually};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// Whether actors of type `Fickle` can be woken.
static CLOSED: Mutex<bool> = Mutex::new(false);

/// Fails to wake up while [`CLOSED`] is set.
#[derive(Default, Serialize, Deserialize)]
struct Fickle {
    rung: u64,
}

#[clinch::actor(name = "fickle")]
impl Fickle {
    #[hook]
    fn on_wake(&mut self) -> Result<()> {
        if *CLOSED.lock() {
            Err(Error::user("closed", "not now"))
        } else {
            Ok(())
        }
    }

    #[action]
    fn ring(&mut self) {
        self.rung += 1;
    }

    #[action]
    fn ring_later(&mut self, c: &Ctx<Self>, ms: u64) -> Result<()> {
        c.me().ring().after(Duration::from_millis(ms))?;
        c.sleep();
        Ok(())
    }

    #[action]
    fn rung(&self) -> u64 {
        self.rung
    }
}

fn registry() -> Registry {
    Registry::new().actor::<Metronome>().actor::<Fickle>()
}

#[tokio::test(start_paused = true)]
async fn g7_interval_fires_on_its_grid_each_tick_once_until_it_is_cancelled() {
    let engine = Engine::start(registry());
    let metronome = engine.get::<Metronome>("grid");
    let first = metronome.start(150, String::new(), false).await.unwrap();
    eventually("five ticks", || async { metronome.count().await.unwrap() >= 5 }).await;
    assert!(metronome.stop().await.unwrap());
    let count = metronome.count().await.unwrap();
    let ticks = ticks("grid");
    assert_eq!(ticks.len() as u64, count);
    for (at, tick) in ticks.iter().enumerate() {
        assert_eq!((tick.due.0 - first.0) % 150, 0, "on the grid: {tick:?}");
        assert!(tick.fired >= tick.due, "never early: {tick:?}");
        assert_eq!(tick.run, at as u64 + 1);
        assert_eq!(tick.name.as_deref(), Some("beat"));
    }
    assert!(
        ticks.windows(2).all(|t| t[0].due < t[1].due),
        "each once: {ticks:?}"
    );
    assert_eq!(metronome.waiting().await.unwrap(), []);
    assert_eq!(
        metronome.history("beat".into()).await.unwrap(),
        [],
        "a cancelled schedule has no history"
    );
}

#[tokio::test(start_paused = true)]
async fn g7_cron_schedule_fires_at_its_times_and_remembers_them() {
    let engine = Engine::start(registry());
    let metronome = engine.get::<Metronome>("cron");
    metronome.every_second().await.unwrap();
    eventually("three ticks", || async { metronome.count().await.unwrap() >= 3 }).await;
    for tick in ticks("cron") {
        assert_eq!(tick.due.0 % 1000, 0, "{tick:?}");
        assert!(tick.fired >= tick.due);
    }
    let history = metronome.history("seconds".into()).await.unwrap();
    assert!(
        history.contains(&(1, "done".into())) && history.contains(&(3, "done".into())),
        "{history:?}"
    );
    assert_eq!(
        history.first().unwrap().0 as usize,
        history.len(),
        "the last one first"
    );
}

#[tokio::test(start_paused = true)]
async fn g7_tick_that_fails_leaves_no_trace_and_the_next_one_comes() {
    let engine = Engine::start(registry());
    let metronome = engine.get::<Metronome>("failing");
    metronome.start(100, String::new(), true).await.unwrap();
    eventually("three tries", || async { ticks("failing").len() >= 3 }).await;
    assert_eq!(metronome.count().await.unwrap(), 0);
    let history = metronome.history("beat".into()).await.unwrap();
    assert!(
        history.iter().all(|(_, outcome)| outcome == "user.broken"),
        "{history:?}"
    );
    assert!(history.len() >= 2);
}

#[tokio::test(start_paused = true)]
async fn g7_ticks_missed_while_no_node_ran_fire_as_their_policy_says() {
    let engine = Engine::start(registry());
    let (first, due) = {
        let handle = engine.clone();
        let first = handle
            .get::<Metronome>("once")
            .start(1000, "once".into(), false)
            .await
            .unwrap();
        handle
            .get::<Metronome>("skip")
            .start(1000, "skip".into(), false)
            .await
            .unwrap();
        (
            first,
            handle
                .get::<Metronome>("all")
                .start(1000, "all".into(), false)
                .await
                .unwrap(),
        )
    };
    engine.stop().await;
    let stopped_at = engine.now();
    assert!(
        stopped_at < first,
        "the shard must stop before the first tick, or this test proves nothing"
    );
    eventually("some ticks have passed", || async {
        engine.now() > due.after(Duration::from_millis(2500))
    })
    .await;
    engine.begin(registry());
    let back = engine.now();
    for key in ["once", "skip", "all"] {
        eventually("it ticks again", || async {
            ticks(key).iter().any(|t| t.due > back)
        })
        .await;
    }
    let once = ticks("once");
    assert_eq!(once[0].due, first);
    assert!(
        once[0].missed >= 2,
        "one tick fires for all missed ones: {once:?}"
    );
    assert!(
        once[1].due >= once[0].fired,
        "the other missed ticks do not fire: {once:?}"
    );
    let skip = ticks("skip");
    assert!(
        skip[0].due > first.after(Duration::from_secs(2)),
        "no missed tick fires: {skip:?}"
    );
    let all = ticks("all");
    assert!(
        all.len() >= 4 && all.windows(2).all(|t| t[1].due.0 - t[0].due.0 == 1000),
        "every missed tick fires: {all:?}"
    );
    let metronome = engine.get::<Metronome>("skip");
    let history = metronome.history("beat".into()).await.unwrap();
    assert!(history.contains(&(1, "skipped".into())), "{history:?}");
}

#[tokio::test(start_paused = true)]
async fn g7_schedule_whose_actor_cannot_be_woken_fires_when_it_can() {
    let engine = Engine::start(registry());
    let fickle = engine.get::<Fickle>("a");
    let id = fickle.resolve().await.unwrap();
    fickle.ring_later(300).await.unwrap();
    eventually("it sleeps", || async { !engine.awake(id).await }).await;
    *CLOSED.lock() = true;
    // The due time passes, while neither the schedule nor a call can wake the actor.
    tokio::time::sleep(Duration::from_millis(800)).await;
    fickle.rung().await.unwrap_err();
    *CLOSED.lock() = false;
    eventually("the schedule is tried again", || async { engine.awake(id).await }).await;
    eventually("it took effect", || async { fickle.rung().await.unwrap() == 1 }).await;
    tokio::time::sleep(Duration::from_millis(1500)).await;
    assert_eq!(fickle.rung().await.unwrap(), 1, "once");
}
