//! The status of an actor, and `/health` and `/metadata` of an actor.

use axum::response::Response;
use clinch_types::{ActorLook, ActorStatus, ActorWarning, CallOp, Target, codec, group};
use http::Method;
use http::request::Parts;
use serde::Serialize;
use serde_json::{Value, json};

use crate::backend::GatewayCall;
use crate::call;
use crate::http::address::Address;
use crate::http::error::HttpError;
use crate::http::response::{TEXT, json_of, respond};
use crate::state::{Gateway, RUNTIME, VERSION};

/// Answers `/health` and `/metadata` of an actor, if the actor exists.
pub(crate) async fn answer(
    gateway: &Gateway,
    request: &Parts,
    address: Address,
) -> Result<Response, HttpError> {
    if !matches!(request.method, Method::GET | Method::HEAD) {
        return Err(HttpError::method(group::ACTOR, "GET, HEAD"));
    }
    let (target, token) = call::admit(gateway, &request.headers, address.who, address.token)?;
    let resolve = GatewayCall::resolve(target, token, gateway.config.call_timeout());
    call::send(gateway, resolve).await?;
    if address.path == "/health" {
        return Ok(respond(TEXT, "ok"));
    }
    Ok(json_of(&json!({
        "runtime": RUNTIME, "version": VERSION, "type": "actor",
    })))
}

/// Reads the status of an actor without waking it; `actor.not_found` when it does not exist.
pub(crate) async fn status_of(
    gateway: &Gateway,
    target: Target,
    token: Option<String>,
) -> Result<ActorLook, HttpError> {
    let timeout = gateway.config.call_timeout();
    let mut call = GatewayCall::resolve(target, token, timeout);
    call.request.op = CallOp::Look;
    decoded(&call::send(gateway, call).await?.output)
}

/// Decodes a reply of an owner in the cluster's own format.
pub(crate) fn decoded<T: codec::Decode<()>>(output: &[u8]) -> Result<T, HttpError> {
    codec::decode(output).map_err(|error| {
        tracing::error!(%error, "the reply about an actor cannot be decoded");
        HttpError::internal()
    })
}

/// Why an actor has crashed. Times are Unix milliseconds.
#[derive(Serialize)]
pub(crate) struct Crash<'a> {
    group: &'a str,
    code: &'a str,
    failures: u32,
    since_ts: u64,
    next_try_ts: Option<u64>,
}

impl<'a> Crash<'a> {
    pub(crate) fn of(status: &'a ActorStatus) -> Option<Self> {
        status.crash().map(|crash| Self {
            group: &crash.group,
            code: &crash.code,
            failures: crash.failures,
            since_ts: crash.since.0,
            next_try_ts: crash.next_try.map(|at| at.0),
        })
    }
}

/// Warnings as clients see them.
pub(crate) fn warnings_of(warnings: &[ActorWarning]) -> Value {
    let warnings = warnings
        .iter()
        .map(|warning| json!({ "code": warning.code, "message": warning.message }));
    Value::Array(warnings.collect())
}
