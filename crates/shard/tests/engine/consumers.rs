//! A planned change lets the consumers of queues finish their messages, and gives them no further ones.

use std::time::Duration;

use clinch_engine_tests::prelude::*;
use clinch_engine_tests::{Engine, eventually, gate, ran, runs};
use clinch_shard::{WIND_DOWN_MAX, WindDown};
use serde::{Deserialize, Serialize};
use tokio::time::sleep;

#[derive(Default, Serialize, Deserialize)]
struct Packer;

#[clinch::actor(name = "packer")]
impl Packer {
    /// A job ends when its gate opens.
    #[hook]
    async fn run(c: Ctx<Self>) -> Result<()> {
        let mut jobs = c.queue::<String>("jobs").lease(Duration::from_secs(600));
        loop {
            let Some(job) = jobs.next_within(Duration::from_secs(2)).await? else {
                ran(&format!("{} is idle", c.key()));
                continue;
            };
            ran(&job);
            while job.ends_with("endless") {
                c.get::<Packer>("other").seal(String::clone(&job)).await?;
            }
            gate(&job).acquire().await.unwrap().forget();
            if !job.ends_with("dropped") {
                c.get::<Packer>("other").stamp().await?;
                job.ack().await?;
            }
        }
    }

    #[action]
    async fn stamp(&mut self) {
        sleep(Duration::from_secs(1)).await;
    }

    #[action]
    async fn seal(&mut self, job: String) {
        ran(&format!("{job} begun"));
        sleep(Duration::from_secs(3)).await;
        ran(&format!("{job} ended"));
    }

    #[action]
    async fn order(&mut self, c: &Ctx<Self>, to: String, job: String) -> Result<()> {
        c.get::<Packer>(to).queue("jobs").push_and_wait(job).await
    }
}

fn registry() -> Registry {
    Registry::new().actor::<Packer>()
}

/// The packer with this key holds the first job. The call that it will await is known to be slow.
async fn start(key: &str, jobs: &[&str]) -> Engine {
    let engine = Engine::start(registry());
    engine.get::<Packer>("other").stamp().await.unwrap();
    let queue = engine.get::<Packer>(key).queue::<String>("jobs");
    for job in jobs {
        queue.push((*job).to_owned()).await.unwrap();
    }
    eventually("a job is held", || async { runs(jobs[0]) == 1 }).await;
    engine
}

type Ask = fn(&mut WindDown<'_>) -> bool;

const DRAIN: Ask = |change| change.is_ready();
const STOP: Ask = |change| change.is_over();
const BALANCE: Ask = |change| change.are_messages_done();

async fn may_go_on(engine: &Engine, ask: Ask) -> bool {
    engine.with_shard(move |shard| ask(&mut WindDown(shard))).await
}

#[tokio::test(start_paused = true)]
async fn g5_planned_change_delivers_no_message_twice() {
    for (key, ask) in [("drain", DRAIN), ("stop", STOP), ("balance", BALANCE)] {
        let (held, next) = (format!("{key} held"), format!("{key} next"));
        let engine = start(key, &[&held, &next]).await;
        assert!(!may_go_on(&engine, ask).await, "{key}");
        assert!(engine.with_shard(|shard| shard.has_work()).await);
        gate(&held).add_permits(1);
        eventually("the job is done", || may_go_on(&engine, ask)).await;
        sleep(Duration::from_secs(3)).await;
        assert_eq!((runs(&next), runs(&format!("{key} is idle"))), (0, 0), "{key}");
        engine.take_over_again();
        eventually("the next owner goes on", || async { runs(&next) == 1 }).await;
        assert_eq!(runs(&held), 1, "{key}");
    }
}

#[tokio::test(start_paused = true)]
async fn consumer_goes_on_after_a_change_that_is_given_up_or_forgotten() {
    for (key, ask) in [("given up", DRAIN), ("lapsed", DRAIN), ("balanced", BALANCE)] {
        let (held, next) = (format!("{key} held"), format!("{key} next"));
        let engine = start(key, &[&held, &next]).await;
        assert!(!may_go_on(&engine, ask).await);
        gate(&held).add_permits(1);
        if key == "given up" {
            engine.with_shard(|shard| WindDown(shard).close()).await;
            engine.with_shard(|shard| WindDown(shard).open()).await;
        }
        eventually("the consumer goes on", || async { runs(&next) == 1 }).await;
    }
}

#[tokio::test(start_paused = true)]
async fn change_does_not_wait_for_a_message_that_is_dropped_or_held_for_long() {
    let engine = start("careless", &["job that is dropped"]).await;
    gate("job that is dropped").add_permits(1);
    eventually("it is dropped", || async { runs("careless is idle") > 0 }).await;
    assert!(may_go_on(&engine, DRAIN).await);

    let engine = start("tardy", &["job of minutes"]).await;
    sleep(WIND_DOWN_MAX).await;
    assert!(may_go_on(&engine, DRAIN).await);
    assert!(!engine.with_shard(|shard| shard.has_work()).await);
}

#[tokio::test(start_paused = true)]
async fn message_that_a_running_turn_awaits_is_delivered_during_a_change() {
    let engine = start("asked", &["job before the order"]).await;
    let boss = engine.get::<Packer>("boss");
    let order = tokio::spawn(boss.order("asked".into(), "ordered job".into()).into_future());
    sleep(Duration::from_secs(1)).await;
    assert!(!may_go_on(&engine, STOP).await);
    gate("job before the order").add_permits(1);
    gate("ordered job").add_permits(1);
    order.await.unwrap().unwrap();
    eventually("the shard is at rest", || may_go_on(&engine, STOP)).await;
}

/// Asks once per second, until the change may go on.
async fn goes_on_within(seconds: u32, engine: &Engine, ask: Ask) -> bool {
    for _ in 0..seconds {
        if may_go_on(engine, ask).await {
            return true;
        }
        sleep(Duration::from_secs(1)).await;
    }
    false
}

#[tokio::test(start_paused = true)]
async fn wait_for_a_long_job_leaves_no_slow_action_running() {
    for (job, ask) in [("stop, endless", STOP), ("drain, endless", DRAIN)] {
        let engine = start("sealer", &[job]).await;
        assert!(goes_on_within(33, &engine, ask).await, "{job}");
        let (begun, ended) = (runs(&format!("{job} begun")), runs(&format!("{job} ended")));
        assert!(begun > 1 && begun == ended, "{job}: {ended} of {begun}");
    }
}

#[tokio::test(start_paused = true)]
async fn change_that_has_paused_consumers_in_vain_goes_on_without_them() {
    let engine = start("patient", &["first in vain", "second in vain"]).await;
    assert!(!may_go_on(&engine, DRAIN).await);
    gate("first in vain").add_permits(1);
    for _ in 0..32 {
        may_go_on(&engine, DRAIN).await;
        sleep(Duration::from_secs(1)).await;
    }
    assert_eq!(runs("second in vain"), 0);
    engine.with_shard(|shard| WindDown(shard).close()).await;
    engine.with_shard(|shard| WindDown(shard).open()).await;
    assert!(goes_on_within(4, &engine, DRAIN).await);
    assert_eq!(runs("second in vain"), 1);
    assert!(!may_go_on(&engine, STOP).await);
}

#[tokio::test(start_paused = true)]
async fn balancing_pauses_no_consumer_beside_a_slow_turn() {
    let engine = start("busy", &["first beside", "second beside"]).await;
    let slow = tokio::spawn(engine.get::<Packer>("slow").seal("beside".into()).into_future());
    sleep(Duration::from_secs(1)).await;
    assert!(!may_go_on(&engine, BALANCE).await);
    gate("first beside").add_permits(1);
    slow.await.unwrap().unwrap();
    assert_eq!(runs("second beside"), 1);
}
