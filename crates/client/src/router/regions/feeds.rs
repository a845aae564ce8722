//! Feeds: the items of connections to actors in other regions, as this process receives them.
//!
//! A poll is repeated after each answer. Over a long link, an item that is committed in between waits for the next poll. In a feed, the
//! owner sends each item when it is committed. Each node in another region has one feed, for all connections of this process. Polls are
//! answered from it, so gateways and Rust clients poll near and far owners in the same way.
//!
//! Invariant: a feed has all items of a connection after the last acknowledged version, in order. If one may be missing, the feed forgets
//! the connection, and the next poll asks the owner for all of them.
//! Not here: finding the owner, and retries (`router`); the owner's side (crate `clinch`).

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use clinch_transport::{Dest, InStream, OutStream, Transport, TransportError};
use clinch_types::{
    ActorError, CallError, CallMeta, CallOp, CallReply, CallRequest, ConnId, ConnItem, Epoch, NodeId, Polled,
    codec, kind, wire,
};
use parking_lot::Mutex;
use tokio::sync::{Notify, oneshot};
use tokio::time::Instant;

use crate::feed_frame::FeedFrame;
use crate::router::Router;
use crate::router::failure::{Attempt, Failure};

/// How long a feed waits for a connection to its node.
const OPEN_MAX: Duration = Duration::from_secs(5);
/// How long polls do without a feed after there was no room for one.
const REFUSED_MAX: Duration = Duration::from_secs(60);

type Answer = Result<CallReply, CallError>;

/// The feeds of a router.
#[derive(Default)]
pub(crate) struct Feeds(Arc<Mutex<Table>>);

#[derive(Default)]
struct Table {
    feeds: BTreeMap<NodeId, Feed>,
    /// When the connections to nodes had no stream left for a feed. It counts until the node connects again, and at most for
    /// [`REFUSED_MAX`].
    refused: BTreeMap<NodeId, Instant>,
    /// The number of the last attempt to follow a connection.
    attempts: u64,
}

/// The feed from one node.
#[derive(Default)]
struct Feed {
    followed: BTreeMap<ConnId, Followed>,
    /// The latest poll of each connection, until it is sent.
    polls: BTreeMap<ConnId, Bytes>,
    /// Fires when there is a poll to send, or no connection left.
    changed: Arc<Notify>,
}

/// A connection whose items come from a feed.
struct Followed {
    attempt: u64,
    /// The version of the last item that has arrived.
    last: u64,
    /// The items that are not acknowledged.
    items: Vec<(u64, ConnItem)>,
    /// The actor and the epoch of the owner's last answer.
    latest: Option<(CallMeta, Epoch)>,
    /// The poll that waits for items.
    waiting: Option<oneshot::Sender<Answer>>,
}

/// A poll for the items of a connection to a far actor.
pub(crate) struct FarPoll {
    conn: ConnId,
    seen: u64,
    body: Bytes,
}

/// Why a feed has ended.
enum End {
    /// It has no connection left, and is removed.
    Unused,
    /// The connection has no stream left for it. Then polls do without a feed.
    NoRoom,
    /// The exchange could not begin or has ended, or the node shows no sign of life.
    Lost(String),
}

impl Router {
    /// Whether the request is a poll that this node can answer with a feed.
    pub(crate) fn far_poll(&self, node: NodeId, request: &CallRequest) -> Option<FarPoll> {
        let CallOp::Poll { conn, seen, .. } = request.op else {
            return None;
        };
        if !self.is_in_other_region(node) || self.refuses_feeds(node) {
            return None;
        }
        let body = codec::encode(&wire::with_hint(request)).ok()?.into();
        Some(FarPoll { conn, seen, body })
    }

    /// Waits for items in the feed of a node. `None` if there is no room for a feed.
    pub(crate) async fn poll_feed(&self, node: NodeId, poll: FarPoll, deadline: Instant) -> Option<Attempt> {
        let answer = self.inner.feeds.poll(&self.inner.transport, node, poll);
        Some(match tokio::time::timeout_at(deadline, answer).await {
            Ok(Ok(answer)) => Ok(answer.into()),
            Ok(Err(_)) if self.refuses_feeds(node) => return None,
            Ok(Err(_)) => {
                let (peer, reason) = (Dest::Node(node), "the feed of events has ended".to_owned());
                Err(Failure::of_transport(
                    &self.inner.known,
                    node,
                    TransportError::NotSent { peer, reason },
                ))
            }
            Err(_) => Err(Failure::from(CallError::Perhaps {
                reason: format!("node {node}: no events before the timeout"),
            })),
        })
    }

    fn refuses_feeds(&self, node: NodeId) -> bool {
        let Some(refused) = self.inner.feeds.0.lock().refused.get(&node).copied() else {
            return false;
        };
        let (age, ago) = (self.inner.transport.up_for(node), refused.elapsed());
        ago < REFUSED_MAX && age.is_some_and(|age| age >= ago)
    }
}

impl Feeds {
    /// Acknowledges the items that the caller has seen, and returns the receiver of the next ones. Begins the feed if there is none.
    fn poll(&self, transport: &Transport, node: NodeId, poll: FarPoll) -> oneshot::Receiver<Answer> {
        let FarPoll { conn, seen, body } = poll;
        let mut table = self.0.lock();
        let Table { feeds, attempts, .. } = &mut *table;
        let feed = feeds.entry(node).or_insert_with(|| {
            let feed = Feed::default();
            transport.spawn(run(self.0.clone(), transport.clone(), node, feed.changed.clone()));
            feed
        });
        let followed = feed.followed.entry(conn).or_insert_with(|| {
            *attempts += 1;
            Followed::new(*attempts, seen)
        });
        let attempt = followed.attempt;
        let answer = followed.poll(seen);
        let frame = FeedFrame { conn, attempt, body };
        feed.polls.insert(conn, frame.encode());
        feed.changed.notify_one();
        answer
    }
}

impl Feed {
    fn receive(&mut self, frame: &FeedFrame) {
        let followed = self.followed.get_mut(&frame.conn);
        let Some(followed) = followed.filter(|followed| followed.attempt == frame.attempt) else {
            return;
        };
        let error = match read(&frame.body) {
            Ok((meta, polled)) => return followed.add(meta, polled),
            Err(error) => error,
        };
        let followed = self.followed.remove(&frame.conn);
        if let Some(waiting) = followed.and_then(|followed| followed.waiting) {
            // The caller may have gone.
            drop(waiting.send(Err(error)));
        }
        self.changed.notify_one();
    }
}

fn read(body: &[u8]) -> Result<(CallMeta, Polled), CallError> {
    let unreadable = |error: codec::CodecError| CallError::Perhaps {
        reason: format!("the items of a connection cannot be decoded: {error}"),
    };
    let reply = codec::decode::<Answer>(body).map_err(unreadable)??;
    let polled = codec::decode(&reply.output).map_err(unreadable)?;
    Ok((reply.meta, polled))
}

impl Followed {
    fn new(attempt: u64, seen: u64) -> Self {
        Self {
            attempt,
            last: seen,
            items: Vec::new(),
            latest: None,
            waiting: None,
        }
    }

    fn poll(&mut self, seen: u64) -> oneshot::Receiver<Answer> {
        self.items.retain(|(version, _)| *version > seen);
        let (waiting, answer) = oneshot::channel();
        self.waiting = Some(waiting);
        if !self.items.is_empty() {
            self.answer();
        }
        answer
    }

    /// Adds items. The owner may repeat some, because it answers each poll.
    fn add(&mut self, meta: CallMeta, polled: Polled) {
        let last = self.last;
        // An answer without items is for the caller, too: it shows that the owner is alive.
        let is_sign_of_life = polled.items.is_empty();
        let new = polled.items.into_iter().filter(|(version, _)| *version > last);
        self.items.extend(new);
        self.last = self.items.last().map_or(last, |(version, _)| *version);
        self.latest = Some((meta, polled.epoch));
        if is_sign_of_life || !self.items.is_empty() {
            self.answer();
        }
    }

    /// Answers the waiting poll with all items that are not acknowledged.
    fn answer(&mut self) {
        let (Some((meta, epoch)), Some(waiting)) = (self.latest, self.waiting.take()) else {
            return;
        };
        let items = self.items.clone();
        let output = codec::encode(&Polled { epoch, items });
        let answer = output.map(|output| CallReply { meta, output });
        // The caller may have gone.
        drop(waiting.send(answer.map_err(|error| ActorError::internal(&error.to_string()).into())));
    }
}

/// Runs a feed until it breaks or has no connection left. Its end also ends the polls that wait for it.
async fn run(table: Arc<Mutex<Table>>, transport: Transport, node: NodeId, changed: Arc<Notify>) {
    let end = match transport.exchange(node, kind::FEED, Bytes::new(), OPEN_MAX).await {
        Ok(exchange) => {
            let silence = exchange.silence();
            let (out, input) = exchange.split();
            tokio::select! {
                biased;
                reason = receive(&table, node, input) => End::Lost(reason),
                end = send_polls(&table, node, &changed, out) => end,
                () = silence => End::Lost("no sign of life".into()),
            }
        }
        Err(TransportError::Overloaded { .. }) => End::NoRoom,
        Err(error) => End::Lost(error.to_string()),
    };
    match end {
        End::Unused => {}
        End::NoRoom => {
            let mut table = table.lock();
            table.feeds.remove(&node);
            table.refused.insert(node, Instant::now());
        }
        End::Lost(reason) => {
            table.lock().feeds.remove(&node);
            tracing::debug!(%node, reason, "a feed of events has ended");
        }
    }
}

/// Receives items until the stream ends. Returns the reason.
async fn receive(table: &Mutex<Table>, node: NodeId, mut input: InStream) -> String {
    let mut buffer = BytesMut::new();
    loop {
        match input.read().await {
            Ok(Some(bytes)) => buffer.extend_from_slice(&bytes),
            Ok(None) => return "the node has ended it".into(),
            Err(error) => return error.reason,
        }
        loop {
            match FeedFrame::take(&mut buffer) {
                Ok(Some(frame)) => {
                    if let Some(feed) = table.lock().feeds.get_mut(&node) {
                        feed.receive(&frame);
                    }
                }
                Ok(None) => break,
                Err(reason) => return reason,
            }
        }
    }
}

/// Sends the polls. Removes the feed when it has no connection left.
async fn send_polls(table: &Mutex<Table>, node: NodeId, changed: &Notify, mut out: OutStream) -> End {
    loop {
        let polls = {
            let mut table = table.lock();
            match table.feeds.get_mut(&node) {
                Some(feed) if !feed.followed.is_empty() => std::mem::take(&mut feed.polls),
                _ => {
                    table.feeds.remove(&node);
                    return End::Unused;
                }
            }
        };
        if polls.is_empty() {
            changed.notified().await;
            continue;
        }
        let polls: Vec<Bytes> = polls.into_values().collect();
        if let Err(error) = out.write(polls.concat().into()).await {
            return End::Lost(error.reason);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use clinch_transport::{
        ClusterCa, Handler, Inbound, InboundExchange, InboundStream, PeerId, RefuseAll, TransportConfig,
        UdpSockets,
    };
    use clinch_types::{
        ActorId, Homes, NodeRoute, RegionHint, RegionId, RouteMap, SessionId, ShardId, ShardRoute, Slot,
        Target, Version, WallMs,
    };
    use tokio_util::sync::CancellationToken;
    use tokio_util::task::TaskTracker;

    use super::*;
    use crate::router::{RoutedCall, RouterConfig};

    const OWNER: NodeId = NodeId(1);

    /// An owner that answers polls, and serves no feed.
    struct Owner;

    impl Handler for Owner {
        fn request(&self, inbound: Inbound) {
            let (_, poll): (Option<RegionHint>, CallRequest) = codec::decode(&inbound.body).expect("a poll");
            let (CallOp::Poll { seen, epoch, .. }, Target::Id(actor)) = (poll.op, poll.target) else {
                panic!("not a poll for an actor");
            };
            let (name, args) = ("said".to_owned(), vec![0x80]);
            let items = vec![(seen + 1, ConnItem::Event { name, args })];
            let meta = CallMeta {
                actor,
                shard: ShardId(0),
                epoch,
                version: Version(0),
                created: false,
            };
            let output = codec::encode(&Polled { epoch, items }).expect("small items");
            let answer = Answer::Ok(CallReply { meta, output });
            inbound.respond(codec::encode(&answer).expect("a small answer").into());
        }

        fn stream(&self, _: InboundStream) {}

        fn exchange(&self, _: InboundExchange) {}
    }

    /// A cluster with two regions. The owner of all shards in the first one has this address.
    fn maps(address: String) -> (RouteMap, Homes) {
        let slots = |shard| vec![ShardId(shard); usize::from(Slot::COUNT)];
        let route = ShardRoute {
            replicas: vec![OWNER],
            owner: Some(OWNER),
            epoch: Epoch(1),
        };
        let node = NodeRoute {
            address,
            gateway: None,
        };
        let routes = RouteMap {
            version: 1,
            slots: slots(0),
            shards: BTreeMap::from([(ShardId(0), route)]),
            nodes: BTreeMap::from([(OWNER, node)]),
            ..RouteMap::default()
        };
        let homes = Homes {
            slots: BTreeMap::from([(RegionId(1), slots(1 << 16))]),
            nodes: BTreeMap::from([(OWNER, RegionId(0))]),
            ..Homes::default()
        };
        (routes, homes)
    }

    #[tokio::test]
    async fn owner_is_polled_if_its_connection_has_no_room_for_a_feed() {
        let ca = ClusterCa::generate("test", WallMs(1_700_000_000_000)).expect("an authority");
        let (owner, stop) = (Arc::new(Owner), CancellationToken::new());
        let start = |identity, bind, handler: Arc<dyn Handler>| {
            let config = TransportConfig {
                exchanges_max: 4,
                ..TransportConfig::default()
            };
            let sockets = Arc::new(UdpSockets::default());
            let (tracker, stop) = (TaskTracker::new(), stop.clone());
            Transport::start(config, identity, sockets, bind, handler, tracker, stop).expect("a socket")
        };
        let node = ca.issue_node(OWNER, &[]).expect("a certificate");
        let far = start(node, Some((Ipv4Addr::LOCALHOST, 0).into()), owner);
        let client = ca.issue_client("test").expect("a certificate");
        assert_eq!(*client.peer(), PeerId::Client("test".into()));
        let transport = start(client, None, Arc::new(RefuseAll));
        let router = Router::new(
            RouterConfig::default(),
            transport.clone(),
            SessionId(1),
            None,
            Vec::new(),
        );
        let (routes, homes) = maps(far.local_addr().expect("an address").to_string());
        router.set_maps(routes, homes);
        let mut open = Vec::new();
        while let Ok(exchange) = transport
            .exchange(OWNER, kind::FEED, Bytes::new(), OPEN_MAX)
            .await
        {
            open.push(exchange);
        }
        let actor = ActorId::new(RegionId(0), Slot(3), 9);
        for seen in 4..6 {
            let (conn, epoch) = (ConnId(7), Epoch(1));
            let poll = RoutedCall::new(Target::Id(actor), CallOp::Poll { conn, seen, epoch });
            let reply = router.call(poll).await.expect("items");
            let polled: Polled = codec::decode(&reply.output).expect("items");
            assert_eq!(polled.items[0].0, seen + 1);
        }
        stop.cancel();
    }
}
