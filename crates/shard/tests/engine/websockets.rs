//! Connections from outside the cluster: admission, and the content and order of deliveries.

use std::time::Duration;

use clinch::{Caller, OutgoingCall};
use clinch_engine_tests::actors::visited::{Raw, Room};
use clinch_engine_tests::prelude::*;
use clinch_engine_tests::socket::{Socket, outgoing, params, refusal, shown, target};
use clinch_engine_tests::{Engine, eventually};
use clinch_types::{
    CallOp, ClientContext, ConnKind, HttpBody, HttpReply, HttpRequest, Polled, Target, codec, limits,
};
use serde_json::json;

fn registry() -> Registry {
    Registry::new().actor::<Room>().actor::<Raw>()
}

async fn log(engine: &Engine, key: &str) -> Vec<String> {
    engine.get::<Room>(key).log().await.expect("the log")
}

#[tokio::test(start_paused = true)]
async fn connection_is_admitted_by_its_actor_and_gets_the_events_it_subscribed_to() {
    let engine = Engine::start(registry());
    let room = target("room", "a");
    let mut amy = Socket::open(&engine, &room, "amy").await.unwrap();
    assert_eq!(amy.next().await, ["said:welcome amy, 1 here"]);
    let mut bob = Socket::open(&engine, &room, "bob").await.unwrap();
    assert_eq!(bob.next().await, ["said:welcome bob, 2 here"]);
    amy.subscribe("said").await.unwrap();

    let (count, after) = bob.act("say", ("hello",)).await.unwrap();
    assert_eq!(count, 1);
    assert_eq!(bob.act("say", ("again",)).await.unwrap().0, 2);
    assert_eq!(amy.take(2).await, ["said:hello", "said:again"]);
    assert!(amy.seen > after, "an event is under the number of its turn");
    // Bob has no subscription, so he receives no broadcast. Events that are sent to him alone still arrive.
    bob.act("sayToOthers", ("psst",)).await.unwrap();
    assert_eq!(amy.next().await, ["said:psst"]);
    amy.act("sayToOthers", ("not to me",)).await.unwrap();
    amy.act("say", ("to me",)).await.unwrap();
    assert_eq!(amy.next().await, ["said:to me"]);
    assert_eq!(amy.act("users", ()).await.unwrap().0, json!(["amy", "bob"]));

    bob.leave().await;
    assert_eq!(amy.act("users", ()).await.unwrap().0, json!(["amy"]));
    assert_eq!(log(&engine, "a").await, ["+amy", "+bob", "-bob"]);
    assert_eq!(refusal(bob.act("users", ()).await), "actor.connection_ended");
    assert_eq!(refusal(bob.poll().await), "actor.connection_ended");
    bob.leave().await;
    assert_eq!(
        log(&engine, "a").await,
        ["+amy", "+bob", "-bob"],
        "the hook ran once"
    );
}

#[tokio::test(start_paused = true)]
async fn refused_connection_leaves_no_trace() {
    let engine = Engine::start(registry());
    let room = target("room", "a");
    let refused = |user: &'static str| {
        let (engine, room) = (&engine, &room);
        async move { refusal(Socket::open(engine, room, user).await) }
    };
    assert_eq!(refused("mallory").await, "user.forbidden");
    assert_eq!(refused("unwelcome").await, "user.not_welcome");
    assert_eq!(refused("bearer").await, "user.unauthorized");
    let open = |headers| Socket::open_with(&engine, &room, params("bearer"), ConnKind::Events, headers);
    open(vec![("authorization".into(), "Bearer sesame".into())])
        .await
        .unwrap();
    let nothing = Socket::open_with(&engine, &room, None, ConnKind::Events, Vec::new()).await;
    assert_eq!(refusal(nothing), "actor.invalid_request");
    let raw = Socket::open_with(&engine, &room, params("amy"), ConnKind::Raw, Vec::new()).await;
    assert_eq!(refusal(raw), "handler.websocket_not_defined");
    assert_eq!(log(&engine, "a").await, ["+bearer"]);
}

#[tokio::test(start_paused = true)]
async fn g4_g6_events_of_a_failed_turn_reach_no_connection() {
    let engine = Engine::start(registry());
    let mut amy = Socket::open(&engine, &target("room", "a"), "amy").await.unwrap();
    amy.subscribe("said").await.unwrap();
    amy.next().await;
    assert_eq!(refusal(amy.act("sayAndFail", ("never",)).await), "user.no");
    let (_, after) = amy.act("say", ("this",)).await.unwrap();
    assert_eq!(amy.next().await, ["said:this"]);
    assert_eq!(amy.seen, after, "the answer names the event of its turn");
    assert_eq!(refusal(amy.subscribe("secret").await), "auth.forbidden");
}

#[tokio::test(start_paused = true)]
async fn repeated_subscriptions_do_not_keep_others_from_writing() {
    let engine = Engine::start(registry());
    let mut amy = Socket::open(&engine, &target("room", "a"), "amy").await.unwrap();
    // More than the turns of a batch.
    for _ in 0..600 {
        amy.subscribe("said").await.unwrap();
    }
    amy.next().await;
    amy.act("say", ("this",)).await.unwrap();
    assert_eq!(amy.next().await, ["said:this"]);
}

#[tokio::test(start_paused = true)]
async fn call_without_a_socket_is_a_connection_for_its_duration() {
    let engine = Engine::start(registry());
    let once = |user: &str, action: &str| {
        let op = CallOp::Action {
            name: action.into(),
            args: clinch::encode(&("hi",)).expect("arguments"),
        };
        let routed = OutgoingCall {
            params: params(user),
            client: Some(Box::default()),
            ..outgoing(target("room", "a"), op)
        };
        engine.call(routed)
    };
    let reply = once("amy", "say").await.unwrap();
    assert_eq!(clinch::decode::<u32>("the count", &reply.output).unwrap(), 1);
    let reply = once("bob", "users").await.unwrap();
    assert_eq!(
        clinch::decode::<Vec<String>>("users", &reply.output).unwrap(),
        ["bob"]
    );
    assert_eq!(refusal(once("mallory", "say").await), "user.forbidden");
    assert_eq!(log(&engine, "a").await, ["+amy", "-amy", "+bob", "-bob"]);
    // Calls of other actors and of Rust clients do not create a connection.
    assert!(engine.get::<Room>("a").users().await.unwrap().is_empty());
}

#[tokio::test(start_paused = true)]
async fn disconnect_has_a_reason_and_destroy_closes_all_connections() {
    let engine = Engine::start(registry());
    let room = target("room", "a");
    let mut amy = Socket::open(&engine, &room, "amy").await.unwrap();
    let mut bob = Socket::open(&engine, &room, "bob").await.unwrap();
    amy.next().await;
    bob.next().await;
    amy.subscribe("left").await.unwrap();
    assert_eq!(amy.act("kick", ("bob", "too loud")).await.unwrap().0, 1);
    assert_eq!(amy.act("users", ()).await.unwrap().0, json!(["amy"]));
    assert_eq!(bob.next().await, ["close:1000:too loud"]);
    assert_eq!(amy.next().await, ["left:bob"]);
    assert_eq!(amy.act("kick", ("bob", "again")).await.unwrap().0, 0);
    assert_eq!(log(&engine, "a").await, ["+amy", "+bob", "-bob"]);
    amy.act("end", ()).await.unwrap();
    assert_eq!(amy.next().await, ["close:1000:"]);
    assert_eq!(refusal(amy.poll().await), "actor.connection_ended");
}

#[tokio::test(start_paused = true)]
async fn sleeping_actor_keeps_its_connections_and_a_message_wakes_it() {
    let engine = Engine::start(registry());
    let mut amy = Socket::open(&engine, &target("room", "a"), "amy").await.unwrap();
    amy.subscribe("said").await.unwrap();
    amy.next().await;
    assert_eq!(amy.act("say", ("one",)).await.unwrap().0, 1);
    let Target::Id(id) = amy.actor else { panic!() };
    amy.next().await;
    // Polling for events does not keep the actor awake.
    let (conn, seen, epoch) = (amy.conn, amy.seen, amy.epoch);
    let poll = || outgoing(amy.actor.clone(), CallOp::Poll { conn, seen, epoch });
    let waiting = engine.call(poll());
    tokio::pin!(waiting);
    let asleep = eventually("the actor sleeps", || async { !engine.awake(id).await });
    tokio::select! {
        () = asleep => {}
        answer = &mut waiting => panic!("an unexpected item: {answer:?}"),
    }
    assert_eq!(
        amy.act("say", ("two",)).await.unwrap().0,
        2,
        "its state is unchanged"
    );
    let polled: Polled = codec::decode(&waiting.await.unwrap().output).unwrap();
    assert_eq!(
        polled
            .items
            .into_iter()
            .map(|(_, item)| shown(item))
            .collect::<Vec<_>>(),
        ["said:two"]
    );
}

#[tokio::test(start_paused = true)]
async fn connection_whose_gateway_is_silent_is_ended_and_a_stuck_hook_delays_no_other_one() {
    let engine = Engine::start(registry());
    let room = target("room", "a");
    let _silent = Socket::open(&engine, &room, "silent").await.unwrap();
    let stuck = Socket::open(&engine, &room, "stuck").await.unwrap();
    stuck.leave().await;
    let mut amy = Socket::open(&engine, &room, "amy").await.unwrap();
    amy.subscribe("left").await.unwrap();
    assert_eq!(amy.act("users", ()).await.unwrap().0, json!(["amy", "silent"]));
    amy.next().await;
    assert_eq!(amy.next().await, ["left:silent"]);
    assert_eq!(amy.act("users", ()).await.unwrap().0, json!(["amy"]));
}

#[tokio::test(start_paused = true)]
async fn raw_sockets_and_raw_requests_reach_their_actor() {
    let engine = Engine::start(registry());
    let target = target("raw", "a");
    let mut socket = Socket::open_with(&engine, &target, None, ConnKind::Raw, Vec::new())
        .await
        .unwrap();
    assert_eq!(socket.next().await, ["text:welcome to /websocket/x?y=1"]);
    let conn = socket.conn;
    let message = |text, data: &[u8]| CallOp::Message {
        conn,
        text,
        data: data.to_vec(),
    };
    socket.op(message(true, b"hi")).await.unwrap();
    socket.op(message(false, &[1, 2])).await.unwrap();
    assert_eq!(socket.take(2).await, ["text:HI", "bytes:[2, 1]"]);
    assert_eq!(refusal(socket.op(message(true, b"fail")).await), "user.bad");
    assert_eq!(
        refusal(socket.op(message(true, &[0xff])).await),
        "actor.invalid_request"
    );
    let long = vec![b'x'; limits::RAW_MESSAGE_MAX + 1];
    assert_eq!(
        refusal(socket.op(message(false, &long)).await),
        "actor.invalid_request"
    );
    socket.op(message(true, b"bye")).await.unwrap();
    assert_eq!(socket.next().await, ["close:4001:bye now"]);

    let request = |uri: &str| {
        let request = HttpRequest {
            method: "POST".into(),
            uri: uri.into(),
            body: HttpBody::Whole(b"abc".to_vec()),
        };
        let headers = vec![("x-test".into(), "1".into())];
        let routed = OutgoingCall {
            client: Some(Box::new(ClientContext {
                headers,
                ..ClientContext::default()
            })),
            ..outgoing(target.clone(), CallOp::Http(Box::new(request)))
        };
        engine.call(routed)
    };
    let reply: HttpReply = codec::decode(&request("/p?q=1").await.unwrap().output).unwrap();
    assert_eq!(
        (reply.status, reply.body),
        (201, HttpBody::Whole(b"POST /p?q=1 1 3".to_vec()))
    );
    assert!(reply.headers.contains(&("x-hits".into(), b"1".to_vec())));
    assert_eq!(refusal(request("/fail").await), "user.nope");
    assert_eq!(engine.get::<Raw>("a").hits().await.unwrap(), 1);
}

#[tokio::test(start_paused = true)]
async fn close_reason_reaches_a_client_that_polls_early() {
    let engine = Engine::start(registry());
    for round in 0..40 {
        let mut socket = Socket::open_with(&engine, &target("raw", "a"), None, ConnKind::Raw, Vec::new())
            .await
            .unwrap();
        let (conn, text, data) = (socket.conn, true, b"bye".to_vec());
        let bye = outgoing(socket.actor.clone(), CallOp::Message { conn, text, data });
        // The poll runs while the turn that closes the socket is not committed yet.
        let (sent, told) = tokio::join!(engine.call(bye), socket.take(2));
        sent.unwrap();
        assert_eq!(told[1], "close:4001:bye now", "{round}");
    }
}

#[tokio::test(start_paused = true)]
async fn subscriptions_and_parameters_are_bounded_and_the_error_names_both_numbers() {
    let engine = Engine::start(registry());
    let room = target("room", "a");
    let amy = Socket::open(&engine, &room, "amy").await.unwrap();
    for number in 0..limits::SUBSCRIPTIONS_MAX {
        amy.subscribe(&format!("event-{number}")).await.unwrap();
    }
    amy.subscribe("event-0").await.unwrap();
    assert_eq!(
        refusal(amy.subscribe("one-more").await),
        "actor.too_many_subscriptions"
    );
    let long = "x".repeat(limits::EVENT_NAME_MAX + 1);
    assert_eq!(refusal(amy.subscribe(&long).await), "actor.invalid_request");
    let user = "x".repeat(limits::STORED_PARAMS_MAX);
    let error = Socket::open(&engine, &room, &user)
        .await
        .err()
        .expect("a refusal");
    assert!(
        error.message().contains(&limits::STORED_PARAMS_MAX.to_string()),
        "{error}"
    );
}

#[tokio::test(start_paused = true)]
async fn slow_reader_is_closed_with_a_reason() {
    let engine = Engine::start(registry());
    let room = target("room", "a");
    let mut slow = Socket::open(&engine, &room, "slow").await.unwrap();
    slow.subscribe("said").await.unwrap();
    slow.next().await;
    let mut quick = Socket::open(&engine, &room, "quick").await.unwrap();
    quick.next().await;
    // The next poll acknowledges the received items.
    let asked = tokio::time::timeout(Duration::from_millis(100), quick.poll()).await;
    assert!(asked.is_err(), "{asked:?}");
    let text = "x".repeat(512 << 10);
    let mut told = 0;
    while quick.act("users", ()).await.unwrap().0 == json!(["quick", "slow"]) {
        quick.act("say", (text.as_str(),)).await.unwrap();
        told += 1;
        assert!(told < 40, "the slow connection is never closed");
    }
    assert!(told > 4, "closed after {told} events");
    let items = slow.next().await;
    assert_eq!(items, ["close:1013:too slow: too many events were waiting"]);
}

#[tokio::test(start_paused = true)]
async fn reader_is_not_closed_for_the_messages_of_others() {
    let engine = Engine::start(registry());
    let mut sockets = Vec::new();
    for _ in 0..24 {
        let mut socket = Socket::open_with(&engine, &target("raw", "a"), None, ConnKind::Raw, Vec::new())
            .await
            .unwrap();
        socket.next().await;
        let (conn, text, data) = (socket.conn, true, vec![b'a'; 500_000]);
        socket.op(CallOp::Message { conn, text, data }).await.unwrap();
        sockets.push(socket);
    }
    for mut socket in sockets {
        let items = socket.next().await;
        assert!(items[0].starts_with("text:AAA"), "{items:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn reader_gets_the_small_events_of_thousands_of_turns_between_two_polls() {
    let engine = Engine::start(registry());
    let room = target("room", "a");
    let mut far = Socket::open(&engine, &room, "far").await.unwrap();
    far.subscribe("said").await.unwrap();
    far.next().await;
    let near = Socket::open(&engine, &room, "near").await.unwrap();
    for n in 0..3000 {
        near.act("say", [n.to_string()]).await.unwrap();
    }
    let heard = far.take(3000).await;
    assert_eq!(heard, Vec::from_iter((0..3000).map(|n| format!("said:{n}"))));
}

#[tokio::test(start_paused = true)]
async fn inspect_shows_state_connections_and_queues() {
    let engine = Engine::start(registry());
    let room = target("room", "a");
    let amy = Socket::open(&engine, &room, "amy").await.unwrap();
    amy.subscribe("said").await.unwrap();
    let rooms = engine.get::<Room>("a");
    rooms.queue::<u32>("later").push(7).await.unwrap();
    let reply = engine.call(outgoing(room, CallOp::Inspect)).await.unwrap();
    let shown: serde_json::Value = clinch::decode("the actor", &reply.output).unwrap();
    assert_eq!(shown["state"], json!({"log": ["+amy"]}));
    let conn = &shown["connections"][0];
    assert_eq!(conn["id"], amy.conn.to_string());
    assert_eq!(conn["details"]["state"], json!({"user": "amy", "said": 0}));
    assert_eq!(conn["details"]["subscriptions"], json!(["said"]));
    assert_eq!(
        (&shown["queue"]["size"], &shown["queue"]["messages"][0]["name"]),
        (&json!(1), &json!("later"))
    );
}
