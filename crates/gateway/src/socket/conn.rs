//! Actor connections: subscriptions, actions and events over one socket.
//!
//! Invariant: the frames of a client are executed in the order in which they came, and a subscription is in effect
//! before the frame behind it begins. Events are sent in the order of the history of the actor, each before the
//! response of the action that caused it.

use std::sync::Arc;
use std::time::Duration;

use clinch_types::{
    ActorError, CallError, CallOp, ConnItem, ConnKind, ConnReply, Polled, code, codec, group, limits,
};
use futures_util::future::BoxFuture;
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt, StreamExt};
use http::header::HeaderMap;
use hyper::upgrade::OnUpgrade;
use tokio::time::Instant;
use tokio_tungstenite::tungstenite::Message;
use tokio_util::sync::CancellationToken;

use super::actor_link::{ActorLink, Called, Opening, is_transient};
use super::client_socket::{ClientSocket, Event, Frame};
use super::frame_rate::FrameRate;
use super::handshake::{Ending, close, open, pause, send};
use super::keepalive::KeepAlive;
use super::wait;
use crate::call;
use crate::codec::frames::{Dialect, Encoding, Incoming, Outgoing};
use crate::http::error::is_refused_token;
use crate::lapse::{self, Lapse};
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

/// Serves one connection to its end.
pub(super) async fn serve(
    gateway: &Arc<Gateway>,
    upgrade: OnUpgrade,
    headers: &HeaderMap,
    opening: Opening,
    context: &ConnectionContext,
) {
    let Some(mut socket) = open(upgrade, READ_MAX).await else {
        return;
    };
    let encoding = match opening.protocols.encoding.as_deref() {
        None | Some("json") => Encoding::Json,
        Some("cbor") => Encoding::Cbor,
        Some("bare") => Encoding::Bare,
        Some(_) => {
            let ending = Ending::new(1003, "actor.unsupported_websocket_encoding");
            return close(socket, ending).await;
        }
    };
    let modern = call::undoes_markers(&opening.address, headers);
    let dialect = Dialect::new(encoding, modern, opening.protocols.writer());
    let lapse = lapse::of_caller(gateway, headers, &opening.address);
    let actor = match ActorLink::open(gateway, headers, opening, ConnKind::Events).await {
        Ok(actor) => actor,
        Err(error) if is_transient(&error) => {
            tracing::info!(%error, "a connection could not be opened");
            return close(socket, Ending::unavailable()).await;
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
                && let Some(frame) = message(&dialect, frame)
            {
                send(&mut socket, frame).await;
            }
            return close(socket, Ending::of(&error)).await;
        }
    };
    let (actor_id, conn_id) = (actor.actor.to_string(), actor.conn.to_string());
    let init = Outgoing::Init {
        actor: &actor_id,
        conn: &conn_id,
    };
    let mut client = ClientSocket::new(socket, context.backlogs.enter());
    if let Some(init) = message(&dialect, init) {
        client.send(init);
    }
    let mut session = Session {
        client,
        poll: None,
        actor,
        dialect,
        actions: FuturesUnordered::new(),
        subscribing: None,
        held: Vec::new(),
        has_ended: false,
        end: None,
    };
    let ending = session.run(lapse, context).await;
    session.end(ending, &context.stop).await;
}

/// Encodes a frame. One with a value that is not CBOR, which is a bug of the server, is left out.
fn message(dialect: &Dialect, frame: Outgoing<'_>) -> Option<Message> {
    match dialect.write(frame) {
        Ok(bytes) => Some(match dialect.encoding {
            // Always UTF-8, because it is made of texts only.
            Encoding::Json => Message::text(String::from_utf8_lossy(&bytes).into_owned()),
            Encoding::Cbor | Encoding::Bare => Message::binary(bytes),
        }),
        Err(error) => {
            tracing::error!(%error, "a frame cannot be encoded");
            None
        }
    }
}

struct Session {
    client: ClientSocket,
    actor: ActorLink,
    dialect: Dialect,
    /// The pending poll for items. It acknowledges the items before them.
    poll: Option<BoxFuture<'static, Result<Polled, CallError>>>,
    /// The pending actions, with the ids of their frames.
    actions: FuturesUnordered<BoxFuture<'static, (u64, Called)>>,
    /// A pending subscription. No frame is read before it is in effect.
    subscribing: Option<BoxFuture<'static, Called>>,
    /// Responses that are held back until the events before them have come, with the version of the last of these.
    held: Vec<(u64, Frame)>,
    /// The actor has ended the connection, and sends nothing more.
    has_ended: bool,
    /// How the connection ends, and how long that waits for pending actions. No frame is read any more.
    end: Option<(Ending, Instant)>,
}

impl Session {
    /// Runs until one side ends the connection. `None` when the client cannot receive a close frame any more.
    async fn run(&mut self, mut lapse: Lapse, context: &ConnectionContext) -> Option<Ending> {
        let mut rate = FrameRate::new(context, self.actor.actor);
        let mut keepalive = KeepAlive::new(context);
        loop {
            let end_at = self.end.as_ref().map(|(_, at)| *at);
            let is_done = self.client.is_idle() && self.actions.is_empty() && self.held.is_empty();
            if end_at.is_some() && is_done {
                return self.end.take().map(|(ending, _)| ending);
            }
            let polls = self.poll.is_none() && !self.has_ended;
            if polls {
                self.poll = self.actor.poll(self.client.is_idle());
            }
            let poll_at = (polls && self.poll.is_none()).then(|| self.actor.poll_at());
            let has_room = self.subscribing.is_none() && self.actions.len() < ACTIONS_MAX;
            let reads = rate.is_open() && has_room && end_at.is_none();
            let step = tokio::select! {
                biased;
                error = &mut lapse => return Some(Ending::of(&error)),
                () = context.stop.cancelled(), if end_at.is_none() => {
                    self.end = Some((Ending::draining(), Instant::now() + context.drain));
                    Step::Continue
                }
                () = wait::until(end_at) => return self.end.take().map(|(ending, _)| ending),
                () = rate.wait() => Step::Continue,
                () = wait::until(poll_at) => Step::Continue,
                polled = wait::output_of(&mut self.poll) => {
                    self.poll = None;
                    self.pass_on(polled)
                }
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
                () = keepalive.due() => {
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

    /// Executes a frame of the client.
    fn execute(&mut self, read: Message) -> Step {
        let bytes = match &read {
            Message::Text(text) => text.as_bytes(),
            Message::Binary(bytes) => bytes.as_ref(),
            // The library answers a close frame with the next read, which ends the loop.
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
    fn pass_on(&mut self, polled: Result<Polled, CallError>) -> Step {
        let polled = match polled {
            Ok(polled) => polled,
            Err(error) if is_transient(&error) => return Step::End(Ending::unavailable()),
            Err(error) => {
                tracing::info!(conn = %self.actor.conn, %error, "a connection has ended");
                return Step::End(Ending::ended());
            }
        };
        let mut end = None;
        for item in self.actor.take(polled) {
            match item {
                ConnItem::Event { name, args } => {
                    let event = Outgoing::Event {
                        name: &name,
                        args: &args,
                    };
                    if let Some(event) = message(&self.dialect, event) {
                        self.client.send(event);
                    }
                }
                ConnItem::Message { .. } => {}
                ConnItem::Close { code, reason } => end = Some(Ending::new(code, reason)),
            }
        }
        let received = self.actor.received;
        let ready = |(after, _): &mut (u64, Frame)| *after <= received || end.is_some();
        for (_, frame) in self.held.extract_if(.., ready) {
            self.client.push(frame);
        }
        if let Some(end) = end {
            self.has_ended = true;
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
            message(&self.dialect, Outgoing::Error { error, action })
        };
        let (after, frame) = match &reply {
            Ok(reply) => {
                let response = Outgoing::Response {
                    id,
                    output: &reply.output,
                };
                (reply.after, message(&self.dialect, response))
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
        let frame = self.client.frame(frame);
        if after > self.actor.received && !self.has_ended {
            self.held.push((after, frame));
        } else {
            self.client.push(frame);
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
        if let Some(frame) = message(&self.dialect, refused) {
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
