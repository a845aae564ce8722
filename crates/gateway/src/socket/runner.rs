//! The WebSocket of a runner. The limits for clients do not hold for it: all its actors share it.
//!
//! Not here: its messages (`clinch-runner`).

use std::future::ready;

use bytes::Bytes;
use clinch_runner::{Close, Connecting, MESSAGE_MAX};
use clinch_types::{ActorError, code, group};
use futures_util::{SinkExt as _, StreamExt as _};
use http::header::ORIGIN;
use http::request::Parts;
use hyper::upgrade::OnUpgrade;
use tokio_tungstenite::tungstenite::protocol::frame::Frame;
use tokio_tungstenite::tungstenite::protocol::frame::coding::{Data, OpCode};
use tokio_tungstenite::tungstenite::{Error as SocketError, Message};

use super::handshake::{Ending, close, open_wide, pause};
use crate::http::error::HttpError;
use crate::routes::parameters::Parameters;
use crate::state::{ConnectionContext, Gateway};
use crate::{access, call};

/// Whether an upgrade is that of a runner.
pub(super) fn is_runner(request: &Parts) -> bool {
    matches!(request.uri.path(), "/envoys/connect" | "/runners/connect")
}

/// Serves one socket to its end.
pub(super) async fn serve(
    gateway: &Gateway,
    upgrade: OnUpgrade,
    request: &Parts,
    token: Option<&str>,
    context: &ConnectionContext,
) {
    let admitted = admit(gateway, request, token);
    let Some(mut socket) = open_wide(upgrade, if admitted.is_ok() { MESSAGE_MAX } else { 0 }).await else {
        return;
    };
    let served = async {
        let connecting = admitted.map_err(|error| error.error().clone())?;
        let runners = access::runners(gateway).map_err(|error| error.error().clone())?;
        let (sink, stream) = (&mut socket).split();
        let mut sink = sink.with_flat_map(|bytes| futures_util::stream::iter(frames_of(bytes).map(Ok)));
        let token = token.or_else(|| call::bearer(&request.headers));
        let lapse = gateway.backend.until_refused(token, Some(&connecting.namespace));
        // After the lapse, the runner counts as disconnected.
        let mut stream = stream
            .filter_map(|read| ready(message_of(read)))
            .take_until(lapse);
        let served = runners.serve(connecting, &mut stream, &mut sink).await;
        stream.take_result().map_or(served, Err)
    };
    let ending = match context.stop.run_until_cancelled(Box::pin(served)).await {
        Some(Ok(Close { code, reason })) => Ending::new(code, reason),
        Some(Err(ActorError {
            group, code, message, ..
        })) => {
            tracing::warn!(reason = ?message, "a runner is refused");
            pause(&context.stop).await;
            // RivetKit logs what follows the `#`.
            Ending::new(1011, format!("{group}.{code}#{message}"))
        }
        None => Ending::draining(),
    };
    close(socket, ending).await;
}

/// RivetKit drops its connection after a frame of more than 16 MiB.
fn frames_of(bytes: Bytes) -> impl Iterator<Item = Message> {
    const FRAME_MAX: usize = 8 << 20;
    (0..bytes.len()).step_by(FRAME_MAX).map(move |from| {
        let (to, kind) = (
            bytes.len().min(from + FRAME_MAX),
            if from == 0 { Data::Binary } else { Data::Continue },
        );
        Message::Frame(Frame::message(
            bytes.slice(from..to),
            OpCode::Data(kind),
            to == bytes.len(),
        ))
    })
}

fn message_of(read: Result<Message, SocketError>) -> Option<Result<Bytes, Close>> {
    let refuse = |reason: String| Some(Err(Close::new(1011, reason)));
    match read {
        Ok(Message::Binary(bytes)) => Some(Ok(bytes)),
        Ok(Message::Text(_)) => refuse("ws.invalid_packet#the messages of a runner are binary".to_owned()),
        Ok(_) => None,
        Err(SocketError::Capacity(error)) => refuse(format!("message.incoming_too_long#{error}")),
        Err(error) => refuse(format!("ws.connection_closed#{error}")),
    }
}

fn admit(gateway: &Gateway, request: &Parts, token: Option<&str>) -> Result<Connecting, HttpError> {
    // A gateway without tokens accepts pages of localhost, and a runner sees all calls of its namespace.
    if request.headers.contains_key(ORIGIN) {
        return Err(HttpError::new(
            group::AUTH,
            code::FORBIDDEN,
            "a web page cannot be a runner",
        ));
    }
    let parameters = Parameters::read(&request.uri)?;
    let namespace = parameters.text("namespace").unwrap_or("default");
    gateway
        .backend
        .authorize_runner(token.or_else(|| call::bearer(&request.headers)), namespace)?;
    access::started(gateway)?;
    call::known_namespace(gateway, namespace)?;
    let invalid = |name: &str| {
        HttpError::new(
            "ws",
            "invalid_request",
            format!("the parameter {name} is missing or wrong"),
        )
    };
    let number = |name| {
        parameters
            .text(name)
            .map(|text| text.parse().map_err(|_| invalid(name)))
            .transpose()
    };
    let protocol = number("protocol_version")?.ok_or_else(|| invalid("protocol_version"))?;
    // The numbers of the two protocols overlap.
    let is_envoy = request.uri.path().starts_with("/envoys");
    let key_name = if is_envoy { "envoy_key" } else { "runner_key" };
    let version = number("version")?.unwrap_or(1);
    Ok(Connecting {
        is_envoy,
        protocol,
        namespace: namespace.to_owned(),
        key: parameters
            .text(key_name)
            .ok_or_else(|| invalid(key_name))?
            .to_owned(),
        pool: parameters
            .text("pool_name")
            .map(|pool| (pool.to_owned(), version)),
        is_plain_on_purpose: parameters.text("plain") == Some("true"),
    })
}
