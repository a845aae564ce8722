//! The WebSocket of a client to a hosted actor. Its frames pass unchanged, in both directions, unless its token is narrowed (`frame_guard`).

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use clinch_runner::{ActorSocket, Close, Frame, SocketEvent};
use futures_util::{FutureExt as _, StreamExt as _};
use http::header::HeaderMap;
use hyper::upgrade::OnUpgrade;
use tokio::time::Instant;
use tokio_tungstenite::tungstenite::Message;
use tokio_tungstenite::tungstenite::protocol::frame::coding::CloseCode;

use super::actor_link::{Opening, is_transient};
use super::client_socket::{ClientSocket, Event};
use super::frame_guard::{FrameGuard, Stopped};
use super::frame_rate::FrameRate;
use super::handshake::{Ending, close, open, pause, refuse};
use super::keepalive::KeepAlive;
use super::wakes::Source;
use super::{Accepted, item, wait};
use crate::call::bearer;
use crate::hosted::counting::SocketCalls;
use crate::hosted::{Hosted, headers_for, inspector_token, path_of};
use crate::http::address::Who;
use crate::lapse::{self, Lapse};
use crate::routes::inspector::own_token;
use crate::state::{ConnectionContext, Gateway};

/// How long the actor may take to accept a client, with its start and the wait for a runner.
const OPEN_MAX: Duration = Duration::from_secs(30);
/// Messages of the actor that are taken at once.
const READY_MAX: usize = 63;
/// The path of RivetKit's inspector.
pub(super) const INSPECTOR: &str = "/inspector/connect";

/// Opens a socket, or refuses it. The token of one to [`INSPECTOR`] must have been checked for that.
pub(super) async fn accept<'a>(
    gateway: &'a Gateway,
    upgrade: OnUpgrade,
    (headers, opening): (&HeaderMap, Opening),
    hosted: Hosted<'a>,
    context: &'a ConnectionContext,
) -> Accepted<'a> {
    let lapse = lapse_of(gateway, headers, &opening);
    let socket = open(upgrade, clinch_runner::CLIENT_MESSAGE_MAX).await?;
    let (path, mut headers) = match path_of(&opening.address) {
        Ok(path) => (path, headers_for(gateway, headers, &opening.address)),
        Err(error) => {
            refuse(socket, error.error(), &context.stop).await;
            return None;
        }
    };
    let source = clinch_runner::Watch::source_in(&headers);
    let state = source
        .and_then(|_| clinch_runner::Watch::state_in(&headers))
        .map(Box::<str>::from);
    let connected = Box::pin(async {
        if opening.address.path == INSPECTOR {
            // The runner wants a token of its own.
            let given = opening.protocols.inspector_token.as_deref();
            let token = inspector_token(gateway, &hosted, &opening.address.who, given).await?;
            let protocols = format!("rivet, rivet_inspector_token.{token}");
            headers.retain(|(name, _)| !matches!(name.as_str(), "authorization" | "sec-websocket-protocol"));
            headers.push(("sec-websocket-protocol".to_owned(), protocols));
        }
        hosted
            .runners
            .connect(&hosted.actor, (path, headers), OPEN_MAX)
            .await
    });
    let mut actor = match context.stop.run_until_cancelled(connected).await {
        Some(Ok(Ok(actor))) => actor,
        Some(Ok(Err(refusal))) => {
            pause(&context.stop).await;
            close(socket, ending_of(refusal)).await;
            return None;
        }
        // Clients connect again only after this reason, and a runner may come later.
        Some(Err(error)) if is_transient(&error) || is_unavailable(&error) => {
            close(socket, Ending::unavailable()).await;
            return None;
        }
        Some(Err(error)) => {
            refuse(socket, &error.into_actor_error(), &context.stop).await;
            return None;
        }
        None => {
            close(socket, Ending::draining()).await;
            return None;
        }
    };
    opening
        .permit
        .into_iter()
        .for_each(|permit| permit.note_id(actor.actor()));
    let mut client = ClientSocket::new(socket, context);
    let (address, encoding) = (opening.address, opening.protocols.encoding);
    let guard = opening
        .narrowed
        .map(|narrowed| FrameGuard::new(narrowed, encoding.as_deref()));
    Some(Box::pin(async move {
        let calls = SocketCalls::of(
            gateway,
            &hosted,
            (actor.actor(), source, state),
            (&address, encoding.as_deref()),
        );
        drop((address, encoding));
        let (ending, of_client) = run(&mut client, &mut actor, calls, guard, lapse, context).await;
        let to_client = Box::pin(async {
            if let Some(ending) = ending {
                client.close(ending, &context.stop).await;
            }
        });
        tokio::join!(
            to_client,
            context.stop.run_until_cancelled(Box::pin(actor.close(of_client)))
        );
    }))
}

/// The content of a message that other clients may get, too.
struct Shared(Arc<Frame>);

impl AsRef<[u8]> for Shared {
    fn as_ref(&self) -> &[u8] {
        &self.0.data
    }
}

/// Passes this event on to the client, and those that are ready behind it. They share a write. Returns the end, if it is among them.
fn pass_on(
    first: SocketEvent,
    actor: &mut ActorSocket,
    client: &mut ClientSocket,
    calls: &mut SocketCalls<'_>,
) -> Option<Close> {
    let ready = std::iter::from_fn(|| actor.next().now_or_never());
    for event in std::iter::once(first).chain(ready.take(READY_MAX)) {
        match event {
            SocketEvent::Message(frame) => {
                calls.received(&frame.data);
                let is_text = !frame.is_binary;
                client.send(item::message_of(Bytes::from_owner(Shared(frame)), is_text));
            }
            SocketEvent::Room => {}
            SocketEvent::Close(close) => return Some(close),
        }
    }
    client.write_now();
    None
}

/// The inspector has tokens of its own, and takes them from other places.
fn lapse_of(gateway: &Gateway, headers: &HeaderMap, opening: &Opening) -> Lapse {
    if opening.address.path != INSPECTOR {
        return lapse::of_caller(gateway, headers, &opening.address);
    }
    let token = opening
        .protocols
        .inspector_token
        .as_deref()
        .or_else(|| bearer(headers));
    if let Who::Id(id) = opening.address.who
        && let Some(own) = own_token(gateway, id, token)
    {
        return gateway.backend.until_inspector_is_refused(id, own);
    }
    gateway.backend.until_refused(token, None)
}

fn is_unavailable(error: &clinch_types::CallError) -> bool {
    matches!(error, clinch_types::CallError::Failed(error) if error.is(clinch_types::group::GUARD, clinch_runner::NO_RUNNER))
}

fn ending_of(Close { code, reason }: Close) -> Ending {
    // Some codes only describe an end, and must not be sent.
    Ending::new(
        if CloseCode::from(code).is_allowed() {
            code
        } else {
            1000
        },
        reason,
    )
}

/// Runs until one side ends the connection. Returns the close frames for the client, if it can still receive one, and for the actor.
async fn run(
    client: &mut ClientSocket,
    actor: &mut ActorSocket,
    mut calls: SocketCalls<'_>,
    mut guard: Option<FrameGuard>,
    lapse: Lapse,
    context: &ConnectionContext,
) -> (Option<Ending>, Close) {
    let mut rate = FrameRate::new(context, actor.actor());
    let mut keepalive = KeepAlive::new(context);
    let wakes = client.wakes.clone();
    let mut interrupts = wait::interrupts(lapse, context);
    let mut of_client = Close::new(1006, "the client is gone");
    // A long message counts towards the memory of the node until the runner has it.
    let mut unsent = None;
    // When the gateway stops, no frame is read any more, and running actions have until this time.
    let mut end_at = None;
    let ending = loop {
        if end_at.is_some() && !calls.is_waiting() && client.is_idle() {
            break Some(Ending::draining());
        }
        drop(unsent.take_if(|_| actor.has_room()));
        let reads = actor.has_room() && rate.is_open() && end_at.is_none();
        tokio::select! {
            biased;
            Some(lapsed) = wakes.of(Source::Interrupts, interrupts.next()) => match lapsed {
                None if calls.is_waiting() => end_at = Some(Instant::now() + context.drain),
                _ => break Some(lapsed.unwrap_or_else(Ending::draining)),
            },
            () = wait::until(end_at) => break Some(Ending::draining()),
            () = rate.wait() => {}
            event = actor.next() => if let Some(close) = pass_on(event, actor, client, &mut calls) {
                break Some(ending_of(close));
            },
            event = client.next(reads) => {
                let (mut data, is_binary) = match event {
                    Event::Read(Some(Ok(Message::Text(text)))) => (text.as_bytes().to_vec(), false),
                    Event::Read(Some(Ok(Message::Binary(data)))) => (data.into(), true),
                    Event::Read(Some(Ok(Message::Close(frame)))) => {
                        of_client = frame.map_or(Close::new(1000, ""), |frame| Close::new(frame.code.into(), frame.reason.as_str()));
                        continue;
                    }
                    Event::Read(Some(Ok(_))) | Event::Sent => continue,
                    Event::Read(Some(Err(error))) => break Ending::of_read(&error),
                    Event::Read(None) | Event::Gone => break None,
                };
                rate.count();
                match guard.as_mut().map(|guard| guard.check(&mut data)) {
                    None | Some(Ok(())) => {}
                    Some(Err(Stopped::Refused(answer))) => {
                        client.send(answer);
                        continue;
                    }
                    Some(Err(Stopped::Unreadable(ending))) => break Some(ending),
                }
                calls.sent(&data);
                if calls.is_json() {
                    crate::hosted::json::keep_numbers(&mut data);
                }
                let len = data.len();
                actor.send(Frame { data, is_binary });
                unsent = (!actor.has_room()).then(|| client.hold(len));
            }
            () = wakes.of(Source::Pings, keepalive.due()) => {
                if !keepalive.ping(client, reads) {
                    break None;
                }
            }
        }
    };
    if ending.is_some() {
        calls.cut();
    }
    (ending, of_client)
}
