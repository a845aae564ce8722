//! The work of an actor outside of its turns: variables, the order and limits of hooks, `run`, spawned tasks, sleep and
//! stop.

use clinch_engine_tests::prelude::*;
use clinch_engine_tests::{Engine, PATIENCE, eventually, gate};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

/// The events of each actor, by its key.
static STORY: Mutex<BTreeMap<String, Vec<&'static str>>> = Mutex::new(BTreeMap::new());

fn tell(key: impl ToString, what: &'static str) {
    STORY.lock().entry(key.to_string()).or_default().push(what);
}

fn story(key: &str) -> Vec<&'static str> {
    STORY.lock().get(key).cloned().unwrap_or_default()
}

/// Records its lifecycle events.
#[derive(Default, Serialize, Deserialize)]
struct Teller {
    beats: u64,
    slow: String,
}

#[clinch::actor(
    name = "teller",
    sleep_after = "1s",
    vars_timeout = "200ms",
    on_wake_timeout = "150ms",
    on_create_timeout = "100ms",
    create_timeout = "250ms",
    background_timeout = "500ms"
)]
impl Teller {
    #[hook]
    async fn create(c: &Ctx<Self>, slow: Option<String>) -> Self {
        tell(c.key(), "create");
        let slow = slow.unwrap_or_default();
        wait_if(slow == "create").await;
        Self { beats: 0, slow }
    }

    #[hook]
    async fn on_create(&mut self, c: &Ctx<Self>) {
        tell(c.key(), "on_create");
        wait_if(self.slow == "on_create").await;
    }

    #[hook]
    async fn vars(&self, c: &Ctx<Self>) -> AtomicU32 {
        tell(c.key(), "vars");
        wait_if(self.slow == "vars").await;
        AtomicU32::new(40)
    }

    #[hook]
    async fn on_wake(&mut self, c: &Ctx<Self>) {
        tell(c.key(), "on_wake");
        c.vars().fetch_add(1, Ordering::Relaxed);
        wait_if(self.slow == "on_wake").await;
    }

    #[hook]
    async fn run(c: Ctx<Self>) -> Result<()> {
        tell(c.key(), "run");
        c.update(|teller| teller.beats += 1).await?;
        c.cancelled().await;
        // Still allowed to change the state, because `on_sleep` runs later.
        c.update(|teller| teller.beats += 1000).await?;
        tell(c.key(), "run ends");
        Ok(())
    }

    #[hook]
    fn on_sleep(&mut self, c: &Ctx<Self>) {
        tell(c.key(), "on_sleep");
        self.beats += 10;
    }

    #[hook]
    fn on_destroy(&mut self, c: &Ctx<Self>) {
        tell(c.key(), "on_destroy");
    }

    #[action]
    fn beats(&self) -> u64 {
        self.beats
    }

    #[action]
    fn var(&self, c: &Ctx<Self>) -> u32 {
        c.vars().fetch_add(1, Ordering::Relaxed)
    }

    #[action]
    fn doze(&mut self, c: &Ctx<Self>) {
        c.sleep();
    }

    #[action]
    fn end(&mut self, c: &Ctx<Self>) {
        c.destroy();
    }
}

async fn wait_if(slow: bool) {
    if slow {
        std::future::pending::<()>().await;
    }
}

/// Does background work.
#[derive(Default, Serialize, Deserialize)]
struct Toiler {
    done: u64,
}

#[clinch::actor(name = "toiler", sleep_after = "1s", background_timeout = "300ms")]
impl Toiler {
    #[action]
    fn work(&mut self, c: &Ctx<Self>, name: String, awake: bool) {
        let work = move |c: Ctx<Self>| async move {
            tokio::select! {
                permit = gate(&name).acquire_owned() => permit.expect("gates are never closed").forget(),
                () = c.cancelled() => tell(c.key(), "told to stop"),
            }
            c.update(|toiler| toiler.done += 1)
                .await
                .expect("the actor still accepts updates");
            tell(c.key(), "done");
        };
        if awake { c.keep_awake(work) } else { c.spawn(work) }
    }

    /// Background work that ignores cancellation.
    #[action]
    fn stubborn(&mut self, c: &Ctx<Self>) {
        let ended = Told(c.key().to_string());
        c.spawn(|_| async move {
            let _ended = ended;
            std::future::pending().await
        });
    }

    #[action]
    fn fail_beside(&mut self, c: &Ctx<Self>) {
        c.spawn(|_| async { panic!("a bug in the application") });
    }

    /// Moves a context to a separate task, in which it outlives the activation.
    #[action]
    async fn leak(c: Ctx<Self>, name: String) {
        tokio::spawn(async move {
            gate(&name)
                .acquire()
                .await
                .expect("gates are never closed")
                .forget();
            let written = c.update(|toiler| toiler.done += 1000).await;
            tell(c.key(), if written.is_ok() { "written" } else { "refused" });
        });
    }

    #[action]
    fn done(&self) -> u64 {
        self.done
    }

    #[action]
    fn doze(&mut self, c: &Ctx<Self>) {
        c.sleep();
    }

    /// Its events, writes and schedules are committed when it ends.
    #[action]
    async fn beside(c: Ctx<Self>, fail: bool) -> Result<u64> {
        c.kv().put("beside", &1u64)?;
        let seen = c.read(|toiler| toiler.done).await?;
        if fail {
            Err(Error::user("no", "changed my mind"))
        } else {
            Ok(seen)
        }
    }

    #[action]
    fn stored(&self, c: &Ctx<Self>) -> Result<Option<u64>> {
        c.kv().get("beside")
    }
}

/// Records when it is dropped.
struct Told(String);

impl Drop for Told {
    fn drop(&mut self) {
        tell(&self.0, "dropped");
    }
}

/// Calls itself through another actor.
#[derive(Default, Serialize, Deserialize)]
struct Echo {
    count: u64,
}

#[clinch::actor(name = "echo", reentrant)]
impl Echo {
    #[action]
    async fn ask_back(&mut self, c: &Ctx<Self>, what: String) -> Result<u64> {
        self.count += 1;
        c.get::<Wall>("w").bounce(c.key().to_string(), what).await
    }

    #[action]
    fn get(&self) -> u64 {
        self.count
    }

    #[action]
    fn set(&mut self) -> u64 {
        self.count
    }

    #[action]
    async fn beside(_c: Ctx<Self>) -> u64 {
        4711
    }

    #[action]
    async fn update_beside(c: Ctx<Self>) -> Result<u64> {
        c.update(|echo| echo.count).await
    }
}

/// Sends calls back.
#[derive(Default, Serialize, Deserialize)]
struct Wall;

#[clinch::actor(name = "wall")]
impl Wall {
    #[action]
    async fn bounce(c: Ctx<Self>, to: String, what: String) -> Result<u64> {
        let echo = c.get::<Echo>(to);
        match what.as_str() {
            "get" => echo.get().await,
            "beside" => echo.beside().await,
            "update" => echo.update_beside().await,
            _ => echo.set().await,
        }
    }
}

fn registry() -> Registry {
    Registry::new()
        .actor::<Teller>()
        .actor::<Toiler>()
        .actor::<Echo>()
        .actor::<Wall>()
}

#[tokio::test(start_paused = true)]
async fn lifecycle_hooks_run_in_order_and_run_ends_before_the_last_one() {
    let engine = Engine::start(registry());
    let teller = engine.get::<Teller>("order");
    assert_eq!(teller.var().await.unwrap(), 41);
    assert_eq!(teller.var().await.unwrap(), 42);
    eventually("run has written", || async { teller.beats().await.unwrap() == 1 }).await;
    let id = teller.resolve().await.unwrap();
    teller.doze().await.unwrap();
    eventually("it sleeps", || async { !engine.awake(id).await }).await;
    let first = [
        "create",
        "on_create",
        "vars",
        "on_wake",
        "run",
        "run ends",
        "on_sleep",
    ];
    assert_eq!(story("order"), first);
    assert_eq!(teller.var().await.unwrap(), 41, "variables are created again");
    eventually("run again", || async { teller.beats().await.unwrap() == 1012 }).await;
    assert_eq!(story("order")[first.len()..], ["vars", "on_wake", "run"]);
    teller.end().await.unwrap();
    eventually("run has ended", || async {
        story("order").len() > 11 || story("order").contains(&"on_destroy")
    })
    .await;
    assert_eq!(story("order")[first.len() + 3], "on_destroy");
}

#[tokio::test(start_paused = true)]
async fn hook_timeout_names_the_hook_and_creates_no_actor() {
    let engine = Engine::start(registry());
    for (hook, ms) in [
        ("create", 250),
        ("on_create", 100),
        ("vars", 200),
        ("on_wake", 150),
    ] {
        let teller = engine.get::<Teller>(hook).with_input(hook);
        let error = teller.beats().timeout(PATIENCE).await.unwrap_err();
        assert!(error.is("actor", "hook_timed_out"), "{error}");
        assert!(
            error.message().contains(&format!("`{hook}`")) && error.message().contains(&ms.to_string()),
            "{error}"
        );
        let error = teller.existing().beats().await.unwrap_err();
        assert!(error.is("actor", "not_found"), "{error}");
    }
}

#[tokio::test(start_paused = true)]
async fn keep_awake_delays_sleep_and_spawned_work_is_cancelled() {
    let engine = Engine::start(registry());
    let handle = &engine;
    let (held, told) = (handle.get::<Toiler>("held"), handle.get::<Toiler>("told"));
    let (held_id, told_id) = (held.resolve().await.unwrap(), told.resolve().await.unwrap());
    held.work("held-work".into(), true).await.unwrap();
    told.work("told-work".into(), false).await.unwrap();
    eventually("one of them sleeps", || async { !engine.awake(told_id).await }).await;
    assert_eq!(story("told"), ["told to stop", "done"]);
    assert_eq!(told.done().await.unwrap(), 1, "its last write is stored");
    // Although it is idle for longer than `sleep_after`, the actor stays awake for its background work.
    tokio::time::sleep(Duration::from_secs(2)).await;
    assert!(engine.awake(held_id).await);
    assert_eq!(story("held"), [""; 0]);
    gate("held-work").add_permits(1);
    eventually("it sleeps when that is done", || async {
        !engine.awake(held_id).await
    })
    .await;
    assert_eq!(story("held"), ["done"]);
}

#[tokio::test(start_paused = true)]
async fn background_work_is_aborted_after_its_timeout_and_its_panic_harms_no_other_actor() {
    let engine = Engine::start(registry());
    let toiler = engine.get::<Toiler>("stubborn");
    let id = toiler.resolve().await.unwrap();
    toiler.fail_beside().await.unwrap();
    toiler.stubborn().await.unwrap();
    toiler.doze().await.unwrap();
    // A call that arrives while the actor falls asleep waits, and wakes it again.
    assert_eq!(toiler.done().timeout(PATIENCE).await.unwrap(), 0);
    assert_eq!(
        story("stubborn"),
        ["dropped"],
        "ended before the actor was woken again"
    );
    toiler.doze().await.unwrap();
    eventually("it sleeps", || async { !engine.awake(id).await }).await;
}

#[tokio::test(start_paused = true)]
async fn interleaved_action_commits_its_effects_when_it_succeeds() {
    let engine = Engine::start(registry());
    let toiler = engine.get::<Toiler>("effects");
    toiler.beside(true).await.unwrap_err();
    assert_eq!(toiler.stored().await.unwrap(), None);
    assert_eq!(toiler.beside(false).await.unwrap(), 0);
    assert_eq!(toiler.stored().await.unwrap(), Some(1));
}

#[tokio::test(start_paused = true)]
async fn node_stop_runs_on_sleep_and_keeps_its_writes() {
    let engine = Engine::start(registry());
    let teller = engine.get::<Teller>("stop");
    eventually("run has written", || async { teller.beats().await.unwrap() == 1 }).await;
    engine.stop().await;
    assert_eq!(story("stop")[5..], ["run ends", "on_sleep"]);
    engine.begin(registry());
    eventually("awake again", || async { teller.beats().await.unwrap() >= 1012 }).await;
}

#[tokio::test(start_paused = true)]
async fn reentrant_actor_admits_reads_and_refuses_deadlocks() {
    let engine = Engine::start(registry());
    let echo = Arc::new(engine.get::<Echo>("e"));
    assert_eq!(
        echo.ask_back("get".into()).await.unwrap(),
        0,
        "the state before the waiting turn"
    );
    assert_eq!(echo.ask_back("get".into()).await.unwrap(), 1);
    assert_eq!(echo.ask_back("beside".into()).await.unwrap(), 4711);
    for what in ["set", "update"] {
        let error = echo
            .ask_back(what.into())
            .timeout(Duration::from_secs(10))
            .await
            .unwrap_err();
        assert!(error.is("actor", "deadlock"), "{what}: {error}");
    }
    assert_eq!(echo.get().await.unwrap(), 3, "failed turns left no trace");
}

#[tokio::test(start_paused = true)]
async fn g2_background_work_of_an_ended_activation_cannot_touch_the_next_one() {
    let engine = Engine::start(registry());
    let toiler = engine.get::<Toiler>("leak");
    let id = toiler.resolve().await.unwrap();
    toiler.leak("leak".into()).await.unwrap();
    toiler.doze().await.unwrap();
    eventually("it sleeps", || async { !engine.awake(id).await }).await;
    assert_eq!(toiler.done().await.unwrap(), 0, "awake again");
    gate("leak").add_permits(1);
    eventually("the remaining task has tried to write", || async {
        !story("leak").is_empty()
    })
    .await;
    assert_eq!(story("leak"), ["refused"]);
    assert_eq!(toiler.done().await.unwrap(), 0);
}
