//! WebSockets: the upgrade, and the handler of each kind.
//!
//! Invariant: every valid upgrade is accepted, because clients cannot see the response to a refused one. An error is
//! told in a close frame with a reason that clients understand. A socket stays open only while its client answers
//! pings.
//! Not here: the messages of a socket (`conn` for actor connections, `raw` for WebSockets that the actor serves
//! itself, `hosted` for those of TypeScript actors, `runner` for the processes that run these).

mod actor_link;
mod client_socket;
mod conn;
mod frame_guard;
mod frame_rate;
mod frame_reader;
mod frame_writer;
mod handshake;
mod hosted;
mod item;
mod keepalive;
mod raw;
mod relay;
mod runner;
mod sub_protocols;
mod wait;
pub(crate) mod wakes;

use std::sync::Arc;

use axum::body::Body;
use axum::extract::Request;
use axum::response::Response;
use clinch_types::{code, group};
use futures_util::future::BoxFuture;
use http::header::{
    CONNECTION, HeaderName, HeaderValue, SEC_WEBSOCKET_ACCEPT, SEC_WEBSOCKET_KEY, SEC_WEBSOCKET_PROTOCOL,
    SEC_WEBSOCKET_VERSION, UPGRADE,
};
use http::{Method, StatusCode};
use hyper::upgrade::OnUpgrade;
use tokio::sync::OwnedSemaphorePermit;
use tokio_tungstenite::tungstenite::handshake::derive_accept_key;

use self::actor_link::Opening;
use self::handshake::{Ending, open, refuse, reject};
pub(crate) use self::relay::Relays;
#[cfg(feature = "fuzzing")]
pub(crate) use self::sub_protocols::read_all as read_sub_protocols;
use self::sub_protocols::{PROTOCOL, SubProtocols};
use crate::access;
use crate::http::address::{Address, shown};
use crate::http::error::HttpError;
use crate::limits::rate::OverLimit;
use crate::routes::inspector::admit_socket;
use crate::scoped::caller;
use crate::state::{ConnectionContext, Gateway, NoStream};

/// Whether a request asks to become a WebSocket.
pub(crate) fn is_upgrade(request: &Request) -> bool {
    let has = |name: HeaderName, wanted: &str| {
        let values = request.headers().get_all(name);
        values.iter().any(|value| {
            let text = value.to_str().unwrap_or_default();
            text.split(',')
                .any(|token| token.trim().eq_ignore_ascii_case(wanted))
        })
    };
    request.method() == Method::GET && has(UPGRADE, "websocket") && has(CONNECTION, "upgrade")
}

/// Accepts an upgrade, and serves the socket in a task of its own. With `over_limit` the socket is closed at once.
pub(crate) fn accept(
    gateway: &Arc<Gateway>,
    mut request: Request,
    over_limit: Option<OverLimit>,
) -> Result<Response, HttpError> {
    let version = request.headers().get(SEC_WEBSOCKET_VERSION);
    let key = request.headers().get(SEC_WEBSOCKET_KEY);
    let (Some(key), Some(b"13")) = (key, version.map(HeaderValue::as_bytes)) else {
        return Err(HttpError::bad_request(
            "a WebSocket of version 13 with a key is expected",
        ));
    };
    let accepted = HeaderValue::try_from(derive_accept_key(key.as_bytes())).expect("base64 is ASCII");
    let Some(context) = request.extensions_mut().remove::<ConnectionContext>() else {
        return Err(HttpError::not_implemented("a WebSocket inside of another server"));
    };
    let protocols = SubProtocols::read(request.headers());
    let mut response = Response::new(Body::empty());
    *response.status_mut() = StatusCode::SWITCHING_PROTOCOLS;
    let headers = response.headers_mut();
    headers.insert(CONNECTION, HeaderValue::from_static("upgrade"));
    headers.insert(UPGRADE, HeaderValue::from_static("websocket"));
    headers.insert(SEC_WEBSOCKET_ACCEPT, accepted);
    if protocols.rivet {
        headers.insert(SEC_WEBSOCKET_PROTOCOL, HeaderValue::from_static(PROTOCOL));
    }
    let upgrade = hyper::upgrade::on(&mut request);
    let request = Box::new((request.into_parts().0, protocols, over_limit));
    let gateway = gateway.clone();
    context.tracker.clone().spawn(async move {
        // The task of an open socket has room for neither the request nor the opening.
        let admitted = Box::pin(admit(&gateway, upgrade, request, &context)).await;
        if let Some((session, _permit)) = admitted {
            session.await;
            gateway.metrics.sockets.decrement(1.0);
        }
    });
    Ok(response)
}

/// What serves a socket until it is closed. `None` if it was refused.
type Accepted<'a> = Option<BoxFuture<'a, ()>>;

/// Checks the limits, and opens the socket of a client. That of a runner is served to its end.
async fn admit<'a>(
    gateway: &'a Arc<Gateway>,
    upgrade: OnUpgrade,
    request: Box<(http::request::Parts, SubProtocols, Option<OverLimit>)>,
    context: &'a ConnectionContext,
) -> Option<(BoxFuture<'a, ()>, OwnedSemaphorePermit)> {
    let (mut parts, protocols, over_limit) = *request;
    if runner::is_runner(&parts) {
        Box::pin(runner::serve(
            gateway,
            upgrade,
            &parts,
            protocols.token.as_deref(),
            context,
        ))
        .await;
        return None;
    }
    let ending = match (over_limit, gateway.admit_stream()) {
        (Some(over), _) => Ending::over_limit(&over),
        (None, Err(NoStream::Sockets(limit))) => {
            tracing::warn!(limit, "too many WebSockets are open on this node");
            Ending::too_many("max-sockets", limit)
        }
        (None, Err(NoStream::Memory(shortage))) => {
            Ending::too_many("memory-mib", shortage.budget_mib as usize)
        }
        (None, Ok(permit)) => {
            gateway.metrics.sockets.increment(1.0);
            let session = open_to_actor(gateway, upgrade, &mut parts, protocols, context).await;
            if session.is_none() {
                gateway.metrics.sockets.decrement(1.0);
            }
            return session.zip(Some(permit));
        }
    };
    gateway.metrics.shed.increment(1);
    reject(upgrade, ending).await;
    None
}

async fn open_to_actor<'a>(
    gateway: &'a Arc<Gateway>,
    upgrade: OnUpgrade,
    request: &mut http::request::Parts,
    protocols: SubProtocols,
    context: &'a ConnectionContext,
) -> Accepted<'a> {
    let error = match Box::pin(opening_of(gateway, request, protocols)).await {
        Ok(mut opening) if matches!(opening.address.kind(), "connect" | "websocket") => {
            match context.client.begin_request(&opening.address.who) {
                Ok(permit) => opening.permit = permit,
                Err(over) => {
                    gateway.metrics.shed.increment(1);
                    reject(upgrade, Ending::over_limit(&over)).await;
                    return None;
                }
            }
            let (headers, Address { who, token, .. }) = (&request.headers, &opening.address);
            let found = match crate::hosted::may_be(gateway, who) {
                true => Box::pin(crate::hosted::find(gateway, headers, who, token.clone())).await,
                false => Ok(None),
            };
            match (found, opening.address.kind()) {
                (Ok(Some(found)), _) => {
                    return Box::pin(hosted::accept(
                        gateway,
                        upgrade,
                        (headers, opening),
                        found,
                        context,
                    ))
                    .await;
                }
                (Ok(None), "connect") => {
                    return conn::accept(gateway, upgrade, headers, opening, context).await;
                }
                (Ok(None), _) => return raw::accept(gateway, upgrade, headers, opening, context).await,
                (Err(error), _) => error,
            }
        }
        Ok(opening)
            if opening.address.path == hosted::INSPECTOR
                && crate::hosted::may_be(gateway, &opening.address.who) =>
        {
            let (headers, token) = (&request.headers, opening.protocols.inspector_token.as_deref());
            match Box::pin(admit_socket(gateway, headers, token, &opening.address)).await {
                Ok(Some(found)) => {
                    return Box::pin(hosted::accept(
                        gateway,
                        upgrade,
                        (headers, opening),
                        found,
                        context,
                    ))
                    .await;
                }
                Ok(None) => no_socket(&opening),
                Err(error) => error,
            }
        }
        Ok(opening) => no_socket(&opening),
        Err(error) => error,
    };
    if let Some(socket) = open(upgrade, 0).await {
        refuse(socket, error.error(), &context.stop).await;
    }
    None
}

fn no_socket(opening: &Opening) -> HttpError {
    let message = format!(
        "There is no WebSocket at {} in an actor.",
        shown(&opening.address.path)
    );
    HttpError::new(group::ACTOR, code::NOT_FOUND, message)
}

/// Reads what an upgrade request asks for, and checks its scoped token if it has one.
async fn opening_of(
    gateway: &Gateway,
    request: &mut http::request::Parts,
    protocols: SubProtocols,
) -> Result<Opening, HttpError> {
    access::has_actors(gateway)?;
    let address = protocols.address(&request.uri, &request.headers)?;
    let mut address = address.ok_or_else(|| {
        let path = shown(request.uri.path());
        HttpError::guard("no_route", format!("{path} leads to no actor"))
    })?;
    address.skips_ready_wait |= protocols.skips_ready_wait;
    crate::resolve::address(gateway, &request.headers, &mut address).await?;
    let narrowed = match address.kind() {
        "inspector" => None,
        _ => caller::admit(gateway, &request.method, &mut request.headers, &mut address).await?,
    };
    Ok(Opening {
        address,
        narrowed,
        params: protocols.params()?,
        protocols,
        permit: None,
    })
}
