//! Actor connections: subscriptions, actions and events over one socket.
//!
//! Invariant: the frames of a client are executed in the order in which they came, and a subscription is in effect
//! before the frame behind it begins. Events are sent in the order of the history of the actor, each before the
//! response of the action that caused it.

use std::sync::Arc;
use std::time::Duration;

use clinch_types::{ActorError, CallError, CallOp, ConnKind, ConnReply, code, codec, group, limits};
use futures_util::future::BoxFuture;
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt, StreamExt};
use http::header::HeaderMap;
use hyper::upgrade::OnUpgrade;
use tokio::time::Instant;
use tokio_tungstenite::tungstenite::Message;
use tokio_util::sync::CancellationToken;

use super::actor_link::{ActorLink, Called, Items, Opening, is_transient};
use super::client_socket::{ClientSocket, Event};
use super::frame_rate::FrameRate;
use super::handshake::{Ending, close, open, pause, send};
use super::item::{self, encode};
use super::keepalive::KeepAlive;
use super::wakes::Source;
use super::{Accepted, wait};
use crate::call;
use crate::codec::frames::{Dialect, Encoding, Incoming, Outgoing};
use crate::http::error::is_refused_token;
use crate::lapse::{self, Lapse};
use crate::limits::backlog::Unread;
use crate::state::{ConnectionContext, Gateway};

/// Largest frame of a client, in bytes: the limit of the reference servers, which clients know.
const FRAME_MAX: usize = 64 << 10;
/// Largest frame that is read, in bytes. A frame above [`FRAME_MAX`] is read so that it can be refused with a reason.
const READ_MAX: usize = 256 << 10;
/// Concurrent actions of one connection. Further frames wait in the socket.
const ACTIONS_MAX: usize = 128;
/// How long pending actions may take when the actor ends the connection. Usually one of them has ended it, and its
/// response is on the way.
const RESPONSES_MAX: Duration = Duration::from_secs(2);

/// Opens a connection, or refuses it.
pub(super) async fn accept<'a>(
    gateway: &Arc<Gateway>,
    upgrade: OnUpgrade,
    headers: &HeaderMap,
    opening: Opening,
    context: &'a ConnectionContext,
) -> Accepted<'a> {
    let mut socket = open(upgrade, READ_MAX).await?;
    let encoding = match opening.protocols.encoding.as_deref() {
        None | Some("json") => Encoding::Json,
        Some("cbor") => Encoding::Cbor,
        Some("bare") => Encoding::Bare,
        Some(_) => {
            let ending = Ending::new(1003, "actor.unsupported_websocket_encoding");
            close(socket, ending).await;
            return None;
        }
    };
    let modern = call::undoes_markers(&opening.address, headers);
    let dialect = Dialect::new(encoding, modern, opening.protocols.writer());
    let lapse = lapse::of_caller(gateway, headers, &opening.address);
    let actor = match ActorLink::open(gateway, headers, opening, ConnKind::Events, &context.tracker).await {
        Ok(actor) => actor,
        Err(CallError::Failed(error)) if error.is(group::GUARD, code::OVERLOADED) => {
            close(socket, Ending::no_memory()).await;
            return None;
        }
        Err(error) if is_transient(&error) => {
            tracing::info!(%error, "a connection could not be opened");
            close(socket, Ending::unavailable()).await;
            return None;
        }
        Err(error) => {
            let error = error.into_actor_error();
            pause(&context.stop).await;
            let frame = Outgoing::Error {
                error: &error,
                action: None,
            };
            // After a refused token the client reads the close frame only, and connects again with a new token.
            if !is_refused_token(&error)
                && let Some(frame) = encode(&dialect, frame)
            {
                send(&mut socket, frame).await;
            }
            close(socket, Ending::of(&error)).await;
            return None;
        }
    };
    let (actor_id, conn_id) = (actor.actor.to_string(), actor.conn.to_string());
    let init = Outgoing::Init {
        actor: &actor_id,
        conn: &conn_id,
    };
    let mut client = ClientSocket::new(socket, context);
    if let Some(init) = encode(&dialect, init) {
        client.send(init);
    }
    let mut session = Session {
        client,
        actor,
        dialect,
        actions: FuturesUnordered::new(),
        subscribing: None,
        held: Vec::new(),
        has_ended: false,
        end: None,
    };
    Some(Box::pin(async move {
        let ending = session.run(lapse, context).await;
        Box::pin(session.end(ending, &context.stop)).await;
    }))
}

struct Session {
    client: ClientSocket,
    actor: ActorLink,
    dialect: Dialect,
    /// The pending actions, with the ids of their frames.
    actions: FuturesUnordered<BoxFuture<'static, (u64, Called)>>,
    /// A pending subscription. No frame is read before it is in effect.
    subscribing: Option<BoxFuture<'static, Called>>,
    /// Responses that are held back until the events before them have come, with the version of the last of these.
    held: Vec<(u64, Message, Unread)>,
    /// The actor has ended the connection, and sends nothing more.
    has_ended: bool,
    /// How the connection ends, and how long that waits for pending actions. No frame is read any more.
    end: Option<(Ending, Instant)>,
}

impl Session {
    /// Runs until one side ends the connection. `None` when the client cannot receive a close frame any more.
    async fn run(&mut self, lapse: Lapse, context: &ConnectionContext) -> Option<Ending> {
        let mut rate = FrameRate::new(context, self.actor.actor);
        let mut keepalive = KeepAlive::new(context);
        let wakes = self.client.wakes.clone();
        let mut interrupts = wait::interrupts(lapse, context);
        loop {
            let end_at = self.end.as_ref().map(|(_, at)| *at);
            let is_done = self.client.is_idle() && self.actions.is_empty() && self.held.is_empty();
            if end_at.is_some() && is_done {
                return self.end.take().map(|(ending, _)| ending);
            }
            let has_room = self.subscribing.is_none() && self.actions.len() < ACTIONS_MAX;
            let reads = rate.is_open() && has_room && end_at.is_none();
            let step = tokio::select! {
                biased;
                Some(lapsed) = wakes.of(Source::Interrupts, interrupts.next()) => lapsed.map_or_else(|| self.drain(context), Step::End),
                () = wait::until(end_at) => return self.end.take().map(|(ending, _)| ending),
                () = rate.wait() => Step::Continue,
                items = self.actor.items() => self.pass_on(items),
                Some((id, result)) = self.actions.next(), if !self.actions.is_empty() => {
                    self.respond(id, result);
                    Step::Continue
                }
                result = wait::output_of(&mut self.subscribing) => {
                    self.subscribing = None;
                    self.subscribed(result)
                }
                event = self.client.next(reads) => match event {
                    Event::Sent => Step::Continue,
                    Event::Read(Some(Ok(read))) => {
                        rate.count();
                        self.execute(read)
                    }
                    Event::Read(Some(Err(error))) => return Ending::of_read(&error),
                    Event::Read(None) | Event::Gone => return None,
                },
                () = wakes.of(Source::Pings, keepalive.due()) => {
                    if !keepalive.ping(&mut self.client, reads) {
                        return None;
                    }
                    Step::Continue
                }
            };
            if let Step::End(ending) = step {
                return Some(ending);
            }
        }
    }

    /// The gateway stops.
    fn drain(&mut self, context: &ConnectionContext) -> Step {
        self.end
            .get_or_insert_with(|| (Ending::draining(), Instant::now() + context.drain));
        Step::Continue
    }

    /// Executes a frame of the client.
    fn execute(&mut self, read: Message) -> Step {
        let bytes = match &read {
            Message::Text(text) => text.as_bytes(),
            Message::Binary(bytes) => bytes.as_ref(),
            // The socket answers a close frame with the next read, which ends the loop.
            Message::Ping(_) | Message::Pong(_) | Message::Frame(_) | Message::Close(_) => {
                return Step::Continue;
            }
        };
        if bytes.len() > FRAME_MAX {
            let (len, conn) = (bytes.len(), self.actor.conn);
            tracing::info!(%conn, len, limit = FRAME_MAX, "a frame is over its limit");
            return Step::End(Ending::new(1011, "message.incoming_too_long"));
        }
        match self.dialect.read(bytes) {
            Ok(Incoming::Action { id, name, args }) => {
                if name.len() > limits::ACTION_NAME_MAX {
                    let error = ActorError::too_long("action name", name.len(), limits::ACTION_NAME_MAX);
                    let refused = async move { (id, Err(CallError::Failed(error))) };
                    self.actions.push(refused.boxed());
                    return Step::Continue;
                }
                let call = self.actor.run_action(name, args);
                self.actions.push(async move { (id, call.await) }.boxed());
            }
            Ok(Incoming::Subscribe { event, on }) => {
                let conn = self.actor.conn;
                self.subscribing = Some(self.actor.run(CallOp::Subscribe { conn, event, on }));
            }
            Err(error) => {
                tracing::info!(conn = %self.actor.conn, %error, "a frame cannot be decoded");
                return Step::End(Ending::of(&ActorError::new(
                    group::ACTOR,
                    code::INVALID_REQUEST,
                    error.to_string(),
                )));
            }
        }
        Step::Continue
    }

    /// Passes the items of the actor on to the client, and the responses that waited for them.
    fn pass_on(&mut self, items: Items) -> Step {
        let items = match items {
            Ok(items) => items,
            Err(error) if is_transient(&error) => return Step::End(Ending::unavailable()),
            Err(error) => {
                tracing::info!(conn = %self.actor.conn, %error, "a connection has ended");
                return Step::End(Ending::ended());
            }
        };
        let end = item::pass_on(&items, &mut self.client, Some(&self.dialect));
        let received = self.actor.received;
        let ready = |(after, ..): &mut (u64, _, _)| *after <= received || end.is_some();
        for (_, frame, _) in self.held.extract_if(.., ready) {
            self.client.send(frame);
        }
        if self.held.is_empty() {
            self.held = Vec::new();
        }
        if let Some(end) = end {
            self.has_ended = true;
            self.actor.end_items();
            self.end = Some((end, Instant::now() + RESPONSES_MAX));
        }
        Step::Continue
    }

    /// Sends the response of an action, or holds it back until the events before it have come.
    fn respond(&mut self, id: u64, result: Called) {
        let reply = result.and_then(|reply| {
            codec::decode::<ConnReply>(&reply.output).map_err(|error| {
                tracing::error!(%error, "the reply of an action cannot be decoded");
                CallError::Failed(ActorError::internal("the reply of the action cannot be decoded"))
            })
        });
        let failed = |error: &ActorError| {
            let action = Some(id);
            encode(&self.dialect, Outgoing::Error { error, action })
        };
        let (after, frame) = match &reply {
            Ok(reply) => {
                let response = Outgoing::Response {
                    id,
                    output: &reply.output,
                };
                (reply.after, encode(&self.dialect, response))
            }
            Err(error) => (0, failed(&error.clone().into_actor_error())),
        };
        // A response that cannot be encoded becomes an error, because the client waits for one.
        let frame = frame.or_else(|| {
            failed(&ActorError::internal(
                "the output cannot be written in the encoding of the connection",
            ))
        });
        let Some(frame) = frame else { return };
        if after > self.actor.received && !self.has_ended {
            let unread = self.client.hold(frame.len());
            self.held.push((after, frame, unread));
        } else {
            self.client.send(frame);
        }
    }

    /// A subscription is in effect or refused. The protocol has no response to a subscription, so a refusal is an error
    /// of the connection.
    fn subscribed(&mut self, result: Called) -> Step {
        let error = match result {
            Ok(_) => return Step::Continue,
            Err(error) if is_transient(&error) => return Step::End(Ending::unavailable()),
            // The next poll brings the reason.
            Err(CallError::Failed(error)) if error.code == "connection_ended" => return Step::Continue,
            Err(error) => error.into_actor_error(),
        };
        let refused = Outgoing::Error {
            error: &error,
            action: None,
        };
        if let Some(frame) = encode(&self.dialect, refused) {
            self.client.send(frame);
        }
        Step::Continue
    }

    /// Closes the socket, and tells the owner that the client has disconnected.
    async fn end(self, ending: Option<Ending>, stop: &CancellationToken) {
        let Self {
            client,
            actor,
            mut actions,
            held,
            ..
        } = self;
        drop(held);
        let close = async {
            match ending {
                Some(ending) => client.close(ending, stop).await,
                None => drop(client),
            }
        };
        // Pending actions are executed to their end, and their responses are dropped.
        let finish_actions = async {
            while actions.next().await.is_some() {}
            std::future::pending::<()>().await;
        };
        tokio::select! {
            _both = async { tokio::join!(close, actor.leave()) } => {}
            () = finish_actions => {}
        }
    }
}

/// What the loop of a session does next.
enum Step {
    Continue,
    End(Ending),
}
