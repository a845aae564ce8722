//! Raw HTTP requests from a program or a turn to an actor's `on_request`.
//!
//! Not here: answering requests (`raw_http`), transferring bodies between nodes (the client's router).

use clinch_types::{
    CallOp, ClientContext, HttpBody, HttpReply, HttpRequest, code, codec, group, limits, token_headers,
};

use crate::{Body, Error, RawHandle};

/// Hop-by-hop headers. They concern the connection and are not passed to the actor.
const OF_THE_WAY: [&str; 7] = [
    "connection",
    "content-length",
    "keep-alive",
    "te",
    "trailer",
    "transfer-encoding",
    "upgrade",
];

impl RawHandle {
    /// Sends a request to the actor's `on_request`, which gets method, path and query of the URI, headers and body. The
    /// actor is created if it does not exist (see [`RawHandle::existing`]). The connection hooks run as for a request
    /// through a gateway.
    ///
    /// The call timeout applies until the head of the response arrives. Text and bytes of at most 64 KiB are sent with
    /// the request, and can be sent again when the owner moves. Larger and streamed bodies flow no faster than they are
    /// read, in both directions. A body that breaks off is an error of [`Body::next`].
    ///
    /// # Errors
    /// `actor.invalid_request` for a URI without a path. `handler.request_not_defined` when the actor does not answer
    /// the request. `guard.answer_lost` when the request was executed and its streamed response is lost.
    /// `actor.not_supported` over a transport that cannot stream bodies. Any error of a call.
    pub async fn fetch<B: Into<Body>>(
        &self,
        request: http::Request<B>,
    ) -> Result<http::Response<Body>, Error> {
        let (parts, body) = request.into_parts();
        let uri = match parts.uri.path_and_query() {
            Some(path) if path.as_str().starts_with('/') => path.as_str().to_owned(),
            _ => {
                let message = format!("the URI {} has no path, it must begin with /", parts.uri);
                return Err(Error::invalid_request(message));
            }
        };
        let headers = parts.headers.iter();
        let headers = headers
            .filter(|(name, _)| !OF_THE_WAY.contains(&name.as_str()))
            // A program may pass on the request of a browser, which could claim to be anybody.
            .filter(|(name, _)| name.as_str() != token_headers::SUBJECT)
            // Bytes above ASCII are read as Latin-1, as gateways do.
            .map(|(name, value)| {
                let value = value.as_bytes().iter().map(|byte| char::from(*byte));
                (name.as_str().to_owned(), value.collect())
            })
            .collect();
        let body: Body = body.into();
        let (body, streamed) = match body.at_hand(limits::HTTP_PIECE_MAX) {
            Ok(body) => (HttpBody::Whole(body.into()), None),
            Err(body) => {
                let length = body.length();
                (HttpBody::Streamed { length }, Some(body))
            }
        };
        let request = HttpRequest {
            method: parts.method.as_str().to_owned(),
            uri,
            body,
        };
        let call = self.call::<()>(Ok(CallOp::Http(Box::new(request))));
        let answered = call
            .through(ClientContext {
                headers,
                ..ClientContext::default()
            })
            .exchange(streamed)
            .await?;
        response(answered.0.output, answered.1)
    }
}

fn response(output: Vec<u8>, streamed: Option<Body>) -> Result<http::Response<Body>, Error> {
    let reply: HttpReply = codec::decode(&output).map_err(Error::internal)?;
    let body = match (reply.body, streamed) {
        (HttpBody::Whole(body), _) => Body::from(body),
        (HttpBody::Streamed { .. }, Some(body)) => body,
        // A repeated request got its recorded response. The streamed body went to the first attempt.
        (HttpBody::Streamed { .. }, None) => {
            let message = "the request took effect; its answer was streamed, and is lost";
            return Err(Error::new(group::GUARD, code::ANSWER_LOST, message));
        }
    };
    let mut response = http::Response::builder().status(reply.status);
    for (name, value) in reply.headers {
        response = response.header(name, value);
    }
    response.body(body).map_err(Error::internal)
}

/// The error of transports that cannot carry streamed bodies.
pub(crate) fn no_exchanges() -> Error {
    let message =
        "raw requests are not supported here: use a client over QUIC, or any HTTP client at a gateway";
    Error::new(group::ACTOR, "not_supported", message)
}
