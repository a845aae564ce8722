//! One-way messages between actors: they are sent if and only if their turn commits, and arrive exactly once and in
//! order, even after failures.

use clinch_engine_tests::actors::post::*;
use clinch_engine_tests::prelude::*;
use clinch_engine_tests::{Engine, eventually, gate};
use std::time::Duration;

fn registry() -> Registry {
    Registry::new().actor::<Inbox>().actor::<Sender>()
}

#[tokio::test(start_paused = true)]
async fn sends_arrive_once_and_in_order_and_those_of_a_failed_turn_never() {
    let engine = Engine::start(registry());
    let handle = &engine;
    let (sender, inbox) = (handle.get::<Sender>("a"), handle.get::<Inbox>("a"));
    for end in ["err", "panic"] {
        sender.send_then("a".into(), end.into()).await.unwrap_err();
    }
    sender.send("a".into(), 50).await.unwrap();
    sender.send("a".into(), 50).await.unwrap();
    eventually("all have arrived", || async {
        inbox.got().await.unwrap().len() >= 100
    })
    .await;
    assert_eq!(inbox.got().await.unwrap(), (1..=100).collect::<Vec<_>>());
    // A refused message does not block the following ones.
    sender.send_refused_then("a".into(), 7).await.unwrap();
    sender.send_beside("a".into(), 8).await.unwrap();
    sender.push("a".into(), 3).await.unwrap();
    sender.note_own(4711).await.unwrap();
    eventually("these too", || async {
        inbox.got().await.unwrap().len() >= 102
            && inbox.numbers().await.unwrap() == 1
            && sender.sent().await.unwrap() == 4711
    })
    .await;
    assert_eq!(inbox.got().await.unwrap()[100..], [7, 8]);
}

#[tokio::test(start_paused = true)]
async fn sends_arrive_after_their_sender_is_destroyed() {
    let engine = Engine::start(registry());
    let handle = &engine;
    handle
        .get::<Sender>("gone")
        .send_and_end("gone".into(), 5)
        .await
        .unwrap();
    let inbox = handle.get::<Inbox>("gone");
    eventually("it has arrived", || async { inbox.got().await.unwrap() == [5] }).await;
}

#[tokio::test(start_paused = true)]
async fn outbox_limit_refuses_further_sends() {
    let engine = Engine::start(registry());
    let handle = &engine;
    let inbox = handle.get::<Inbox>("full");
    let holding = tokio::spawn({
        let inbox = inbox.clone();
        async move { inbox.hold("full".into()).await }
    });
    let sender = handle.get::<Sender>("full");
    for _ in 0..10 {
        sender.send("full".into(), 100).await.unwrap();
    }
    let error = sender.send("full".into(), 1).await.unwrap_err();
    assert!(
        error.is("actor", "outbox_full") && error.message().contains("1000"),
        "{error}"
    );
    assert_eq!(
        sender.sent().await.unwrap(),
        1000,
        "the refused turn left no trace"
    );
    gate("full").add_permits(1);
    holding.await.unwrap().unwrap();
    eventually("all have arrived", || async {
        inbox.got().await.unwrap().len() >= 1000
    })
    .await;
    assert_eq!(inbox.got().await.unwrap(), (1..=1000).collect::<Vec<_>>());
    eventually("there is room again", || async {
        sender.send("full".into(), 1).await.is_ok()
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn g1_sends_survive_a_stop_of_all_nodes_before_they_arrive() {
    let engine = Engine::start(registry());
    {
        let handle = engine.clone();
        let inbox = handle.get::<Inbox>("stop");
        let holding =
            tokio::spawn(async move { inbox.hold("stop".into()).timeout(Duration::from_secs(5)).await });
        let sender = handle.get::<Sender>("stop");
        sender.send("stop".into(), 20).await.unwrap();
        engine.stop().await;
        holding.await.unwrap().unwrap_err();
    }
    engine.begin(registry());
    let inbox = engine.get::<Inbox>("stop");
    eventually("all have arrived", || async {
        inbox.got().await.unwrap().len() >= 20
    })
    .await;
    assert_eq!(inbox.got().await.unwrap(), (1..=20).collect::<Vec<_>>());
    tokio::time::sleep(Duration::from_millis(300)).await;
    assert_eq!(inbox.got().await.unwrap().len(), 20, "no message arrives twice");
}
