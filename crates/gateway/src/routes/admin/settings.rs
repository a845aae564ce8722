//! `/cluster/settings`: changes the number of replicas of each shard, or the layout. `GET /cluster` shows both.

use axum::extract::Request;
use axum::response::Response;
use clinch_membership::LAYOUT_NEWEST;
use clinch_membership::limits::REPLICAS_MAX;
use http::Method;
use serde::Deserialize;
use serde_json::json;

use crate::audit;
use crate::codec::cbor::from_json;
use crate::http::body::MANAGER_MAX;
use crate::http::error::HttpError;
use crate::http::response::json_of;
use crate::state::Gateway;

/// The path of this route.
pub(crate) const PATH: &str = "/cluster/settings";

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Settings {
    replicas: Option<i64>,
    layout: Option<i64>,
}

pub(crate) async fn answer(gateway: &Gateway, request: Request) -> Result<Response, HttpError> {
    if *request.method() != Method::PUT {
        return Err(HttpError::method("api", "PUT"));
    }
    let body = gateway.bodies.read(request.into_body(), MANAGER_MAX).await?;
    let Settings { replicas, layout } = from_json::read(&body.bytes)
        .map_err(|e| HttpError::bad_request(format!("Request is invalid: {e}")))?;
    match (replicas, layout) {
        (Some(replicas), None) => set_replicas(gateway, replicas).await,
        (None, Some(layout)) => set_layout(gateway, layout).await,
        _ => Err(HttpError::bad_request(
            "Request is invalid: give either `replicas` or `layout`",
        )),
    }
}

async fn set_layout(gateway: &Gateway, layout: i64) -> Result<Response, HttpError> {
    let Ok(number @ 6..=LAYOUT_NEWEST) = u8::try_from(layout) else {
        let text = format!(
            "layout is {layout}: choose 6, or {LAYOUT_NEWEST}, the newest one. A cluster never goes back to an earlier layout"
        );
        return Err(HttpError::invalid_input(text));
    };
    let _permit = gateway.admit()?;
    gateway.backend.raise_layout(number).await?;
    Ok(audit::with_details(
        json_of(&json!({ "layout": layout })),
        format!("layout={layout}"),
    ))
}

async fn set_replicas(gateway: &Gateway, replicas: i64) -> Result<Response, HttpError> {
    let Ok(number @ 1..=REPLICAS_MAX) = u8::try_from(replicas) else {
        let text = format!("replicas is {replicas}: choose a number from 1 to {REPLICAS_MAX}");
        return Err(HttpError::invalid_input(text));
    };
    let _permit = gateway.admit()?;
    gateway.backend.set_replicas(number).await?;
    Ok(audit::with_details(
        json_of(&json!({ "replicas": number })),
        format!("replicas={number}"),
    ))
}
