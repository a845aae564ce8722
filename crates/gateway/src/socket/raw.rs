//! Raw WebSockets: the messages have the format that the client and the actor choose.
//!
//! Invariant: messages reach the actor one by one, in the order in which the client sent them. None runs after one that
//! has failed, and the answers to those before it precede the close. One call is under way at a time, with all messages that have come
//! since the last one.

use std::sync::Arc;
use std::time::Duration;

use clinch_types::{CallError, ConnKind, code, group, limits};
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

/// Messages of one call, and their bytes unless it has only one. Further ones wait in the socket.
const MESSAGES_MAX: usize = 256;
const BYTES_MAX: usize = limits::ARGS_MAX / 2;
/// How long the close after a failed message waits for the answers to earlier ones.
const ANSWERS_MAX: Duration = Duration::from_secs(10);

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
                    Err(error) => {
                        let ending = Ending::of(&error.into_actor_error());
                        let rest = tokio::time::timeout(ANSWERS_MAX, pass_on_rest(client, actor));
                        let _may_be_late = Box::pin(rest).await;
                        return Some(ending);
                    }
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
                if read.is_text() || read.is_binary() {
                    sending = Some(actor.run_messages(with_followers(read, client, &mut rate)));
                }
            }
            () = wakes.of(Source::Pings, keepalive.due()) => {
                if !keepalive.ping(client, reads) {
                    return None;
                }
            }
        }
    }
}

/// Passes on the items that the owner has for the client by now.
async fn pass_on_rest(client: &mut ClientSocket, actor: &mut ActorLink) {
    let newest = actor.newest_item().await.unwrap_or(0);
    while actor.received < newest {
        let Ok(items) = actor.items().await else { return };
        if item::pass_on(&items, client, None).is_some() {
            return;
        }
    }
}

/// This message, and those behind it that have arrived already.
fn with_followers(first: Message, client: &mut ClientSocket, rate: &mut FrameRate) -> Vec<Message> {
    let mut bytes = first.len();
    let mut messages = vec![first];
    while messages.len() < MESSAGES_MAX
        && rate.is_open()
        && let Some(room) = BYTES_MAX.checked_sub(bytes)
        && let Some(next) = client.take_message(room)
    {
        rate.count();
        bytes += next.len();
        messages.push(next);
    }
    client.expect_answers((messages.len() - 1) * limits::RAW_MESSAGE_MAX);
    messages
}
