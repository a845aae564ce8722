//! `/cluster/settings`: changes the number of replicas of each shard, or the layout. `GET /cluster` shows both.

use axum::response::Response;
use clinch_membership::limits::REPLICAS_MAX;
use clinch_types::LAYOUT_NEWEST;
use serde::Deserialize;
use serde_json::json;

use crate::http::error::HttpError;
use crate::http::response::json_of;
use crate::state::Gateway;
use crate::table::RouteRequest;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Settings {
    replicas: Option<i64>,
    layout: Option<i64>,
}

pub(crate) async fn answer(gateway: &Gateway, request: &RouteRequest) -> Result<Response, HttpError> {
    let Settings { replicas, layout } = request.json()?;
    match (replicas, layout) {
        (Some(replicas), None) => {
            request.audit(format!("replicas={replicas}"));
            set_replicas(gateway, replicas).await
        }
        (None, Some(layout)) => {
            request.audit(format!("layout={layout}"));
            set_layout(gateway, layout).await
        }
        _ => Err(HttpError::bad_request(
            "Request is invalid: give either `replicas` or `layout`",
        )),
    }
}

async fn set_layout(gateway: &Gateway, layout: i64) -> Result<Response, HttpError> {
    let Ok(number @ 6..=LAYOUT_NEWEST) = u8::try_from(layout) else {
        let text = format!(
            "layout is {layout}: choose {LAYOUT_NEWEST}, the newest one. A cluster never goes back to an earlier layout"
        );
        return Err(HttpError::invalid_input(text));
    };
    gateway.backend.raise_layout(number).await?;
    Ok(json_of(&json!({ "layout": layout })))
}

async fn set_replicas(gateway: &Gateway, replicas: i64) -> Result<Response, HttpError> {
    let Ok(number @ 1..=REPLICAS_MAX) = u8::try_from(replicas) else {
        let text = format!("replicas is {replicas}: choose a number from 1 to {REPLICAS_MAX}");
        return Err(HttpError::invalid_input(text));
    };
    gateway.backend.set_replicas(number).await?;
    Ok(json_of(&json!({ "replicas": number })))
}
