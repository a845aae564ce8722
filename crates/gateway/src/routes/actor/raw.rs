//! `/request/..`: raw HTTP, answered by the actor itself, with bodies streamed in both directions.
//!
//! A short body of known length is read whole, so that the backend can retry the request when an owner moves. Any other
//! is streamed from the client to the actor, no faster than the actor reads.

use std::time::Duration;

use axum::body::{Body, HttpBody as _};
use axum::extract::Request;
use axum::response::Response;
use clinch_types::{CallOp, HttpBody, HttpReply, HttpRequest, code, codec, group};
use http::header::{CONTENT_LENGTH, HeaderName, HeaderValue};
use http::request::Parts;
use http::{Method, StatusCode};
use tokio::sync::OwnedSemaphorePermit;
use tokio_util::sync::CancellationToken;

use crate::audience::Audience;
use crate::backend::StreamBody;
use crate::call;
use crate::http::address::Address;
use crate::http::body::ACTION_MAX;
use crate::http::error::HttpError;
use crate::http::flow::Flow;
use crate::limits::backlog::Streamed;
use crate::limits::connection_limit::Requests;
use crate::limits::per_actor::{self, ActorPermit};
use crate::state::{ConnectionContext, Gateway, NoStream};

/// Headers that an actor cannot set, because they concern the connection or the whole gateway. With
/// `service-worker-allowed` a script of one actor could intercept the requests of a browser to all others.
const NOT_FROM_ACTORS: [&str; 7] = [
    "service-worker-allowed",
    "connection",
    "keep-alive",
    "transfer-encoding",
    "content-length",
    "upgrade",
    "trailer",
];
/// Tells nginx whether it may collect a response. It would hold back server-sent events until its buffer is full.
const BUFFERING: HeaderName = HeaderName::from_static("x-accel-buffering");
/// How long a streamed response may pause once the gateway stops. One that does not pause has `drain-timeout-ms`.
const PAUSE_MAX: Duration = Duration::from_millis(500);

pub(crate) async fn answer(
    gateway: &Gateway,
    request: Request,
    address: Address,
) -> Result<Response, HttpError> {
    let (parts, body) = request.into_parts();
    let audience = Audience::of(gateway, &parts.headers, address.token.as_deref());
    let path = match address.path.strip_prefix("/request").unwrap_or_default() {
        "" => "/",
        path => path,
    };
    let uri = match address.query.as_str() {
        "" => path.to_owned(),
        query => format!("{path}?{query}"),
    };
    let mut call = call::of_request(gateway, &parts.headers, address.who, address.token)?;
    let length = body.size_hint().exact();
    let (body, upload) = match length {
        Some(len) if len <= ACTION_MAX as u64 => {
            let body = gateway.bodies.read(body, ACTION_MAX).await?;
            (HttpBody::Whole(body.bytes.to_vec()), None)
        }
        _ => {
            // A streamed body takes no memory, but a connection, for as long as its client likes.
            let permit = stream_permit(gateway)?;
            let timeout = gateway.config.body_read_timeout();
            let upload = Flow::new(body, length, timeout, None, Box::new(permit));
            (HttpBody::Streamed { length }, Some(upload))
        }
    };
    call.request.op = CallOp::Http(Box::new(HttpRequest {
        method: parts.method.as_str().to_owned(),
        uri,
        body,
    }));
    // Before the request is executed: without a permit its response would be lost.
    let permit = stream_permit(gateway)?;
    let upload = upload.map(StreamBody::new);
    let answer = call::with_permit(gateway, call.timeout, gateway.backend.exchange(call, upload)).await;
    let (reply, download) = answer.map_err(|error| error.shown_to(audience))?;
    per_actor::note_id(&parts.extensions, reply.meta.actor);
    let window = download
        .as_ref()
        .and_then(|_| gateway.backend.far_window(reply.meta.shard));
    let reply: HttpReply = codec::decode(&reply.output).map_err(|error| {
        tracing::error!(%error, "the response of an actor to a raw request cannot be decoded");
        HttpError::internal()
    })?;
    let mut response = response(&parts, reply, download, Some(permit))?;
    if let Some(window) = window {
        response.extensions_mut().insert(gateway.in_transit(window));
    }
    Ok(response)
}

pub(crate) fn stream_permit(gateway: &Gateway) -> Result<OwnedSemaphorePermit, HttpError> {
    let what = "room for sockets and streamed bodies";
    let permit = gateway.admit_stream();
    permit.map_err(|refusal| match refusal {
        NoStream::Sockets(limit) => HttpError::overloaded(what, limit),
        NoStream::Memory(shortage) => HttpError::guard(code::OVERLOADED, shortage.to_string()),
    })
}

/// Makes the response of an actor one of the gateway. A streamed body holds `permit` until it ends.
pub(crate) fn response(
    request: &Parts,
    reply: HttpReply,
    download: Option<StreamBody>,
    permit: Option<OwnedSemaphorePermit>,
) -> Result<Response, HttpError> {
    let extensions = &request.extensions;
    let declared = reply.headers.iter().find(|(name, _)| name == "content-length");
    let declared = declared.and_then(|(_, value)| HeaderValue::from_bytes(value).ok());
    let Some(status) = StatusCode::from_u16(reply.status)
        .ok()
        .filter(|s| !s.is_informational())
    else {
        tracing::error!(
            status = reply.status,
            "an actor answered a raw request with a status that is not final"
        );
        return Err(HttpError::internal());
    };
    let streamed = download.is_some();
    let body = match (reply.body, download) {
        (HttpBody::Whole(body), _) => Body::from(body),
        (HttpBody::Streamed { length }, Some(download)) => {
            let context: Option<&ConnectionContext> = extensions.get();
            let stop = context.map_or_else(CancellationToken::new, |context| context.stop.clone());
            let request = extensions.get().map(Requests::begin);
            let client = context.map(|context| context.client.clone());
            let held = Box::new((permit, extensions.get::<ActorPermit>().cloned(), request, client));
            Body::new(Flow::new(
                download,
                length,
                PAUSE_MAX,
                Some(stop.cancelled_owned()),
                held,
            ))
        }
        // A repeated reply to a retried request: the body went with the first one.
        (HttpBody::Streamed { .. }, None) => {
            let message = "the request took effect, and its streamed response is lost";
            return Err(HttpError::new(
                group::GUARD,
                code::ANSWER_LOST,
                message.to_owned(),
            ));
        }
    };
    let mut response = Response::new(body);
    if streamed {
        response.extensions_mut().insert(Streamed);
    }
    *response.status_mut() = status;
    for (name, value) in reply.headers {
        if NOT_FROM_ACTORS.contains(&name.as_str()) {
            continue;
        }
        if let (Ok(name), Ok(value)) = (HeaderName::try_from(name), HeaderValue::from_bytes(&value)) {
            response.headers_mut().append(name, value);
        }
    }
    if streamed && response.body().size_hint().exact().is_none() {
        let unbuffered = HeaderValue::from_static("no");
        response.headers_mut().entry(BUFFERING).or_insert(unbuffered);
    }
    let head = request.method == Method::HEAD;
    if head || matches!(status.as_u16(), 204 | 304) {
        // These responses have no body; one would break an HTTP/2 stream.
        let body = std::mem::take(response.body_mut());
        let length = declared.or_else(|| body.size_hint().exact().map(HeaderValue::from));
        if let Some(length) = length.filter(|_| head) {
            response.headers_mut().insert(CONTENT_LENGTH, length);
        }
    }
    Ok(response)
}
