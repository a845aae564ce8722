//! The WebSocket of a client to a hosted actor. Its frames pass unchanged, in both directions.

use std::time::Duration;

use clinch_runner::{ActorSocket, Close, Frame, SocketEvent};
use http::header::HeaderMap;
use hyper::upgrade::OnUpgrade;
use tokio_tungstenite::tungstenite::Message;
use tokio_tungstenite::tungstenite::protocol::frame::coding::CloseCode;

use super::actor_link::{Opening, is_transient};
use super::client_socket::{ClientSocket, Event};
use super::frame_rate::FrameRate;
use super::handshake::{Ending, close, open, pause, refuse};
use super::keepalive::KeepAlive;
use crate::call::bearer;
use crate::hosted::counting::SocketCalls;
use crate::hosted::{Hosted, headers_for, inspector_token, path_of};
use crate::http::address::Who;
use crate::lapse::{self, Lapse};
use crate::routes::inspector::is_own_token;
use crate::state::{ConnectionContext, Gateway};

/// How long the actor may take to accept a client, with its start and the wait for a runner.
const OPEN_MAX: Duration = Duration::from_secs(30);
/// The path of RivetKit's inspector.
pub(super) const INSPECTOR: &str = "/inspector/connect";

/// Serves one socket to its end. The token of one to [`INSPECTOR`] must have been checked for that.
pub(super) async fn serve(
    gateway: &Gateway,
    upgrade: OnUpgrade,
    (headers, opening): (&HeaderMap, Opening),
    hosted: Hosted<'_>,
    context: &ConnectionContext,
) {
    let lapse = lapse_of(gateway, headers, &opening);
    let Some(socket) = open(upgrade, hosted.runners.client_message_max()).await else {
        return;
    };
    let (path, mut headers) = match path_of(&opening.address) {
        Ok(path) => (path, headers_for(gateway, headers, &opening.address)),
        Err(error) => return refuse(socket, error.error(), &context.stop).await,
    };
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
            return close(socket, ending_of(refusal)).await;
        }
        // Clients connect again only after this reason, and a runner may come later.
        Some(Err(error)) if is_transient(&error) || is_unavailable(&error) => {
            return close(socket, Ending::unavailable()).await;
        }
        Some(Err(error)) => return refuse(socket, &error.into_actor_error(), &context.stop).await,
        None => return close(socket, Ending::draining()).await,
    };
    opening
        .permit
        .into_iter()
        .for_each(|permit| permit.note_id(actor.actor()));
    let mut client = ClientSocket::new(socket, context.backlogs.enter());
    let encoding = opening.protocols.encoding.as_deref();
    let calls = SocketCalls::of(gateway, &hosted, actor.actor(), (&opening.address, encoding));
    let (ending, of_client) = run(&mut client, &mut actor, calls, lapse, context).await;
    let to_client = async {
        if let Some(ending) = ending {
            client.close(ending, &context.stop).await;
        }
    };
    tokio::join!(
        to_client,
        context.stop.run_until_cancelled(actor.close(of_client))
    );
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
    match opening.address.who {
        Who::Id(id) if is_own_token(gateway, id, token) => gateway.backend.until_inspectors_are_refused(),
        Who::Id(_) | Who::Key { .. } => gateway.backend.until_refused(token, None),
    }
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
    mut lapse: Lapse,
    context: &ConnectionContext,
) -> (Option<Ending>, Close) {
    let mut rate = FrameRate::new(context, actor.actor());
    let mut keepalive = KeepAlive::new(context);
    let mut of_client = Close::new(1006, "the client is gone");
    // A long message counts towards the memory of the node until the runner has it.
    let mut unsent = None;
    let ending = loop {
        drop(unsent.take_if(|_| actor.has_room()));
        let reads = actor.has_room() && rate.is_open();
        tokio::select! {
            biased;
            error = &mut lapse => break Some(Ending::of(&error)),
            () = context.stop.cancelled() => break Some(Ending::draining()),
            () = rate.wait() => {}
            event = client.next(reads) => {
                let (data, is_binary) = match event {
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
                calls.sent(&data);
                let len = data.len();
                actor.send(Frame { data, is_binary });
                unsent = (!actor.has_room()).then(|| client.hold(len));
            }
            event = actor.next() => match event {
                SocketEvent::Message(Frame { data, is_binary }) => {
                    calls.received(&data);
                    client.send(match is_binary {
                        true => Message::binary(data),
                        false => Message::text(String::from_utf8_lossy(&data).into_owned()),
                    });
                }
                SocketEvent::Room => {}
                SocketEvent::Close(close) => break Some(ending_of(close)),
            },
            () = keepalive.due() => {
                if !keepalive.ping(client, reads) {
                    break None;
                }
            }
        }
    };
    (ending, of_client)
}
