//! Waits for messages, and the sleep of their actor.

use std::time::Duration;

use clinch_engine_tests::prelude::*;
use clinch_engine_tests::{Engine, eventually};
use serde::{Deserialize, Serialize};

#[derive(Default, Serialize, Deserialize)]
struct Approval {
    timeouts: u32,
    answers: u32,
}

#[clinch::actor(name = "approval", sleep_after = "2s")]
impl Approval {
    #[hook]
    async fn run(c: Ctx<Self>) -> Result<()> {
        let mut answers = c.queue::<bool>("answers");
        for time in [Duration::from_millis(100), Duration::MAX, Duration::MAX] {
            match answers.next_within(time).await? {
                None => c.update(|approval| approval.timeouts += 1).await?,
                Some(answer) if answer.retries() == 0 => answer.retry(Duration::from_secs(10)).await?,
                Some(answer) => {
                    c.update(|approval| approval.answers += 1).await?;
                    answer.ack().await?;
                }
            }
        }
        Ok(())
    }

    #[action]
    fn seen(&self) -> (u32, u32) {
        (self.timeouts, self.answers)
    }
}

#[tokio::test(start_paused = true)]
async fn next_within_gives_none_for_its_timeout_and_not_for_sleep() {
    let engine = Engine::start(Registry::new().actor::<Approval>());
    let id = engine.raw("approval", "a").resolve().await.unwrap();
    eventually("it sleeps", || async { !engine.awake(id).await }).await;
    assert_eq!(engine.get::<Approval>("a").seen().await.unwrap(), (1, 0));
}

#[tokio::test(start_paused = true)]
async fn only_a_queue_with_a_receiver_keeps_its_actor_awake() {
    let engine = Engine::start(Registry::new().actor::<Approval>());
    let approval = engine.raw("approval", "a");
    let id = approval.resolve().await.unwrap();
    for queue in ["unread", "answers"] {
        approval.queue(queue).push(true).await.unwrap();
    }
    tokio::time::sleep(Duration::from_secs(8)).await;
    assert!(engine.awake(id).await, "a message waits for its retry");
    eventually("it sleeps", || async { !engine.awake(id).await }).await;
    assert_eq!(engine.get::<Approval>("a").seen().await.unwrap().1, 1);
}
