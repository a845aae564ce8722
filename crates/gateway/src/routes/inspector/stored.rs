//! The inspector of a hosted actor: its runner answers, and its stored data stand in where the runner cannot.
//!
//! Invariant: an answer of the runner keeps all its members. Not here: who has permission (`super`).

use std::time::Duration;

use axum::extract::Request;
use axum::response::Response;
use ciborium::Value as Cbor;
use clinch_runner::StoredActor;
use clinch_types::group;
use http::Method;
use serde_json::{Value, json};

use super::calls::Calls;
use super::{NOT_WOKEN, database};
use crate::call::{self, broken_output};
use crate::codec::cbor::{self, rewrite::inbound};
use crate::hosted::{self, Hosted};
use crate::http::address::Address;
use crate::http::error::HttpError;
use crate::http::response::{JSON, json_of, respond};
use crate::state::Gateway;

/// How long the runner may take, before the stored data are shown.
const RUNNER_MAX: Duration = Duration::from_secs(15);
/// Bytes of the summary that a runner sends.
const SUMMARY_MAX: usize = 64 << 20;

pub(super) async fn answer(
    gateway: &Gateway,
    request: Request,
    address: &Address,
    hosted: Hosted<'_>,
) -> Result<Response, HttpError> {
    let actor = hosted.actor.clone();
    let stored = StoredActor {
        runners: hosted.runners,
        actor: &actor,
    };
    let path = address.path.strip_prefix("/inspector/").unwrap_or_default();
    if let Some(what @ ("query" | "export")) = path.strip_prefix("database/") {
        let request = database::request_of(gateway, what, request).await?;
        let output = call::with_permit(gateway, gateway.config.call_timeout(), stored.sql(request));
        return database::response_of(&output.await?);
    }
    let calls = Calls::of(gateway, request.headers(), hosted.runners, &actor);
    if request.method() == Method::GET && path == "calls" {
        let _permit = gateway.admit()?;
        return Ok(json_of(&json!(calls.read().await)));
    }
    if request.method() != Method::GET || !["state", "summary", "workflow-history"].contains(&path) {
        return hosted::inspect(gateway, request, address, hosted).await;
    }
    let live = tokio::select! {
        biased;
        live = Box::pin(hosted::inspect(gateway, request, address, hosted)) => match live {
            Err(error) if error.error().group == group::GUARD || error.error().is(group::ACTOR, clinch_types::code::PAUSED) => Err(error.error().message.clone()),
            // Up to 2.2.1, a runner reports an actor as running although its start has failed.
            Ok(live) if live.status().is_server_error() => match has_big_integer(&stored).await {
                true => Ok(live),
                false => Err(format!("its runner answers {}, as after a failed start", live.status())),
            },
            live => Ok(live?),
        },
        Ok(reason) = stored.until_without_runner() => Err(reason),
        reason = Box::pin(calls.until_busy()), if path == "summary" => Err(reason),
        () = tokio::time::sleep(RUNNER_MAX) => Err(format!("its runner has not answered within {RUNNER_MAX:?}")),
    };
    let _permit = gateway.admit()?;
    match live {
        Ok(live) if path == "summary" && live.status().is_success() => {
            with_work(with_collections(live, &stored).await?, &stored, &calls).await
        }
        Ok(live) if path == "state" && live.status().is_success() => {
            Ok(respond(JSON, with_collections(live, &stored).await?))
        }
        // Older versions lack some of these routes, and none can show a `BigInt`.
        Ok(live) if live.status() == http::StatusCode::NOT_FOUND || live.status().is_server_error() => {
            Ok(json_of(&shown(&stored, &calls, path).await?))
        }
        Ok(live) => Ok(live),
        Err(reason) => {
            let mut shown = shown(&stored, &calls, path).await?;
            shown[NOT_WOKEN] = reason.into();
            Ok(json_of(&shown))
        }
    }
}

async fn has_big_integer(stored: &StoredActor<'_>) -> bool {
    fn has(value: &Cbor) -> bool {
        match value {
            Cbor::Tag(2 | 3, _) => true,
            Cbor::Integer(number) => i128::from(*number).unsigned_abs() > u32::MAX.into(),
            Cbor::Array(items) => {
                items.first().and_then(Cbor::as_text) == Some("$BigInt") || items.iter().any(has)
            }
            Cbor::Map(fields) => fields.iter().any(|(_, field)| has(field)),
            _ => false,
        }
    }
    stored
        .state()
        .await
        .is_ok_and(|state| ciborium::from_reader(&state[..]).is_ok_and(|state| has(&state)))
}

/// Puts the stored content in the place of each `{}`, as which a runner shows a `Map` or a `Set`. Returns whether anything has changed.
fn fill_collections(live: &mut Value, stored: &Value) -> bool {
    let mut has_changed = false;
    match live {
        Value::Object(fields) if fields.is_empty() && (stored.is_object() || stored.is_array()) => {
            has_changed = std::mem::replace(live, stored.clone()) != *stored
        }
        Value::Object(fields) => fields
            .iter_mut()
            .for_each(|(name, field)| has_changed |= fill_collections(field, &stored[name])),
        Value::Array(items) => items
            .iter_mut()
            .enumerate()
            .for_each(|(index, item)| has_changed |= fill_collections(item, &stored[index])),
        _ => {}
    }
    has_changed
}

/// The body of a runner's answer, with the collections of its state.
async fn with_collections(live: Response, stored: &StoredActor<'_>) -> Result<Vec<u8>, HttpError> {
    let summary = axum::body::to_bytes(live.into_body(), SUMMARY_MAX).await;
    let summary = summary.map_err(|error| {
        HttpError::guard(
            clinch_types::code::SERVICE_UNAVAILABLE,
            format!("the runner's summary broke off: {error}"),
        )
    })?;
    if summary.windows(2).any(|pair| pair == b"{}")
        && let Ok(mut answer) = serde_json::from_slice::<Value>(&summary)
        && let Some(live) = answer.get_mut("state")
        && let Ok(state) = stored.state().await
        && ciborium::from_reader(&state[..]).is_ok_and(|state| hosted::lost_value(&state).is_some())
        && json_in(&state).is_ok_and(|state| fill_collections(live, &state))
    {
        return Ok(answer.to_string().into());
    }
    Ok(summary.into())
}

/// Adds what the summary of a runner lacks.
async fn with_work(
    summary: Vec<u8>,
    stored: &StoredActor<'_>,
    calls: &Calls<'_>,
) -> Result<Response, HttpError> {
    let Some(members) = summary.strip_prefix(b"{") else {
        return Ok(respond(JSON, summary));
    };
    let mut work = work(stored)
        .await
        .unwrap_or_else(|error| json!({ "notRead": error.error().message }));
    work["warnings"] = calls.warnings().await;
    let work = work.to_string();
    Ok(respond(
        JSON,
        [&work.as_bytes()[..work.len() - 1], b",", members].concat(),
    ))
}

/// The answer for a path, from the stored data alone.
async fn shown(stored: &StoredActor<'_>, calls: &Calls<'_>, path: &str) -> Result<Value, HttpError> {
    let mut shown = json!({});
    if path != "state" {
        shown = work(stored).await?;
        shown["isWorkflowEnabled"] = shown["workflowRuns"][0].is_object().into();
        shown["workflowState"] = shown["workflowRuns"][0]["status"].clone();
        shown[if path == "summary" {
            "workflowHistory"
        } else {
            "history"
        }] = shown["workflowRuns"].clone();
    }
    if path != "workflow-history" {
        let state = json_in(cbor::or_undefined(&stored.state().await?))?;
        (shown["isStateEnabled"], shown["state"]) = ((!state.is_null()).into(), state);
    }
    if path == "summary" {
        shown["warnings"] = calls.warnings().await;
        shown["queueSize"] = shown["queue"]["size"].clone();
        (shown["isDatabaseEnabled"], shown["connections"], shown["rpcs"]) =
            (true.into(), json!([]), json!([]));
    }
    Ok(shown)
}

async fn work(stored: &StoredActor<'_>) -> Result<Value, HttpError> {
    json_in(&stored.work().await?)
}

/// The JSON of CBOR with the markers of RivetKit.
fn json_in(item: &[u8]) -> Result<Value, HttpError> {
    let mut text = Vec::new();
    cbor::json::write_with(&inbound(item, true).unwrap_or(item.into()), true, &mut text)
        .map_err(broken_output)?;
    serde_json::from_slice(&text).map_err(|error| {
        HttpError::new(
            "sql",
            "storage",
            format!("the stored data cannot be shown as JSON: {error}"),
        )
    })
}
