//! Raw HTTP: conversion between the wire format and the types of the `http` crate.
//!
//! Invariant: no output leaves before it is committed. The head of a response waits for the turn that made it. Each
//! piece of a streamed body waits until everything the actor had executed before that piece is committed.

pub(crate) mod body;
mod error_response;

use std::future::poll_fn;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use clinch_types::{HttpBody, HttpReply, HttpRequest, codec, limits};
use tokio_util::sync::CancellationToken;
use tower_service::Service;

use crate::define::actor::RequestFn;
use crate::trouble::Kind;
use crate::{Actor, Body, BodySender, BoxError, Ctx, Error, Spawn, Turn};

/// Maximum pause of a streamed response after its actor was asked to stop. A response without such pauses has
/// `background_timeout`.
const LULL: Duration = Duration::from_millis(500);

/// Answers one request. `body` is the request's body if it is streamed.
pub(crate) async fn answer<A: Actor>(
    hook: Option<RequestFn<A>>,
    actor: &mut A,
    c: Ctx<A>,
    request: HttpRequest,
    body: Option<Body>,
) -> Result<Vec<u8>, Error> {
    let Some(hook) = hook else {
        let message = "the actor has no handler for raw requests";
        return Err(Error::new("handler", "request_not_defined", message));
    };
    let turn = c.turn().clone();
    let max = turn.life.actor_type().options().request_body_max;
    let request = read(request, body, c.headers(), max)?;
    let asked = format!("{} {}", request.method(), request.uri().path());
    let Some(response) = hook(actor, c, request).await? else {
        let message = format!("the actor does not answer {asked}");
        return Err(Error::new("handler", "request_not_defined", message));
    };
    write(&turn, response).await
}

fn read(
    request: HttpRequest,
    streamed: Option<Body>,
    headers: &[(String, String)],
    max: usize,
) -> Result<http::Request<Body>, Error> {
    let mut built = http::Request::builder()
        .method(request.method.as_str())
        .uri(&request.uri);
    for (name, value) in headers {
        // As bytes, because `http` accepts only ASCII in a string.
        built = built.header(name, value.as_bytes());
    }
    let body = match (request.body, streamed) {
        (HttpBody::Whole(body), _) => Body::from(body),
        (HttpBody::Streamed { .. }, Some(body)) => body,
        (HttpBody::Streamed { .. }, None) => {
            return Err(Error::invalid_request("a streamed body needs an exchange"));
        }
    };
    built
        .body(body.limited(max)?)
        .map_err(|error| Error::invalid_request(format!("the request: {error}")))
}

/// Encodes the response. A short body of known length becomes part of the turn's output: such a response is recorded,
/// and a repeated request gets it again. Every other body is streamed after the turn.
async fn write(turn: &Arc<Turn>, response: http::Response<Body>) -> Result<Vec<u8>, Error> {
    let (parts, body) = response.into_parts();
    let length = body.length();
    let body = match length {
        Some(len) if len <= limits::REPLY_MAX as u64 => {
            HttpBody::Whole(body.whole(limits::REPLY_MAX).await?.into())
        }
        _ => {
            stream(turn, body);
            HttpBody::Streamed { length }
        }
    };
    let headers = parts.headers.iter();
    let reply = HttpReply {
        status: parts.status.as_u16(),
        headers: headers
            .map(|(name, value)| (name.as_str().to_owned(), value.as_bytes().to_vec()))
            .collect(),
        body,
    };
    codec::encode(&reply).map_err(Error::internal)
}

/// Starts to stream a body when the turn has committed. The actor stays awake meanwhile.
fn stream(turn: &Arc<Turn>, body: Body) {
    let (sender, answer) = Body::channel();
    if let Some(visit) = turn.visit() {
        visit.set_answer(answer);
    }
    turn.spawn(Spawn {
        keep_awake: true,
        workflow: None,
        start: Box::new(move |turn| Box::pin(pump(turn, body, sender))),
    });
}

/// Forwards a body piece by piece until it ends, its reader disconnects, or its actor stops on this node. If the body
/// is cut short, the sender is dropped, so the reader gets an error.
async fn pump(turn: Arc<Turn>, mut body: Body, to: BodySender) {
    let lost = turn.life.lost().clone();
    let flow = async {
        while let Some(piece) = in_time(turn.life.stop(), body.next()).await? {
            let mut piece = piece.map_err(|error| turn.report(Kind::Call, "streamed answer", &error))?;
            while !piece.is_empty() {
                let next = piece.split_to(piece.len().min(limits::HTTP_PIECE_MAX));
                turn.host.settled(&turn).await.map_err(drop)?;
                to.send(next).await.map_err(drop)?;
            }
        }
        turn.host.settled(&turn).await.map_err(drop)
    };
    let ended = tokio::select! {
        biased;
        () = to.closed() => return,
        () = lost.cancelled() => return,
        ended = flow => ended,
    };
    if ended.is_ok() {
        to.finish().await;
    }
}

/// Waits for the next piece. Once the actor has been asked to stop, gives up after a pause of [`LULL`].
async fn in_time<T>(stop: &CancellationToken, next: impl Future<Output = T>) -> Result<T, ()> {
    let lull = async {
        stop.cancelled().await;
        tokio::time::sleep(LULL).await;
    };
    tokio::select! {
        biased;
        next = next => Ok(next),
        () = lull => Err(()),
    }
}

/// The request types that `on_request` accepts: a request whose body is streamed ([`Body`]), or one whose body is read
/// completely before the call (`Bytes`, at most [`limits::HTTP_WHOLE_MAX`] bytes).
#[diagnostic::on_unimplemented(
    message = "`on_request` cannot take `{Self}`",
    label = "not a request",
    note = "take `http::Request<Body>`, or `http::Request<Bytes>` to have its body whole"
)]
pub trait HttpAsked: Sized + Send {
    /// Converts the request.
    ///
    /// # Errors
    /// The error of reading the body.
    fn asked(request: http::Request<Body>) -> impl Future<Output = Result<Self, Error>> + Send;
}

impl HttpAsked for http::Request<Body> {
    async fn asked(request: http::Request<Body>) -> Result<Self, Error> {
        Ok(request)
    }
}

impl HttpAsked for http::Request<Bytes> {
    async fn asked(request: http::Request<Body>) -> Result<Self, Error> {
        let (parts, body) = request.into_parts();
        let body = body.limited(limits::HTTP_WHOLE_MAX)?;
        let body = body.whole(limits::HTTP_WHOLE_MAX).await?;
        Ok(http::Request::from_parts(parts, body))
    }
}

/// The response types that `on_request` may return: a response, or `None` for a request that the actor does not answer
/// (its client gets `handler.request_not_defined`, 404).
#[diagnostic::on_unimplemented(
    message = "`on_request` cannot return `{Self}`",
    label = "not a response",
    note = "return `http::Response<B>` where `B` becomes a `Body` (text, bytes), an `Option` of it, or a `Result` of either"
)]
pub trait HttpAnswer {
    /// The response, or `None`.
    fn answer(self) -> Option<http::Response<Body>>;
}

impl<B: Into<Body>> HttpAnswer for http::Response<B> {
    fn answer(self) -> Option<http::Response<Body>> {
        Some(self.map(Into::into))
    }
}

impl<B: Into<Body>> HttpAnswer for Option<http::Response<B>> {
    fn answer(self) -> Option<http::Response<Body>> {
        self.map(|response| response.map(Into::into))
    }
}

/// Answers a request of `on_request` with a `tower` service, such as a router for the actor's paths. Bodies are
/// streamed in both directions.
///
/// # Errors
/// The error of the service, as an internal error.
pub async fn serve_request<S, B>(
    mut service: S,
    request: http::Request<impl Into<Body>>,
) -> Result<http::Response<Body>, Error>
where
    S: Service<http::Request<Body>, Response = http::Response<B>>,
    S::Error: std::fmt::Display,
    B: http_body::Body<Data = Bytes> + Send + 'static,
    B::Error: Into<BoxError>,
{
    let failed = |error: &dyn std::fmt::Display| Error::internal(format!("the service: {error}"));
    poll_fn(|task| service.poll_ready(task))
        .await
        .map_err(|error| failed(&error))?;
    let response = service.call(request.map(Into::into)).await;
    Ok(response.map_err(|error| failed(&error))?.map(Body::new))
}
