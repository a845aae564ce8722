//! `/cluster/shards/{shard}/split`: splits a shard.

use axum::extract::Request;
use axum::response::Response;
use clinch_types::ShardId;
use http::Method;
use serde_json::json;

use crate::http::address::shown;
use crate::http::error::HttpError;
use crate::http::response::json_of;
use crate::state::Gateway;

/// The start of the paths of this module.
pub(crate) const PREFIX: &str = "/cluster/shards/";

pub(crate) async fn answer(gateway: &Gateway, request: Request) -> Result<Response, HttpError> {
    let path = request.uri().path();
    let shard = path
        .strip_prefix(PREFIX)
        .and_then(|rest| rest.strip_suffix("/split"));
    let shard = shard.ok_or_else(|| HttpError::no_api(&shown(path)))?;
    if *request.method() != Method::POST {
        return Err(HttpError::method("api", "POST"));
    }
    let Ok(id) = shard.parse::<u32>() else {
        return Err(HttpError::bad_request(format!(
            "{} is not the number of a shard",
            shown(shard)
        )));
    };
    let _permit = gateway.admit()?;
    gateway.backend.split_shard(ShardId(id)).await?;
    Ok(json_of(&json!({ "shard": id })))
}
