//! The bytes of automatic keys. A program that gets another key after an upgrade pays twice, so never change them.

use std::ops::ControlFlow;

use clinch::Flow;
use serde::{Deserialize, Serialize};
use tokio::time::sleep;

use super::*;

#[derive(Default, Serialize, Deserialize)]
struct Keyed;

async fn step(w: &Flow<Keyed>, name: &'static str) -> Result<()> {
    w.step(name, |s| outside(name, s.key())).await
}

#[clinch::actor(name = "keyed")]
impl Keyed {
    #[action]
    async fn begin(&mut self, c: &Ctx<Self>) -> Result<()> {
        outside("action", c.request_id().to_string()).await?;
        for name in ["send", "send"] {
            c.get::<Self>("other").note(name.into()).send()?;
        }
        c.me().note("schedule".into()).after(SECOND)?;
        c.queue("jobs").push(&1)?;
        c.queue("signal").push(&false)?;
        c.queue("sales").push(&2)?;
        c.me().all(3).start()
    }

    #[action]
    async fn note(&mut self, c: &Ctx<Self>, name: String) -> Result<()> {
        outside(name, c.request_id().to_string()).await
    }

    #[action]
    async fn consume(c: Ctx<Self>) -> Result<()> {
        let job = c.queue::<i32>("jobs").next().await?;
        outside("message", job.map(|job| job.key()).unwrap_or_default()).await
    }

    #[workflow]
    async fn all(w: Flow<Self>, _argument: u32) -> Result<()> {
        w.on_failure("undo", |s| outside("undo", s.key()));
        step(&w, "step").await?;
        let key = w.update("update", |_, c| Ok(c.request_id().to_string())).await?;
        w.step("show", |_| outside("update", key.clone())).await?;
        w.step("call", |s| s.get::<Self>("other").note("call of a step".into()))
            .await?;
        w.deadline("limit", HOUR, w.join(step(&w, "left"), step(&w, "right")))
            .await?;
        w.repeat("rounds", vec![], |w, jobs: Vec<u32>| async move {
            step(&w, "round").await?;
            let read = w.update("read", |_, _| Ok(vec![4_u32, 5])).await?;
            step(&w, "round after a read").await?;
            Ok(if jobs.is_empty() {
                ControlFlow::Continue(read)
            } else {
                ControlFlow::Break(())
            })
        })
        .await?;
        w.receive::<bool>("signal").await?;
        step(&w, "after a signal").await?;
        w.receive::<i32>("sales").await?;
        step(&w, "after a message").await?;
        Err(Error::user("end", ""))
    }
}

/// The runs begin at this layout, and continue at the newest.
async fn check(has_newest_layout: bool, frozen: &str) {
    let engine = Engine::start(Registry::new().actor::<Keyed>());
    engine.set_newest_layout(has_newest_layout);
    let keyed = engine.get::<Keyed>("a");
    keyed.begin().idempotency_key("order-7f3a").await.unwrap();
    engine.set_newest_layout(true);
    keyed.consume().await.unwrap();
    keyed.all_run().result().await.unwrap_err();
    engine.set_newest_layout(has_newest_layout);
    assert!(keyed.all_run().retry().await.unwrap());
    engine.set_newest_layout(true);
    sleep(5 * SECOND).await;
    let mut keys = Vec::from_iter(
        CALLS
            .take()
            .into_iter()
            .map(|(name, key)| format!("{name} {key}\n")),
    );
    keys.sort();
    let keys = keys.concat();
    assert!(keys == frozen, "the keys are now:\n{keys}");
}

#[tokio::test(start_paused = true)]
async fn automatic_keys_of_runs_that_began_at_layout_9_keep_their_bytes() {
    check(false, include_str!("frozen_keys.txt")).await;
}

#[tokio::test(start_paused = true)]
async fn automatic_keys_keep_their_bytes() {
    check(true, include_str!("frozen_keys_of_inputs.txt")).await;
}
