//! An HTTP request to a hosted actor, and its response.

use std::time::Duration;

use axum::body::{Body, HttpBody as _};
use axum::extract::Request;
use axum::response::Response;
use bytes::Bytes;
use clinch_runner::{Headers, Upload};
use clinch_types::keyed::Idempotency;
use clinch_types::{ActorError, HttpBody, HttpReply, code, group, limits, token_headers};
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use http::request::Parts;

use super::state_edit::StateEdit;
use super::{Hosted, counting, headers_for, json, path_of};
use crate::backend::StreamBody;
use crate::call;
use crate::codec::percent;
use crate::http::address::{Address, shown};
use crate::http::body::ACTION_MAX;
use crate::http::error::HttpError;
use crate::http::flow::Flow;
use crate::idempotency::{self, RequestKey};
use crate::limits::per_actor;
use crate::routes::actor::raw;
use crate::scoped::narrowed::no_hosted_reads;
use crate::state::Gateway;

/// How long a raw request of unknown length may take to end, and still go as a whole. RivetKit's clients send no lengths.
const WHOLE_WAIT: Duration = Duration::from_millis(50);

/// RivetKit sends each name once. So the preload sends every `Set-Cookie` but the last under this name, with its number.
const EARLIER_COOKIE: &str = "access-control-clinch-cookie-";

/// Answers a request of a client.
pub(crate) async fn answer(
    gateway: &Gateway,
    request: Request,
    address: &Address,
    hosted: Hosted<'_>,
) -> Result<Response, HttpError> {
    match address.kind() {
        "action" | "queue" | "request" | "health" | "metadata" => {}
        kind @ ("connect" | "websocket") => {
            return Err(HttpError::bad_request(format!("/{kind} is for WebSockets")));
        }
        _ => {
            let message = format!("There is no {} in an actor.", shown(&address.path));
            return Err(HttpError::new(group::ACTOR, code::NOT_FOUND, message));
        }
    }
    if request.headers().contains_key(token_headers::READ_ONLY) {
        return Err(no_hosted_reads().into());
    }
    // RivetKit would take the body for JSON without arguments, and run the action.
    if matches!(address.kind(), "action" | "queue") && call::plain_of(request.headers()).is_some() {
        let message = "the encoding plain is only for actions of Rust actors, and this is a TypeScript actor: use json, cbor or bare";
        return Err(HttpError::new("encoding", "invalid", message));
    }
    pass(gateway, request, address, &hosted, None).await
}

/// Answers a request to the inspector whose token was checked. The runner wants a token of its own.
pub(crate) async fn inspect(
    gateway: &Gateway,
    request: Request,
    address: &Address,
    hosted: Hosted<'_>,
) -> Result<Response, HttpError> {
    let token = call::with_permit(
        gateway,
        gateway.config.call_timeout(),
        super::inspector_token(gateway, &hosted, &address.who, call::bearer(request.headers())),
    );
    let token = token.await?;
    let is_forced = percent::pairs(&address.query).any(|pair| pair == ("force", "true"));
    if request.method() == http::Method::PATCH && address.path == "/inspector/state" && !is_forced {
        let _permit = gateway.admit()?;
        let edit = StateEdit {
            hosted: &hosted,
            token: &token,
            timeout: gateway.config.call_timeout(),
        };
        Box::pin(edit.check()).await?;
    }
    pass(gateway, request, address, &hosted, Some(token)).await
}

async fn pass(
    gateway: &Gateway,
    request: Request,
    address: &Address,
    hosted: &Hosted<'_>,
    token: Option<String>,
) -> Result<Response, HttpError> {
    let (parts, body) = request.into_parts();
    let (path, mut headers) = (path_of(address)?, headers_for(gateway, &parts.headers, address));
    if let Some(token) = token {
        headers.retain(|(name, _)| name != "authorization");
        headers.push(("authorization".to_owned(), format!("Bearer {token}")));
    }
    let is_raw = address.kind() == "request";
    // Before the request is executed: without a permit its response would be lost.
    let permit = is_raw.then(|| raw::stream_permit(gateway)).transpose()?;
    let (mut body, _memory) = match body.size_hint().exact() {
        Some(len) if is_raw && len > ACTION_MAX as u64 => (streamed(gateway, body).await?, None),
        None if is_raw => (streamed(gateway, body).await?, None),
        _ => {
            // The runner has its own limit, which its program may raise up to this one.
            let max = limits::HTTP_BODY_MAX.min(clinch_runner::CLIENT_MESSAGE_MAX);
            let mut whole = gateway.bodies.read(body, max).await?;
            (
                Upload::Whole(std::mem::take(&mut whole.bytes).into()),
                Some(whole),
            )
        }
    };
    let key = match (&body, address.kind()) {
        (Upload::Whole(body), "action" | "queue") if parts.method == http::Method::POST => {
            RequestKey::of(gateway, &parts.headers).map(|key| key.for_call(address.path.as_bytes(), body))
        }
        _ => None,
    };
    // After the key, which is for the bytes that the client has sent.
    if let Upload::Whole(body) = &mut body
        && matches!(address.kind(), "action" | "queue")
    {
        respell(body, &mut headers)?;
    }
    // Unless the node of the runner says otherwise.
    let idempotency = key.is_some().then_some(Idempotency::Ignored);
    let watch = counting::watch(hosted, address, &mut headers);
    let method = parts.method.as_str().to_owned();
    let request = clinch_runner::Request {
        method,
        path,
        headers,
        body,
    };
    let (timeout, began) = (gateway.config.call_timeout(), tokio::time::Instant::now());
    let answered = hosted.runners.request(&hosted.actor, request, key, timeout);
    let answered = match address.kind() {
        // Such a sender may wait until its message is processed.
        "queue" => {
            let _permit = gateway.admit_sender()?;
            call::with_timeout(timeout, answered).await
        }
        _ => call::with_permit(gateway, timeout, answered).await,
    };
    if address.kind() == "action" {
        gateway.metrics.action_seconds.record(began.elapsed());
    }
    counting::request(
        gateway,
        (hosted, watch),
        (address, &parts.headers),
        began.elapsed(),
        &answered,
    );
    idempotency::tell(Ok(respond(gateway, &parts, answered?, permit)?), idempotency)
}

/// Prepares the body of an action or a message for the runner, if it is JSON.
fn respell(body: &mut Vec<u8>, headers: &mut Headers) -> Result<(), HttpError> {
    if headers
        .iter()
        .any(|(name, value)| name == "x-rivet-encoding" && value != "json")
    {
        return Ok(());
    }
    if json::keep_numbers(body) > json::DEPTH_MAX {
        let message = format!("the body is nested more than {} levels deep", json::DEPTH_MAX);
        return Err(HttpError::new(group::ACTOR, code::INVALID_REQUEST, message));
    }
    if let Some((_, length)) = headers.iter_mut().find(|(name, _)| name == "content-length") {
        *length = body.len().to_string();
    }
    Ok(())
}

/// The body of a raw request: whole if it is short and there at once.
async fn streamed(gateway: &Gateway, body: Body) -> Result<Upload, HttpError> {
    let length = body.size_hint().exact();
    if let Some(len) = length.filter(|len| *len > limits::HTTP_BODY_MAX as u64) {
        let message = format!(
            "the body has {len} bytes, at most {} are allowed: send it in parts",
            limits::HTTP_BODY_MAX
        );
        return Err(HttpError::guard(code::REQUEST_BODY_TOO_LARGE, message));
    }
    let flow = Flow::new(
        body,
        length,
        gateway.config.body_read_timeout(),
        None,
        Box::new(()),
    );
    let broken = |error| {
        ActorError::new(
            group::MESSAGE,
            code::BROKEN_OFF,
            format!("the body broke off: {error}"),
        )
    };
    let (mut pieces, mut first) = (Body::new(flow).into_data_stream().map_err(broken), Vec::new());
    let deadline = tokio::time::Instant::now() + WHOLE_WAIT;
    while first.len() <= ACTION_MAX
        && let Ok(piece) = tokio::time::timeout_at(deadline, pieces.try_next()).await
    {
        match piece? {
            Some(piece) => first.extend_from_slice(&piece),
            None => return Ok(Upload::Whole(first)),
        }
    }
    Ok(Upload::Streamed(
        stream::iter([Ok(Bytes::from(first))]).chain(pieces).boxed(),
    ))
}

/// The headers of a runner's response that its client gets.
fn headers_for_client(mut headers: Headers) -> Vec<(String, Vec<u8>)> {
    let number_of = |name: &str| name.strip_prefix(EARLIER_COOKIE)?.parse::<u32>().ok();
    headers.sort_by_key(|(name, _)| number_of(name).unwrap_or(u32::MAX));
    let named = headers.into_iter().map(|(name, value)| match number_of(&name) {
        Some(_) => ("set-cookie".to_owned(), value.into_bytes()),
        None => (name.to_ascii_lowercase(), value.into_bytes()),
    });
    // The gateway decides which pages may read a response.
    named
        .filter(|(name, _)| !name.starts_with("access-control-"))
        .collect()
}

fn respond(
    gateway: &Gateway,
    request: &Parts,
    answer: clinch_runner::Response,
    permit: Option<tokio::sync::OwnedSemaphorePermit>,
) -> Result<Response, HttpError> {
    per_actor::note_id(&request.extensions, answer.actor);
    let headers = headers_for_client(answer.headers);
    let (body, download) = match answer.chunks {
        None => (HttpBody::Whole(answer.body), None),
        Some(chunks) => {
            let first = stream::iter([Ok(Bytes::from(answer.body))])
                .filter(|first| std::future::ready(*first != Ok(Bytes::new())));
            let chunks = first
                .chain(chunks)
                .map_err(|error| std::io::Error::other(error.message));
            (
                HttpBody::Streamed { length: None },
                Some(StreamBody::from_stream(chunks)),
            )
        }
    };
    let (status, is_streamed) = (answer.status, download.is_some());
    let mut response = raw::response(
        request,
        HttpReply {
            status,
            headers,
            body,
        },
        download,
        permit,
    )?;
    if is_streamed {
        response
            .extensions_mut()
            .insert(gateway.in_transit(clinch_runner::WINDOW as usize));
    }
    Ok(response)
}
