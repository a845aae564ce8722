//! The connection of a client to its actor, as the gateway keeps it: the calls that open, use and end it.
//!
//! The gateway polls the owner of the actor for items: events, messages, and the end of the connection.

use std::sync::Arc;
use std::time::Duration;

use clinch_types::{
    ActorError, ActorId, CallError, CallOp, CallReply, ConnId, ConnItem, ConnKind, Door, Epoch, Polled,
    Target, codec, group, planted,
};
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use http::header::HeaderMap;
use tokio::time::Instant;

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
    /// The version of the last item sent to the client.
    sent: u64,
    epoch: Epoch,
    /// When the last poll was answered.
    polled: Instant,
    /// Whether its token may call internal actions.
    is_trusted: bool,
}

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
        let door = Door {
            conn: None,
            headers: call::visible(headers),
        };
        let connect = GatewayCall {
            params: opening.params,
            token,
            door: Some(Box::new(door)),
            ..GatewayCall::new(target, CallOp::Connect { conn, kind, path }, OPEN_MAX)
        };
        let reply = gateway.backend.call(connect).await?;
        if let Some(permit) = opening.permit {
            permit.note_id(reply.meta.actor);
        }
        Ok(Self {
            gateway: gateway.clone(),
            actor: reply.meta.actor,
            conn,
            received: 0,
            is_trusted,
            sent: 0,
            epoch: reply.meta.epoch,
            polled: Instant::now(),
        })
    }

    /// When to poll although the client still reads. Otherwise the owner would take the gateway for lost.
    pub(super) fn poll_at(&self) -> Instant {
        self.polled + POLL_AGAIN
    }

    /// The next poll, if it is time for one. `idle`: the client has read all items. If it has not, the poll asks again
    /// for those that it has not read, so the gateway never holds more than the items of one reply.
    pub(super) fn poll(&mut self, idle: bool) -> Option<BoxFuture<'static, Result<Polled, CallError>>> {
        if idle {
            self.sent = self.received;
        }
        (idle || self.poll_at() <= Instant::now()).then(|| self.items())
    }

    /// Polls until there is a reply; `Err` when the connection has ended or its owner cannot be found.
    fn items(&self) -> BoxFuture<'static, Result<Polled, CallError>> {
        let (conn, seen, epoch) = (self.conn, self.sent, self.epoch);
        let poll = self.call(CallOp::Poll { conn, seen, epoch }, POLL_MAX);
        let gateway = self.gateway.clone();
        async move {
            let began = Instant::now();
            loop {
                let error = match gateway.backend.call(poll.clone()).await {
                    Ok(reply) => match codec::decode(&reply.output) {
                        Ok(polled) => return Ok(polled),
                        Err(error) => {
                            tracing::error!(%error, "the items of a connection cannot be decoded");
                            let message = "the items of the connection cannot be decoded";
                            return Err(ActorError::new(group::INTERNAL, "internal_error", message).into());
                        }
                    },
                    Err(error) => error,
                };
                if !is_transient(&error) || began.elapsed() > OWNERLESS_MAX {
                    return Err(error);
                }
                tokio::time::sleep(POLL_PAUSE).await;
            }
        }
        .boxed()
    }

    /// Takes the new items of a reply, and drops those that were received before.
    pub(super) fn take(&mut self, polled: Polled) -> Vec<ConnItem> {
        self.epoch = polled.epoch;
        self.polled = Instant::now();
        let received = self.received;
        let items = polled
            .items
            .into_iter()
            .filter(|(version, _)| *version > received || planted!("told-again"));
        let mut new = Vec::new();
        for (version, item) in items {
            self.received = version;
            new.push(item);
        }
        new
    }

    /// Calls an action over the connection. Actions run in the order in which this is called.
    pub(super) fn run_action(&self, name: String, args: Vec<u8>) -> BoxFuture<'static, Called> {
        let mut door = Door {
            conn: Some(self.conn),
            headers: Vec::new(),
        };
        if self.is_trusted {
            door.trust();
        }
        self.send(GatewayCall {
            door: Some(Box::new(door)),
            ..self.call(CallOp::Action { name, args }, self.gateway.config.call_timeout())
        })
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
        async move { gateway.backend.call(call).await }.boxed()
    }

    /// Tells the owner that the client has disconnected.
    pub(super) async fn leave(self) {
        let call = self.call(CallOp::Disconnect { conn: self.conn }, LEAVE_MAX);
        if let Err(error) = self.gateway.backend.call(call).await {
            tracing::info!(conn = %self.conn, %error, "the end of a connection did not reach the owner");
        }
    }
}

/// Whether the cluster cannot serve a call now, and may do so later.
pub(super) fn is_transient(error: &CallError) -> bool {
    !matches!(error, CallError::Failed(_) | CallError::Deadlock { .. })
}
