//! The routes of `clinch backup`, `clinch restore` and `clinch resume`. The messages of the first two pass unread (`clinch-backup`).

use axum::extract::Request;
use axum::response::Response;
use clinch_types::limits;
use http::Method;
use serde_json::json;

use crate::http::error::HttpError;
use crate::http::response::{BINARY, json_of, respond};
use crate::routes::parameters::Parameters;
use crate::state::Gateway;

const RESUME: &str = "/cluster/resume";

/// The paths of this module.
pub(crate) const PATHS: [&str; 5] = [
    "/cluster/backup",
    "/cluster/backup/feed",
    "/cluster/restore",
    "/cluster/restore/fill",
    RESUME,
];

pub(crate) async fn answer(gateway: &Gateway, request: Request) -> Result<Response, HttpError> {
    if *request.method() != Method::POST {
        return Err(HttpError::method("api", "POST"));
    }
    Parameters::read_known(request.uri(), &[])?;
    let path = request.uri().path().to_owned();
    let body = gateway
        .bodies
        .read(request.into_body(), limits::FRAME_MAX)
        .await?;
    let _permit = gateway.admit()?;
    if path == RESUME {
        let was_quiet = gateway.backend.resume().await?;
        return Ok(json_of(&json!({ "resumed": was_quiet })));
    }
    Ok(respond(
        BINARY,
        gateway.backend.backup(path, body.bytes.clone()).await?,
    ))
}
