//! Feeds: the events of connections to actors in another region.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::time::Duration;

use bytes::BytesMut;
use clinch::prelude::*;
use clinch_client::FeedFrame;
use clinch_engine_tests::actors::visited::Room;
use clinch_engine_tests::socket::{Socket, target};
use clinch_transport::{Exchange, PeerId};
use clinch_types::{
    CallError, CallOp, CallReply, CallRequest, ConnId, NodeId, Polled, RegionHint, RegionId, RequestId,
    Target, codec, kind,
};
use serde_json::json;
use tokio::sync::Mutex;
use tokio::time::Instant;

use super::basics::{ROUND_TRIP, World};
use crate::common::{PATIENCE, RawClient, TestCluster, eventually, request_for};

/// Bytes of items that the owner sends without an acknowledgement. One turn more may follow.
const LIMIT: usize = 256 << 10;

fn rooms() -> Registry {
    Registry::new().actor::<Room>()
}

/// Lets Bob say something in a room in region `us`, near him. Returns after the commit.
async fn say(world: &World, text: impl ToString) {
    let room = world.cluster.node(1).cluster().get::<Room>("a");
    let bob = room.with_params(json!({ "user": "bob" }));
    bob.say(text.to_string()).await.expect("an answer");
}

/// A connection of Amy from region `eu` to that room. She listens.
async fn amy(world: &World) -> Socket {
    world.add_us().await;
    eventually("the node of `us` knows that its region has shards", || async {
        let (_, homes) = world.cluster.node(1).cluster().router().maps();
        homes.has_shards_in(RegionId(1))
    })
    .await;
    say(world, "nothing").await;
    let amy = Socket::open(world.cluster.node(0).cluster(), &target("room", "a"), "amy").await;
    let mut amy = amy.expect("a connection");
    amy.subscribe("said").await.expect("a subscription");
    assert_eq!(amy.next().await, ["said:welcome amy, 1 here"]);
    assert!(matches!(&amy.actor, Target::Id(room) if room.region() == RegionId(1)));
    amy
}

#[tokio::test(flavor = "multi_thread")]
async fn events_reach_another_region_in_half_a_round_trip() {
    const EVENTS: usize = 20;
    let world = World::start(2, rooms()).await;
    let (mut said, amy) = (0, Mutex::new(amy(&world).await));
    // On a busy machine, single events take longer. If a gateway asked after each answer, most of them would.
    eventually("most events wait for no question of the gateway", || {
        let (first, world, amy) = (said, &world, &amy);
        said += EVENTS;
        async move {
            let speak = async {
                let mut committed = Vec::new();
                for number in first..first + EVENTS {
                    say(world, number).await;
                    committed.push(Instant::now());
                }
                committed
            };
            let listen = async {
                let (mut amy, mut arrived) = (amy.lock().await, Vec::new());
                while arrived.len() < EVENTS {
                    let texts = amy.next().await;
                    arrived.extend(texts.into_iter().map(|text| (text, Instant::now())));
                }
                arrived
            };
            let (committed, arrived) = tokio::join!(speak, listen);
            let mut fast = 0;
            for ((number, committed), (text, arrived)) in (first..).zip(committed).zip(arrived) {
                assert_eq!(text, format!("said:{number}"));
                fast += usize::from(arrived < committed + ROUND_TRIP * 3 / 4);
            }
            fast >= EVENTS * 3 / 4
        }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn g8_no_event_is_lost_or_doubled_when_the_link_between_regions_breaks() {
    let world = World::start(2, rooms()).await;
    let mut amy = amy(&world).await;
    let far = world.cluster.node(0).cluster();
    let speak = async {
        let said = Cell::new(0);
        for is_cut in [false, true, false, true, false] {
            world.set_cut(is_cut);
            // A feed goes on after a cut that is shorter than the life of its connection.
            eventually("the connection between the nodes is as it should be", || async {
                said.set(said.get() + 1);
                say(&world, said.get()).await;
                let log = far.get::<Room>("a").log().timeout(Duration::from_millis(500));
                match log.await {
                    Ok(_) => !is_cut,
                    Err(error) => is_cut && error.to_string().contains("there is no connection to it"),
                }
            })
            .await;
        }
        say(&world, "the end").await;
        said.get()
    };
    let listen = async {
        let mut heard: Vec<String> = Vec::new();
        while heard.last().is_none_or(|text| text != "said:the end") {
            heard.extend(amy.next().await);
        }
        heard
    };
    let both = async { tokio::join!(speak, listen) };
    let (said, mut heard) = tokio::time::timeout(PATIENCE * 2, both).await.expect("the end");
    heard.pop();
    let all: Vec<String> = (1..=said).map(|number| format!("said:{number}")).collect();
    assert_eq!(heard, all);
}

/// The gateway's side of a feed. It acknowledges only what the test says.
struct Gateway {
    feed: Exchange,
    buffer: BytesMut,
    /// The versions and sizes of the items of each connection.
    items: BTreeMap<ConnId, Vec<(u64, usize)>>,
}

impl Gateway {
    async fn open(cluster: &TestCluster, client: &RawClient) -> Self {
        let (transport, owner) = (client.transport(), NodeId(1));
        transport.set_route(PeerId::Node(owner), cluster.node(0).address().to_string());
        let feed = transport.exchange(owner, kind::FEED, Default::default(), PATIENCE);
        Self {
            feed: feed.await.expect("a feed"),
            buffer: BytesMut::new(),
            items: BTreeMap::new(),
        }
    }

    /// Polls with the acknowledgement of everything up to `seen`.
    async fn poll(&mut self, socket: &Socket, seen: u64) {
        let (conn, epoch) = (socket.conn, socket.epoch);
        let poll = CallRequest {
            target: socket.actor.clone(),
            op: CallOp::Poll { conn, seen, epoch },
            ..request_for("", "", (), RequestId::default())
        };
        let body = codec::encode(&(None::<RegionHint>, poll)).expect("a poll").into();
        let attempt = 1;
        let frame = FeedFrame { conn, attempt, body };
        self.feed.out.write(frame.encode()).await.expect("an open feed");
    }

    /// Waits for the next answer about any connection. Returns the connection, and the version of the last item.
    async fn receive(&mut self) -> (ConnId, Option<u64>) {
        let frame = loop {
            if let Some(frame) = FeedFrame::take(&mut self.buffer).expect("a frame") {
                break frame;
            }
            let read = tokio::time::timeout(PATIENCE, self.feed.input.read()).await;
            let bytes = read.expect("an answer").expect("an open feed");
            self.buffer.extend_from_slice(&bytes.expect("an open feed"));
        };
        let answer: Result<CallReply, CallError> = codec::decode(&frame.body).expect("an answer");
        let polled: Polled = codec::decode(&answer.expect("items").output).expect("items");
        let items = self.items.entry(frame.conn).or_default();
        for (version, item) in polled.items {
            // The owner may repeat items that are on the way.
            if items.last().is_none_or(|(last, _)| version > *last) {
                let size = codec::encode(&item).expect("an item").len();
                items.push((version, size));
            }
        }
        (frame.conn, items.last().map(|(version, _)| *version))
    }

    /// The items of a connection, and their size.
    fn received(&self, socket: &Socket) -> (usize, usize) {
        let items = self.items.get(&socket.conn).into_iter().flatten();
        items.fold((0, 0), |(count, bytes), (_, size)| (count + 1, bytes + size))
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_owner_stops_to_send_when_a_gateway_acknowledges_nothing() {
    const EVENTS: usize = 40;
    const SIZE: usize = 50 << 10;
    let cluster = TestCluster::start(1, rooms()).await;
    let (room, way) = (target("room", "a"), cluster.node(0).cluster());
    let bob = Socket::open(way, &room, "bob").await.expect("a connection");
    let slow = Socket::open(way, &room, "slow").await.expect("a connection");
    let fast = Socket::open(way, &room, "fast").await.expect("a connection");
    for socket in [&slow, &fast] {
        socket.subscribe("said").await.expect("a subscription");
    }
    let client = RawClient::new(&cluster);
    let mut gateway = Gateway::open(&cluster, &client).await;
    gateway.poll(&slow, 0).await;
    gateway.poll(&fast, 0).await;
    // Each connection begins with a greeting.
    while gateway.received(&fast).0 == 0 {
        gateway.receive().await;
    }
    for _ in 0..EVENTS {
        let before = gateway.received(&fast).0;
        bob.act("say", ("x".repeat(SIZE),)).await.expect("an answer");
        while gateway.received(&fast).0 <= before {
            if let (conn, Some(last)) = gateway.receive().await
                && conn == fast.conn
            {
                gateway.poll(&fast, last).await;
            }
        }
    }
    let (_, bytes) = gateway.received(&slow);
    assert!(bytes > LIMIT / 2, "only {bytes} bytes have come");
    assert!(bytes < LIMIT + 2 * SIZE, "{bytes} bytes have come");
    // Each acknowledgement makes room for more.
    while gateway.received(&slow).0 <= EVENTS {
        let last = gateway.items[&slow.conn].last().expect("an item").0;
        gateway.poll(&slow, last).await;
        while gateway.receive().await.1 <= Some(last) {}
    }
    assert_eq!(gateway.received(&slow).0, gateway.received(&fast).0);
}
