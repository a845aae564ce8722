//! Raw WebSockets: the messages have the format that the client and the actor choose.
//!
//! Invariant: messages reach the actor one by one, in the order in which the client sent them. The next begins when the
//! one before it is committed.

use std::sync::Arc;

use clinch_types::{CallError, CallOp, ConnItem, ConnKind, Polled, limits};
use futures_util::future::BoxFuture;
use http::header::HeaderMap;
use hyper::upgrade::OnUpgrade;
use tokio_tungstenite::tungstenite::Message;

use super::actor_link::{ActorLink, Called, Opening, is_transient};
use super::client_socket::{ClientSocket, Event};
use super::frame_rate::FrameRate;
use super::handshake::{Ending, close, open, refuse};
use super::keepalive::KeepAlive;
use super::wait;
use crate::lapse::{self, Lapse};
use crate::state::{ConnectionContext, Gateway};

/// Serves one socket to its end.
pub(super) async fn serve(
    gateway: &Arc<Gateway>,
    upgrade: OnUpgrade,
    headers: &HeaderMap,
    opening: Opening,
    context: &ConnectionContext,
) {
    let Some(socket) = open(upgrade, limits::RAW_MESSAGE_MAX).await else {
        return;
    };
    let lapse = lapse::of_caller(gateway, headers, &opening.address);
    let mut actor = match ActorLink::open(gateway, headers, opening, ConnKind::Raw).await {
        Ok(actor) => actor,
        Err(error) if is_transient(&error) => return close(socket, Ending::unavailable()).await,
        Err(error) => return refuse(socket, &error.into_actor_error(), &context.stop).await,
    };
    let mut client = ClientSocket::new(socket, context.backlogs.enter());
    match run(&mut client, &mut actor, lapse, context).await {
        Some(ending) => tokio::join!(client.close(ending, &context.stop), actor.leave()).0,
        None => {
            drop(client);
            actor.leave().await;
        }
    }
}

/// Runs until one side ends the connection. `None` when the client cannot receive a close frame any more.
async fn run(
    client: &mut ClientSocket,
    actor: &mut ActorLink,
    mut lapse: Lapse,
    context: &ConnectionContext,
) -> Option<Ending> {
    let mut rate = FrameRate::new(context, actor.actor);
    let mut keepalive = KeepAlive::new(context);
    let mut poll = None;
    let mut sending: Option<BoxFuture<'static, Called>> = None;
    // The actor has ended the connection before a message of the client. The next poll brings the reason.
    let mut has_ended = false;
    loop {
        let polls = poll.is_none();
        if polls {
            poll = actor.poll(client.is_idle());
        }
        let poll_at = (polls && poll.is_none()).then(|| actor.poll_at());
        let reads = sending.is_none() && rate.is_open() && !has_ended;
        tokio::select! {
            biased;
            error = &mut lapse => return Some(Ending::of(&error)),
            () = context.stop.cancelled() => return Some(Ending::draining()),
            () = rate.wait() => {}
            () = wait::until(poll_at) => {}
            polled = wait::output_of(&mut poll) => {
                poll = None;
                if let Some(ending) = pass_on(client, actor, polled) {
                    return Some(ending);
                }
            }
            result = wait::output_of(&mut sending) => {
                sending = None;
                match result {
                    Ok(_) => {}
                    Err(error) if is_transient(&error) => return Some(Ending::unavailable()),
                    Err(CallError::Failed(error)) if error.code == "connection_ended" => has_ended = true,
                    Err(error) => return Some(Ending::of(&error.into_actor_error())),
                }
            }
            event = client.next(reads) => {
                let read = match event {
                    Event::Read(Some(Ok(read))) => read,
                    Event::Read(Some(Err(error))) => return Ending::of_read(&error),
                    Event::Read(None) | Event::Gone => return None,
                    Event::Sent => continue,
                };
                rate.count();
                let (text, data) = match read {
                    Message::Text(text) => (true, text.as_bytes().to_vec()),
                    Message::Binary(data) => (false, data.to_vec()),
                    _ => continue,
                };
                let conn = actor.conn;
                sending = Some(actor.run(CallOp::Message { conn, text, data }));
            }
            () = keepalive.due() => {
                if !keepalive.ping(client, reads) {
                    return None;
                }
            }
        }
    }
}

/// Passes the messages of the actor on to the client. Returns how the connection ends, if it does.
fn pass_on(
    client: &mut ClientSocket,
    actor: &mut ActorLink,
    polled: Result<Polled, CallError>,
) -> Option<Ending> {
    let polled = match polled {
        Ok(polled) => polled,
        Err(error) if is_transient(&error) => return Some(Ending::unavailable()),
        Err(_) => return Some(Ending::ended()),
    };
    for item in actor.take(polled) {
        let message = match item {
            ConnItem::Message { text: false, data } => Message::binary(data),
            // The owner has checked that the text is UTF-8.
            ConnItem::Message { text: true, data } => {
                Message::text(String::from_utf8_lossy(&data).into_owned())
            }
            ConnItem::Event { .. } => continue,
            ConnItem::Close { code, reason } => return Some(Ending::new(code, reason)),
        };
        client.send(message);
    }
    None
}
