//! A restored cluster serves calls, and starts nothing by itself until it is resumed.

use std::time::Duration;

use clinch_engine_tests::actors::post::{Inbox, Sender};
use clinch_engine_tests::actors::visited::Room;
use clinch_engine_tests::actors::worker::{Worker, job};
use clinch_engine_tests::prelude::*;
use clinch_engine_tests::socket::{Socket, target};
use clinch_engine_tests::{Engine, eventually};
use serde::{Deserialize, Serialize};
use tokio::time::sleep;

const MINUTE: Duration = Duration::from_secs(60);
const DAY: Duration = Duration::from_secs(24 * 3600);

#[derive(Default, Serialize, Deserialize)]
struct Mailer {
    mails: Vec<String>,
}

#[clinch::actor(name = "mailer", sleep_after = "1s")]
impl Mailer {
    /// Plans a mail by a schedule, and one by a workflow.
    #[action]
    fn plan(&mut self, c: &Ctx<Self>) -> Result<()> {
        c.me().mail("schedule".into()).after(Duration::from_secs(5))?;
        c.me().remind().start()
    }

    #[action]
    fn mail(&mut self, by: String) {
        self.mails.push(by);
    }

    #[action]
    fn mails(&self) -> Vec<String> {
        let mut mails = self.mails.clone();
        mails.sort();
        mails
    }

    #[workflow]
    async fn remind(w: Flow<Self>) -> Result<()> {
        w.sleep("wait", Duration::from_secs(5)).await?;
        w.update("mail", |mailer, _| {
            mailer.mail("workflow".into());
            Ok(())
        })
        .await
    }
}

fn registry() -> Registry {
    let registry = Registry::new()
        .actor::<Mailer>()
        .actor::<Worker>()
        .actor::<Room>();
    registry.actor::<Inbox>().actor::<Sender>()
}

async fn make_quiet(engine: &Engine, is_quiet: bool) {
    engine.set_quiet(is_quiet);
    engine.restart(registry()).await;
}

#[tokio::test(start_paused = true)]
async fn quiet_cluster_runs_no_schedule_and_no_workflow_until_it_is_resumed() {
    let engine = Engine::start(registry());
    let (old, new) = (engine.get::<Mailer>("old"), engine.get::<Mailer>("new"));
    old.plan().await.unwrap();
    make_quiet(&engine, true).await;
    new.plan().await.unwrap();
    for _ in 0..2 {
        // The actors are called, and fall asleep again.
        sleep(2 * MINUTE).await;
        assert_eq!(
            (old.mails().await.unwrap(), new.mails().await.unwrap()),
            (vec![], vec![])
        );
    }
    sleep(MINUTE).await;
    make_quiet(&engine, false).await;
    // No call wakes them.
    sleep(MINUTE / 6).await;
    make_quiet(&engine, true).await;
    for mailer in [old, new] {
        assert_eq!(mailer.mails().await.unwrap(), ["schedule", "workflow"]);
    }
}

#[tokio::test(start_paused = true)]
async fn quiet_cluster_starts_run_hooks_only_after_the_resume() {
    let engine = Engine::start(registry());
    make_quiet(&engine, true).await;
    let worker = engine.get::<Worker>("a");
    worker.queue("jobs").push(job("quiet", "done")).await.unwrap();
    sleep(MINUTE).await;
    assert_eq!(worker.done().await.unwrap(), [""; 0]);
    sleep(MINUTE).await;
    make_quiet(&engine, false).await;
    sleep(MINUTE).await;
    make_quiet(&engine, true).await;
    assert_eq!(worker.done().await.unwrap(), ["quiet"]);
}

#[tokio::test(start_paused = true)]
async fn quiet_cluster_keeps_sends_and_answers_for_longer_than_a_day() {
    let engine = Engine::start(registry());
    make_quiet(&engine, true).await;
    let (sender, inbox) = (engine.get::<Sender>("a"), engine.get::<Inbox>("a"));
    let send = || sender.send("a".into(), 2).idempotency_key("once");
    send().await.unwrap();
    sleep(DAY + 10 * MINUTE).await;
    send().await.unwrap();
    assert_eq!(
        (sender.sent().await.unwrap(), inbox.got().await.unwrap()),
        (2, vec![])
    );
    make_quiet(&engine, false).await;
    eventually("the sends arrive", || async {
        inbox.got().await.unwrap() == [1, 2]
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn quiet_cluster_ends_restored_connections_only_after_the_resume() {
    let engine = Engine::start(registry());
    let room = target("room", "a");
    let _restored = Socket::open(&engine, &room, "restored").await.unwrap();
    make_quiet(&engine, true).await;
    Socket::open(&engine, &room, "visitor")
        .await
        .unwrap()
        .leave()
        .await;
    let ends = async |name: &str| {
        let log = engine.get::<Room>("a").log().await.unwrap();
        log.iter().filter(|line| **line == format!("-{name}")).count()
    };
    sleep(10 * MINUTE).await;
    assert_eq!((ends("restored").await, ends("visitor").await), (0, 1));
    make_quiet(&engine, false).await;
    sleep(10 * MINUTE).await;
    assert_eq!((ends("restored").await, ends("visitor").await), (1, 1));
}
