//! Connections of Rust clients and actors: typed events, actions, and the behaviour when the owner changes.

use clinch_engine_tests::actors::room::*;
use clinch_engine_tests::prelude::*;
use clinch_engine_tests::{Engine, PATIENCE, eventually};
use tokio::time::timeout;

fn registry() -> Registry {
    Registry::new().actor::<Room>().actor::<Clerk>()
}

fn room_of(engine: &Engine, user: &str) -> RoomHandle {
    engine
        .get::<Room>("lobby")
        .with_params(serde_json::json!({ "user": user }))
}

#[tokio::test(start_paused = true)]
async fn connection_keeps_its_identity_and_gets_events_before_later_answers() {
    let engine = Engine::start(registry());
    let room = room_of(&engine, "ada");
    let ada = room.connect().await.expect("a connection");
    let mut welcome = ada.on::<Welcome>().await.expect("a subscription");
    let first = timeout(PATIENCE, welcome.next()).await.expect("in time");
    assert_eq!(first.expect("an event").expect("readable"), Welcome("ada".into()));

    let mut said = ada.on::<Said>().await.expect("a subscription");
    for number in 1..=5 {
        let text = format!("line {number}");
        assert_eq!(ada.say(text.clone()).await.expect("said"), (number, "ada".into()));
        // No waiting: the event arrives before the response of the call.
        let event = futures_util::FutureExt::now_or_never(said.next()).expect("no wait");
        assert_eq!(event.expect("an event").expect("readable"), Said { number, text });
    }
    let outside = engine.get::<Room>("lobby");
    // Without the connection the caller has no name.
    assert_eq!(
        outside.say("from outside".into()).await.expect("said").1,
        "nobody"
    );
    assert_eq!(said.next().await.expect("an event").expect("readable").number, 6);
}

#[tokio::test(start_paused = true)]
async fn connect_and_subscribe_refusals_have_reasons_and_on_disconnect_runs_once() {
    let engine = Engine::start(registry());
    let outside = &engine;
    let refused = room_of(outside, "mallory")
        .connect()
        .await
        .err()
        .expect("a refusal");
    assert!(refused.is("user", "forbidden"), "{refused}");

    let ada = room_of(outside, "ada").connect().await.expect("a connection");
    let refused = ada.on::<Secret>().await.err().expect("a refusal");
    assert!(refused.message().contains("secret"), "{refused}");
    drop(ada);
    let log = || async { outside.get::<Room>("lobby").log().await.expect("a log") };
    eventually("ada left", || async { log().await == ["-ada"] }).await;

    let bob = room_of(outside, "bob").connect().await.expect("a connection");
    let mut said = bob.on::<Said>().await.expect("a subscription");
    assert_eq!(
        outside
            .get::<Room>("lobby")
            .kick("too loud".into())
            .await
            .expect("kicked"),
        1
    );
    let ended = timeout(PATIENCE, bob.ended()).await.expect("in time");
    assert!(
        ended.is("actor", "connection_closed") && ended.message() == "too loud",
        "{ended}"
    );
    assert!(said.next().await.is_none(), "events end with the connection");
    assert!(bob.say("late".into()).await.is_err(), "calls over it, too");
    eventually("bob left", || async { log().await == ["-ada", "-bob"] }).await;
}

#[tokio::test(start_paused = true)]
async fn unread_event_holds_up_neither_answers_nor_other_readers() {
    let engine = Engine::start(registry());
    let ada = room_of(&engine, "ada").connect().await.expect("a connection");
    let unread = ada.on::<Said>().await.expect("a subscription");
    let lines = 1500;
    for _ in 0..lines {
        timeout(PATIENCE, ada.say("x".into()))
            .await
            .expect("in time")
            .expect("said");
    }
    // All pending events are still available and in order.
    let mut unread = unread;
    for number in 1..=lines {
        let event = timeout(PATIENCE, unread.next()).await.expect("in time");
        assert_eq!(event.expect("an event").expect("readable").number, number);
    }
}

#[tokio::test(start_paused = true)]
async fn actor_subscribes_to_the_events_of_another() {
    let engine = Engine::start(registry());
    let outside = &engine;
    let clerk = outside.get::<Clerk>("c");
    clerk.follow("lobby".into()).await.expect("followed");
    eventually("the clerk listens", || async {
        clerk.heard().await.expect("heard") == [0]
    })
    .await;
    for _ in 0..3 {
        outside
            .get::<Room>("lobby")
            .say("hello".into())
            .await
            .expect("said");
    }
    eventually("the clerk heard it", || async {
        clerk.heard().await.expect("heard") == [0, 1, 2, 3]
    })
    .await;
}
