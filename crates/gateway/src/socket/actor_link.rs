//! The connection of a client to its actor, as the gateway keeps it: the calls that open, use and end it.
//!
//! The gateway polls the owner of the actor for items: events, messages, and the end of the connection. It does so
//! for all connections together (`relay`).

use std::future::poll_fn;
use std::sync::Arc;
use std::task::{Poll, ready};
use std::time::Duration;

use clinch_types::{
    ActorError, ActorId, BatchedSend, CallError, CallOp, CallReply, ClientContext, ConnId, ConnKind,
    ConnReply, Dedup, RequestId, SendBatch, Target, codec, group, planted, token_headers, wire,
};
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use http::header::HeaderMap;
use tokio::time::Instant;
use tokio_tungstenite::tungstenite::Message;
use tokio_util::task::TaskTracker;

use super::item::Item;
use super::relay::Membership;
use super::sub_protocols::SubProtocols;
use crate::audience::Audience;
use crate::backend::GatewayCall;
use crate::call;
use crate::http::address::Address;
use crate::limits::per_actor::ActorPermit;
use crate::scoped::narrowed::{Allowed, Narrowed};
use crate::state::Gateway;

/// How long the actor may take to accept a client, all retries included.
const OPEN_MAX: Duration = Duration::from_secs(20);
/// How long a poll may take. The owner answers within ten seconds, and may move meanwhile.
const POLL_MAX: Duration = Duration::from_secs(25);
/// Pause before a failed poll is retried.
const POLL_PAUSE: Duration = Duration::from_millis(100);
/// How long a connection stays open while its owner cannot be found.
const OWNERLESS_MAX: Duration = Duration::from_secs(60);
/// How long the gateway tries to tell the owner that a connection has ended. After that the owner detects it by itself.
const LEAVE_MAX: Duration = Duration::from_secs(20);

/// What a client asks for with its upgrade.
pub(super) struct Opening {
    pub(super) address: Address,
    /// Set if its token allows only some actions.
    pub(super) narrowed: Option<Narrowed>,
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
    /// The number of raw messages that have travelled in batches.
    batched: u64,
    /// `None` when no further item is wanted.
    relay: Option<Membership>,
    /// Whether its token may call internal actions.
    is_trusted: bool,
    narrowed: Option<Narrowed>,
    /// The header with the subject of its token. Each action has it: before the newest layout, the owner does not store it.
    subject: Option<Box<str>>,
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
        let subject = headers.get(token_headers::SUBJECT);
        let subject = subject.and_then(|value| value.to_str().ok()).map(Box::from);
        let mut connect = GatewayCall::new(target, CallOp::Connect { conn, kind, path }, OPEN_MAX);
        connect.token = token;
        connect.request.params = opening.params;
        connect.request.client = Some(Box::new(client));
        let reply = gateway.backend.call(connect).await.into_result();
        let reply = reply.map_err(|error| Audience::new(is_trusted).shown(error))?;
        if let Some(permit) = opening.permit {
            permit.note_id(reply.meta.actor);
        }
        Ok(Self {
            gateway: gateway.clone(),
            actor: reply.meta.actor,
            conn,
            received: 0,
            batched: 0,
            is_trusted,
            narrowed: opening.narrowed,
            subject,
            relay: Some(Membership::new(
                gateway,
                tracker,
                reply.meta.actor,
                (conn, 0, reply.meta.epoch),
            )),
        })
    }

    /// Waits for new items. Cancel safe.
    pub(super) fn items(&mut self) -> impl Future<Output = Items> {
        poll_fn(move |cx| {
            let mut items = ready!(self.relay.as_ref().map_or(Poll::Pending, |relay| relay.poll(cx)))?;
            items.retain(|item| item.version > self.received || planted!("told-again"));
            self.received = items.last().map_or(self.received, |item| item.version);
            Poll::Ready(Ok(items))
        })
    }

    /// No further item is wanted.
    pub(super) fn end_items(&mut self) {
        self.relay = None;
    }

    /// Calls an action over the connection. Actions run in the order in which this is called.
    pub(super) fn run_action(&self, name: String, args: Vec<u8>) -> BoxFuture<'static, Called> {
        let header = |subject: &str| (token_headers::SUBJECT.to_owned(), subject.to_owned());
        let mut client = ClientContext {
            conn: Some(self.conn),
            headers: Vec::from_iter(self.subject.as_deref().map(header)),
            may_call_internal: self.is_trusted,
        };
        match self.narrowed.as_ref().map(|narrowed| narrowed.action(&name)) {
            None | Some(Ok(Allowed::Fully)) => {}
            Some(Ok(Allowed::IfItReads)) => client.mark(token_headers::READ_ONLY),
            Some(Err(error)) => return std::future::ready(Err(CallError::Failed(error))).boxed(),
        }
        let mut call = self.call(CallOp::Action { name, args }, self.gateway.config.call_timeout());
        call.request.client = Some(Box::new(client));
        self.send(call)
    }

    /// Passes messages of a raw WebSocket on. Several travel as a batch of sends: the owner runs them one by one, and stops at a failure.
    pub(super) fn run_messages(&mut self, messages: Vec<Message>) -> BoxFuture<'static, Called> {
        let (actor, conn) = (self.actor, self.conn);
        let op = |message: Message| CallOp::Message {
            conn,
            text: message.is_text(),
            data: message.into_data().to_vec(),
        };
        let messages = match <[Message; 1]>::try_from(messages) {
            Ok([only]) => return self.run(op(only)),
            Err(several) => several,
        };
        let mut sends = Vec::new();
        for message in messages {
            self.batched += 1;
            sends.push(BatchedSend {
                number: self.batched,
                op: op(message),
                cause: None,
            });
        }
        let (gateway, audience) = (self.gateway.clone(), Audience::new(self.is_trusted));
        Box::pin(async move {
            loop {
                let batch = CallOp::SendBatch(SendBatch(sends.clone()));
                let mut call = GatewayCall::new(Target::Id(actor), batch, gateway.config.call_timeout());
                call.request.id = RequestId {
                    session: conn.session(),
                    seq: sends[0].number,
                };
                call.request.dedup = Dedup::Send;
                let called = gateway.backend.call(call).await.into_result();
                let reply = called.map_err(|error| audience.shown(error))?;
                // A batch ends before a message that fails or must wait. The next one begins with it.
                let arrived = wire::arrived_in(&reply.output);
                if arrived >= sends.len() {
                    return Ok(reply);
                }
                sends = sends.split_off(arrived);
            }
        })
    }

    /// The version of the newest item that the owner has for this connection. `None` if it cannot tell.
    pub(super) fn newest_item(&self) -> BoxFuture<'static, Option<u64>> {
        // Each answer over a connection names that version. This call changes nothing, and needs no turn.
        let (conn, event, on) = (self.conn, String::new(), false);
        let mut call = self.call(
            CallOp::Subscribe { conn, event, on },
            self.gateway.config.call_timeout(),
        );
        call.request.client = Some(Box::new(ClientContext {
            conn: Some(conn),
            ..ClientContext::default()
        }));
        let after = |called: Called| Some(codec::decode::<ConnReply>(&called.ok()?.output).ok()?.after);
        self.send(call).map(after).boxed()
    }

    /// Calls any other operation on the connection.
    pub(super) fn run(&self, op: CallOp) -> BoxFuture<'static, Called> {
        self.send(self.call(op, self.gateway.config.call_timeout()))
    }

    fn call(&self, op: CallOp, timeout: Duration) -> GatewayCall {
        GatewayCall::new(Target::Id(self.actor), op, timeout)
    }

    fn send(&self, call: GatewayCall) -> BoxFuture<'static, Called> {
        let (gateway, audience) = (self.gateway.clone(), Audience::new(self.is_trusted));
        async move {
            let called = gateway.backend.call(call).await.into_result();
            called.map_err(|error| audience.shown(error))
        }
        .boxed()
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
