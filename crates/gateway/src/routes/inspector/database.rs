//! `/inspector/database/..`: statements of operators on the SQL database of an actor, and its export.
//!
//! Invariant: the gateway does not look into a statement. The owner runs it, and only `execute` may write.
//! Not here: who has permission (`super`).

use axum::extract::Request;
use axum::response::Response;
use clinch_types::{CallOp, code, group};
use http::Method;

use super::{EMPTY_MAP, Inspected, only, value};
use crate::call::broken_output;
use crate::codec::cbor::{self, TEXT};
use crate::http::address::shown;
use crate::http::body::ACTION_MAX;
use crate::http::error::HttpError;
use crate::http::response::{JSON, respond};
use crate::state::Gateway;

/// Answers the request for `what`, which follows `database/` in the path.
pub(super) async fn answer(
    actor: &Inspected<'_>,
    what: &str,
    request: Request,
) -> Result<Response, HttpError> {
    let request = request_of(actor.gateway, what, request).await?;
    response_of(&actor.output_of(CallOp::Sql { request }).await?)
}

/// The request as CBOR for the owner.
pub(super) async fn request_of(
    gateway: &Gateway,
    what: &str,
    request: Request,
) -> Result<Vec<u8>, HttpError> {
    let members = match what {
        "execute" | "query" => ["sql", "args", "properties"],
        "export" => ["watch", "generation", "pages"],
        _ => {
            let message = format!("There is no {} in the inspector of a database.", shown(what));
            return Err(HttpError::new(group::ACTOR, code::NOT_FOUND, message));
        }
    };
    only(&request, &Method::POST, "POST")?;
    let body = gateway.bodies.read(request.into_body(), ACTION_MAX).await?;
    // The CBOR of `{what: {member: value, ..}}`.
    let mut request = [&[EMPTY_MAP + 1], &short_text(what)[..], &[EMPTY_MAP]].concat();
    let inner = request.len() - 1;
    for name in members {
        if let Some(value) = value(&body.bytes, name)? {
            request[inner] += 1;
            request.extend(short_text(name));
            request.extend(value);
        }
    }
    Ok(request)
}

pub(super) fn response_of(output: &[u8]) -> Result<Response, HttpError> {
    let mut out = Vec::new();
    cbor::json::write(output, &mut out).map_err(broken_output)?;
    Ok(respond(JSON, out))
}

/// The CBOR of a text of less than 24 bytes.
fn short_text(text: &str) -> Vec<u8> {
    [&[TEXT << 5 | text.len() as u8], text.as_bytes()].concat()
}
