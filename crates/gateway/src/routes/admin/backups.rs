//! The routes of `clinch backup`, `clinch restore` and `clinch resume`. The messages of the first two pass unread.

use axum::response::Response;
use serde_json::json;

use crate::http::error::HttpError;
use crate::http::response::{BINARY, json_of, respond};
use crate::model::Resumed;
use crate::state::Gateway;
use crate::table::RouteRequest;

pub(crate) async fn pass_on(gateway: &Gateway, request: &RouteRequest) -> Result<Response, HttpError> {
    let (path, message) = (request.head.uri.path().to_owned(), request.body.clone());
    Ok(respond(BINARY, gateway.backend.backup(path, message).await?))
}

pub(crate) async fn resume(gateway: &Gateway, _: &RouteRequest) -> Result<Response, HttpError> {
    let resumed = gateway.backend.resume().await?;
    Ok(json_of(&json!(Resumed { resumed })))
}
