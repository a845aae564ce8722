//! The header `Idempotency-Key` of actions and queue messages.
//!
//! Invariant: a recorded answer leaves without the hooks of its actor. So the fingerprint has what usually names the caller.
//! Not here: recording answers (`clinch-shard`, and `clinch-runner` for TypeScript actors).

use axum::response::Response;
use clinch_types::keyed::{self, CallKey, Idempotency, KEY_HEADER, RESULT_HEADER};
use clinch_types::{CallOp, CallReply, hash_128};
use http::{HeaderMap, HeaderValue};

use crate::backend::GatewayCall;
use crate::call::{self, latin_1};
use crate::http::error::HttpError;
use crate::scoped::caller::SUBJECT;
use crate::state::Gateway;

/// The key of a request, and the hash of its caller.
pub(crate) struct RequestKey(Box<(String, u128)>);

impl RequestKey {
    pub(crate) fn of(gateway: &Gateway, headers: &HeaderMap) -> Option<Self> {
        let text = headers.get(KEY_HEADER)?.as_bytes();
        let text = str::from_utf8(text).map_or_else(|_| latin_1(text), str::to_owned);
        // Without the tokens of Clinch, which may change between two attempts.
        let seen = crate::hosted::headers_of(gateway, headers);
        let value = |name: &str| {
            seen.iter()
                .find(|(known, _)| known == name)
                .map(|(_, value)| value.as_bytes())
        };
        let caller = hash_128(&[
            value("x-rivet-encoding").unwrap_or(b"json"),
            value("x-rivet-conn-params").unwrap_or_default(),
            value("cookie").unwrap_or_default(),
            value("authorization").unwrap_or_default(),
        ]);
        let caller =
            value(SUBJECT.as_str()).map_or(caller, |subject| hash_128(&[&caller.to_be_bytes(), subject]));
        Some(Self(Box::new((text, caller))))
    }

    /// The key for the action or queue that `what` names, with this content.
    pub(crate) fn for_call(self, what: &[u8], content: &[u8]) -> CallKey {
        let (text, caller) = *self.0;
        let fingerprint = hash_128(&[b"http", &caller.to_be_bytes(), what, content]);
        CallKey {
            text,
            fingerprint,
            is_http: true,
        }
    }
}

/// Sends an action or a message to a Rust actor. Also returns what became of its key. The caller holds the permit.
pub(crate) async fn send(
    gateway: &Gateway,
    mut call: GatewayCall,
    key: Option<RequestKey>,
) -> (Result<CallReply, HttpError>, Option<Idempotency>) {
    if let (Some(key), CallOp::Action { args: content, .. } | CallOp::Push { body: content, .. }) =
        (key, &call.request.op)
    {
        call.request.op = key
            .for_call(&keyed::fingerprint(&call.request.op).to_be_bytes(), content)
            .wrap(call.request.op);
    }
    let (timeout, mut idempotency) = (call.timeout, None);
    let sent = gateway.backend.call(call);
    let result = call::with_timeout(timeout, async {
        let response = sent.await;
        idempotency = response.idempotency;
        response.into_result()
    });
    (result.await, idempotency)
}

/// Says in a response or an error what became of the key.
pub(crate) fn tell(
    result: Result<Response, HttpError>,
    idempotency: Option<Idempotency>,
) -> Result<Response, HttpError> {
    let mut response = result.map_err(|error| error.with_idempotency(idempotency))?;
    add_header(response.headers_mut(), idempotency);
    Ok(response)
}

pub(crate) fn add_header(headers: &mut HeaderMap, idempotency: Option<Idempotency>) {
    if let Some(idempotency) = idempotency {
        headers
            .entry(RESULT_HEADER)
            .or_insert(HeaderValue::from_static(idempotency.name()));
    }
}
