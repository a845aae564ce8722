//! `/actors/ID/kv/keys/KEY`: one KV entry of an actor, which is not woken. Keys and values are base64.
//!
//! Invariant: no scoped token gets an inspector token, which would allow more and last longer.

use axum::response::Response;
use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use clinch_types::{CallOp, code};
use serde_json::json;

use super::manager::{ask_owner, named};
use super::status::decoded;
use crate::http::address::shown;
use crate::http::error::HttpError;
use crate::http::response::uncached_json_of;
use crate::scoped::insufficient;
use crate::state::Gateway;
use crate::table::RouteRequest;

/// The key under which tools look for the inspector token of an actor.
const INSPECTOR_TOKEN: u8 = 3;
/// Begins the keys of Clinch's own entries, such as workflows and the database of a TypeScript actor.
const INTERNAL: u8 = 0xff;

pub(crate) async fn answer(gateway: &Gateway, request: &RouteRequest) -> Result<Response, HttpError> {
    let (actor, text) = (
        named(gateway, request).await?.info,
        request.placeholder(1, "path")?,
    );
    let key = STANDARD
        .decode(&text)
        .map_err(|e| HttpError::invalid_input(format!("the KV key {} is not base64: {e}", shown(&text))))?;
    let value = match key[..] {
        [INSPECTOR_TOKEN] if request.scoped().is_some() => {
            return Err(
                insufficient("this key has the token of the inspector: read it with a secret token").into(),
            );
        }
        [INSPECTOR_TOKEN] => Some(
            URL_SAFE_NO_PAD
                .encode(gateway.backend.inspector_token(actor.id, request.token()).await?)
                .into_bytes(),
        ),
        [INTERNAL, ..] => None,
        _ => decoded(&ask_owner(gateway, actor.id, CallOp::ReadKv { key }).await?.output)?,
    };
    let missing = || {
        HttpError::new(
            "api",
            code::NOT_FOUND,
            format!("Actor {} has no KV entry {}.", actor.id, shown(&text)),
        )
    };
    // The time of a write is not recorded.
    Ok(uncached_json_of(
        &json!({ "value": STANDARD.encode(value.ok_or_else(missing)?), "update_ts": actor.created }),
    ))
}
