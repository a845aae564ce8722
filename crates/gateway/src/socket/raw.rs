//! Raw WebSockets: the messages have the format that the client and the actor choose.
//!
//! Invariant: messages reach the actor one by one, in the order in which the client sent them. The next begins when the
//! one before it is committed.

use std::sync::Arc;

use clinch_types::{CallError, CallOp, ConnKind, code, group, limits};
use futures_util::StreamExt as _;
use futures_util::future::BoxFuture;
use http::header::HeaderMap;
use hyper::upgrade::OnUpgrade;
use tokio_tungstenite::tungstenite::Message;

use super::actor_link::{ActorLink, Called, Opening, is_transient};
use super::client_socket::{ClientSocket, Event};
use super::frame_rate::FrameRate;
use super::handshake::{Ending, close, open, refuse};
use super::keepalive::KeepAlive;
use super::wakes::Source;
use super::{Accepted, item, wait};
use crate::lapse::{self, Lapse};
use crate::state::{ConnectionContext, Gateway};

/// Opens a socket, or refuses it.
pub(super) async fn accept<'a>(
    gateway: &Arc<Gateway>,
    upgrade: OnUpgrade,
    headers: &HeaderMap,
    opening: Opening,
    context: &'a ConnectionContext,
) -> Accepted<'a> {
    let socket = open(upgrade, limits::RAW_MESSAGE_MAX).await?;
    let lapse = lapse::of_caller(gateway, headers, &opening.address);
    let mut actor = match ActorLink::open(gateway, headers, opening, ConnKind::Raw, &context.tracker).await {
        Ok(actor) => actor,
        Err(CallError::Failed(error)) if error.is(group::GUARD, code::OVERLOADED) => {
            close(socket, Ending::no_memory()).await;
            return None;
        }
        Err(error) if is_transient(&error) => {
            close(socket, Ending::unavailable()).await;
            return None;
        }
        Err(error) => {
            refuse(socket, &error.into_actor_error(), &context.stop).await;
            return None;
        }
    };
    let mut client = ClientSocket::new(socket, context);
    Some(Box::pin(async move {
        let ending = run(&mut client, &mut actor, lapse, context).await;
        let close = Box::pin(async move {
            if let Some(ending) = ending {
                client.close(ending, &context.stop).await;
            }
        });
        let end = Box::pin(futures_util::future::join(close, actor.leave()));
        end.await;
    }))
}

/// Runs until one side ends the connection. `None` when the client cannot receive a close frame any more.
async fn run(
    client: &mut ClientSocket,
    actor: &mut ActorLink,
    lapse: Lapse,
    context: &ConnectionContext,
) -> Option<Ending> {
    let mut rate = FrameRate::new(context, actor.actor);
    let mut keepalive = KeepAlive::new(context);
    let wakes = client.wakes.clone();
    let mut interrupts = wait::interrupts(lapse, context);
    let mut sending: Option<BoxFuture<'static, Called>> = None;
    // The actor has ended the connection before a message of the client. The next poll brings the reason.
    let mut has_ended = false;
    loop {
        let reads = sending.is_none() && rate.is_open() && !has_ended;
        tokio::select! {
            biased;
            Some(lapsed) = wakes.of(Source::Interrupts, interrupts.next()) => return Some(lapsed.unwrap_or_else(Ending::draining)),
            () = rate.wait() => {}
            items = actor.items() => match items.map(|items| item::pass_on(&items, client, None)) {
                Ok(None) => {}
                Ok(ending) => return ending,
                Err(error) if is_transient(&error) => return Some(Ending::unavailable()),
                Err(_) => return Some(Ending::ended()),
            },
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
            () = wakes.of(Source::Pings, keepalive.due()) => {
                if !keepalive.ping(client, reads) {
                    return None;
                }
            }
        }
    }
}
