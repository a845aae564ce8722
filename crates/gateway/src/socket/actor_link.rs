//! The connection of a client to its actor, as the gateway keeps it: the calls that open, use and end it.
//!
//! The gateway polls the owner of the actor for items: events, messages, and the end of the connection. It does so
//! for all connections together (`relay`). An owner of a release up to 0.1.1 is polled for each.

use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use clinch_types::{
    ActorError, ActorId, CallError, CallOp, CallReply, ClientContext, ConnId, ConnKind, Epoch, Polled,
    Target, codec, group, planted,
};
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use http::header::HeaderMap;
use tokio::time::{Instant, Sleep};
use tokio_util::task::TaskTracker;

use super::item::Item;
use super::relay::{Membership, is_unsupported};
use super::sub_protocols::SubProtocols;
use crate::backend::GatewayCall;
use crate::call;
use crate::http::address::Address;
use crate::limits::per_actor::ActorPermit;
use crate::state::Gateway;

/// How long the actor may take to accept a client, all retries included.
const OPEN_MAX: Duration = Duration::from_secs(20);
/// How long a poll may take. The owner answers within ten seconds, and may move meanwhile.
const POLL_MAX: Duration = Duration::from_secs(25);
/// How long a client may read the items of one poll before the owner is polled again. The owner gives a connection up 5
/// s after an empty reply, so this is well below that.
const POLL_AGAIN: Duration = Duration::from_secs(2);
/// How long a connection is polled alone before the same owner is asked for a relay again.
const ALONE_MAX: Duration = Duration::from_secs(60);
/// Pause before a failed poll is retried.
const POLL_PAUSE: Duration = Duration::from_millis(100);
/// How long a connection stays open while its owner cannot be found.
const OWNERLESS_MAX: Duration = Duration::from_secs(60);
/// How long the gateway tries to tell the owner that a connection has ended. After that the owner detects it by itself.
const LEAVE_MAX: Duration = Duration::from_secs(20);

/// What a client asks for with its upgrade.
pub(super) struct Opening {
    pub(super) address: Address,
    /// The connection parameters as CBOR.
    pub(super) params: Option<Vec<u8>>,
    pub(super) protocols: SubProtocols,
    /// Held until the connection is open, if there are limits for its actor.
    pub(super) permit: Option<ActorPermit>,
}

/// An open connection.
pub(super) struct ActorLink {
    gateway: Arc<Gateway>,
    pub(super) actor: ActorId,
    pub(super) conn: ConnId,
    /// The version of the last item received from the owner.
    pub(super) received: u64,
    source: Source,
    tracker: TaskTracker,
    /// Whether its token may call internal actions.
    is_trusted: bool,
}

/// Where the items of a connection come from.
enum Source {
    Relay(Membership),
    Alone(Box<Alone>),
    Ended,
}

/// The polls for one connection.
struct Alone {
    poll: Option<BoxFuture<'static, Called>>,
    /// The version of the last item sent to the client.
    sent: u64,
    epoch: Epoch,
    /// When to poll although the client still reads. Otherwise the owner would take the gateway for lost.
    again: Pin<Box<Sleep>>,
    since: Instant,
}

/// The next items of a connection; `Err` when it has ended or its owner cannot be found.
pub(super) type Items = Result<Vec<Arc<Item>>, CallError>;

/// The outcome of a call over a connection.
pub(super) type Called = Result<CallReply, CallError>;

impl ActorLink {
    /// Asks the actor to accept the client.
    ///
    /// # Errors
    /// Why the actor refuses the client, or cannot be reached.
    pub(super) async fn open(
        gateway: &Arc<Gateway>,
        headers: &HeaderMap,
        opening: Opening,
        kind: ConnKind,
        tracker: &TaskTracker,
    ) -> Result<Self, CallError> {
        let Address {
            who,
            path,
            query,
            token,
            ..
        } = opening.address;
        let path = match query.as_str() {
            _ if kind != ConnKind::Raw => String::new(),
            "" => path,
            query => format!("{path}?{query}"),
        };
        let is_trusted = call::is_trusted(gateway, headers, token.as_deref());
        let admitted = call::admit(gateway, headers, who, token);
        let (target, token) = admitted.map_err(|error| CallError::Failed(error.error().clone()))?;
        let conn = ConnId(gateway.backend.draw());
        let client = ClientContext {
            headers: call::visible(headers),
            ..ClientContext::default()
        };
        let mut connect = GatewayCall::new(target, CallOp::Connect { conn, kind, path }, OPEN_MAX);
        connect.token = token;
        connect.request.params = opening.params;
        connect.request.client = Some(Box::new(client));
        let reply = gateway.backend.call(connect).await.into_result()?;
        if let Some(permit) = opening.permit {
            permit.note_id(reply.meta.actor);
        }
        Ok(Self {
            gateway: gateway.clone(),
            actor: reply.meta.actor,
            conn,
            received: 0,
            is_trusted,
            source: Source::Relay(Membership::new(
                gateway,
                tracker,
                reply.meta.actor,
                (conn, 0, reply.meta.epoch),
            )),
            tracker: tracker.clone(),
        })
    }

    /// Waits for new items. `idle`: the client has read all earlier ones. Cancel safe.
    pub(super) fn items(&mut self, idle: bool) -> impl Future<Output = Items> {
        poll_fn(move |cx| {
            let mut items = ready!(self.poll_items(idle, cx))?;
            items.retain(|item| item.version > self.received || planted!("told-again"));
            self.received = items.last().map_or(self.received, |item| item.version);
            Poll::Ready(Ok(items))
        })
    }

    /// No further item is wanted.
    pub(super) fn end_items(&mut self) {
        self.source = Source::Ended;
    }

    fn poll_items(&mut self, idle: bool, cx: &mut Context<'_>) -> Poll<Items> {
        let alone = match &mut self.source {
            Source::Ended => return Poll::Pending,
            Source::Alone(alone) => alone,
            Source::Relay(membership) => match ready!(membership.poll(cx)) {
                Err((error, epoch)) if is_unsupported(&error) => {
                    self.source = Source::Alone(Box::new(Alone {
                        poll: None,
                        sent: self.received,
                        epoch,
                        again: Box::pin(tokio::time::sleep(Duration::ZERO)),
                        since: Instant::now(),
                    }));
                    return self.poll_items(idle, cx);
                }
                items => return Poll::Ready(items.map_err(|(error, _)| error)),
            },
        };
        // While the client reads, the poll asks again for the same items, and the owner keeps the later ones.
        if idle {
            alone.sent = self.received;
        } else if alone.poll.is_none() {
            ready!(alone.again.as_mut().poll(cx));
        }
        let (conn, seen, epoch) = (self.conn, alone.sent, alone.epoch);
        let ask = || ask_owner(&self.gateway, self.actor, CallOp::Poll { conn, seen, epoch });
        let reply = ready!(alone.poll.get_or_insert_with(ask).poll_unpin(cx));
        alone.poll = None;
        alone.again.as_mut().reset(Instant::now() + POLL_AGAIN);
        let polled: Polled = decode(&reply?.output)?;
        if polled.epoch != epoch || alone.since.elapsed() > ALONE_MAX {
            let seen = polled
                .items
                .last()
                .map_or(0, |(version, _)| *version)
                .max(self.received);
            self.source = Source::Relay(Membership::new(
                &self.gateway,
                &self.tracker,
                self.actor,
                (conn, seen, polled.epoch),
            ));
        }
        Poll::Ready(Ok(polled
            .items
            .into_iter()
            .map(|(version, item)| Item::new(version, item))
            .collect()))
    }

    /// Calls an action over the connection. Actions run in the order in which this is called.
    pub(super) fn run_action(&self, name: String, args: Vec<u8>) -> BoxFuture<'static, Called> {
        let mut call = self.call(CallOp::Action { name, args }, self.gateway.config.call_timeout());
        call.request.client = Some(Box::new(ClientContext {
            conn: Some(self.conn),
            headers: Vec::new(),
            may_call_internal: self.is_trusted,
        }));
        self.send(call)
    }

    /// Calls any other operation on the connection.
    pub(super) fn run(&self, op: CallOp) -> BoxFuture<'static, Called> {
        self.send(self.call(op, self.gateway.config.call_timeout()))
    }

    fn call(&self, op: CallOp, timeout: Duration) -> GatewayCall {
        GatewayCall::new(Target::Id(self.actor), op, timeout)
    }

    fn send(&self, call: GatewayCall) -> BoxFuture<'static, Called> {
        let gateway = self.gateway.clone();
        async move { gateway.backend.call(call).await.into_result() }.boxed()
    }

    /// Tells the owner that the client has disconnected.
    pub(super) async fn leave(mut self) {
        self.end_items();
        let call = self.call(CallOp::Disconnect { conn: self.conn }, LEAVE_MAX);
        if let Err(error) = self.gateway.backend.call(call).await.into_result() {
            tracing::info!(conn = %self.conn, %error, "the end of a connection did not reach the owner");
        }
    }
}

/// Repeats a poll or a change of a relay until it has an answer, or the owner cannot be found.
pub(super) fn ask_owner(gateway: &Arc<Gateway>, actor: ActorId, op: CallOp) -> BoxFuture<'static, Called> {
    let (gateway, began) = (gateway.clone(), Instant::now());
    Box::pin(async move {
        loop {
            let called = gateway
                .backend
                .call(GatewayCall::new(Target::Id(actor), op.clone(), POLL_MAX));
            match called.await.into_result() {
                Err(error) if is_transient(&error) && began.elapsed() <= OWNERLESS_MAX => {}
                result => return result,
            }
            tokio::time::sleep(POLL_PAUSE).await;
        }
    })
}

/// Decodes such an answer.
pub(super) fn decode<T: codec::Decode<()>>(bytes: &[u8]) -> Result<T, CallError> {
    codec::decode(bytes).map_err(|error| {
        tracing::error!(%error, "the items of a connection cannot be decoded");
        let message = "the items of the connection cannot be decoded";
        ActorError::new(group::INTERNAL, "internal_error", message).into()
    })
}

/// Whether the cluster cannot serve a call now, and may do so later.
pub(super) fn is_transient(error: &CallError) -> bool {
    !matches!(error, CallError::Failed(_) | CallError::Deadlock { .. })
}
