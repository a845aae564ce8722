//! Relays: one poll for all connections of a gateway to an actor.

use std::time::Duration;

use clinch_engine_tests::Engine;
use clinch_engine_tests::actors::visited::Room;
use clinch_engine_tests::prelude::*;
use clinch_engine_tests::socket::{Socket, refusal, shown, target};
use clinch_shard::memory::Pressure;
use clinch_types::relay::{Change, Changed, Member, Relayed};
use clinch_types::{CallOp, ConnItem, codec};

fn registry() -> Registry {
    Registry::new().actor::<Room>()
}

/// Connections that have read their welcome, and listen.
async fn listeners(engine: &Engine, count: usize) -> Vec<Socket> {
    let mut sockets = Vec::new();
    for number in 0..count {
        let mut socket = Socket::open(engine, &target("room", "a"), &number.to_string())
            .await
            .unwrap();
        socket.next().await;
        socket.subscribe("said").await.unwrap();
        sockets.push(socket);
    }
    sockets
}

/// A relay is polled like a connection.
async fn relay_of(sockets: &[Socket]) -> Socket {
    let joined = (0..).zip(sockets).map(
        |(
            number,
            &Socket {
                conn, seen, epoch, ..
            },
        )| Member {
            number,
            conn,
            seen,
            epoch,
        },
    );
    let change = Change {
        relay: None,
        joined: joined.collect(),
        left: Vec::new(),
    };
    let mut relay = sockets[0].clone();
    let reply = relay.op(CallOp::Relay(Box::new(change))).await.unwrap();
    (relay.conn, relay.seen, relay.epoch) = (
        codec::decode::<Changed>(&reply.output).unwrap().relay,
        0,
        reply.meta.epoch,
    );
    relay
}

async fn next(relay: &mut Socket) -> Vec<String> {
    let show = |(_, item)| {
        let ConnItem::Message { data, .. } = item else {
            panic!("{item:?}")
        };
        let Relayed { item, to, .. } = codec::decode(&data).unwrap();
        format!("{} {:?}", shown(item), Vec::from_iter(to.ranges()))
    };
    relay.poll().await.unwrap().into_iter().map(show).collect()
}

#[tokio::test(start_paused = true)]
async fn relay_has_each_event_once_with_its_audience_and_so_has_that_of_the_next_owner() {
    let engine = Engine::start(registry());
    let mut sockets = listeners(&engine, 20).await;
    let mut relay = relay_of(&sockets).await;
    let (_, first) = sockets[0].act("say", ("all",)).await.unwrap();
    sockets[9].listen("said", false).await.unwrap();
    sockets[4].act("sayToOthers", ("some",)).await.unwrap();
    let some = "said:some [0..=3, 5..=8, 10..=19]";
    assert_eq!(next(&mut relay).await, ["said:all [0..=19]", some]);

    engine.restart(registry()).await;
    assert_eq!(refusal(relay.poll().await), "actor.connection_ended");
    sockets[0].seen = first;
    assert_eq!(
        next(&mut relay_of(&sockets).await).await,
        ["said:all [1..=19]", some]
    );
}

#[tokio::test(start_paused = true)]
async fn relay_keeps_its_members_open_until_they_leave_or_their_gateway_is_silent() {
    let engine = Engine::start(registry());
    let sockets = listeners(&engine, 2).await;
    let mut relay = relay_of(&sockets).await;
    let change = Change {
        relay: Some((relay.conn, relay.epoch)),
        joined: Vec::new(),
        left: vec![1],
    };
    relay.op(CallOp::Relay(Box::new(change))).await.unwrap();
    for _ in 0..5 {
        assert!(next(&mut relay).await.is_empty());
    }
    let log = async || engine.get::<Room>("a").log().await.unwrap();
    assert_eq!(log().await, ["+0", "+1", "-1"]);
    tokio::time::sleep(Duration::from_secs(7)).await;
    assert_eq!(log().await, ["+0", "+1", "-1", "-0"]);
}

#[tokio::test(start_paused = true)]
async fn relay_ends_when_a_late_request_takes_one_of_its_members() {
    let engine = Engine::start(registry());
    let sockets = listeners(&engine, 2).await;
    let mut relay = relay_of(&sockets).await;
    relay_of(&sockets[..1]).await;
    assert_eq!(refusal(relay.poll().await), "actor.connection_ended");
}

#[tokio::test(start_paused = true)]
async fn owner_without_memory_refuses_further_connections_and_serves_the_open_ones() {
    let engine = Engine::start(registry());
    let sockets = listeners(&engine, 64).await;
    engine.set_pressure(Pressure::Full);
    let error = Socket::open(&engine, &target("room", "a"), "late")
        .await
        .err()
        .unwrap();
    assert!(error.to_string().contains("no further connection"), "{error}");
    sockets[0].act("say", ("hello",)).await.unwrap();
}

/// A room without hooks, which fills quickly.
#[derive(Default, serde::Serialize, serde::Deserialize)]
struct Hall {}

#[clinch::actor(name = "hall")]
impl Hall {
    #[action]
    fn nothing(&self) {}
}

#[tokio::test(start_paused = true)]
async fn full_room_admits_as_many_clients_as_a_dead_gateway_had_also_at_its_next_owner() {
    let engine = Engine::start(Registry::new().actor::<Hall>());
    let (open, mut sockets) = (
        async || Socket::open(&engine, &target("hall", "a"), "x").await,
        Vec::new(),
    );
    for _ in 0..clinch_types::limits::CONNS_MAX {
        sockets.push(open().await.unwrap());
    }
    let mut dead = relay_of(&sockets[..3]).await;
    tokio::spawn(async move { dead.poll().await });
    for _owner in 0..2 {
        let (mut alive, began) = (relay_of(&sockets[3..]).await, tokio::time::Instant::now());
        tokio::spawn(async move { while alive.poll().await.is_ok() {} });
        tokio::time::sleep(Duration::from_millis(100)).await;
        for _ in 0..3 {
            open().await.unwrap();
        }
        assert_eq!(refusal(open().await), "actor.too_many_connections");
        assert!(began.elapsed() < Duration::from_secs(1));
        engine.take_over_again();
    }
}
