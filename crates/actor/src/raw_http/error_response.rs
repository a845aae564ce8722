//! An [`Error`] as the response of an `axum` handler, with the status and the members that the gateway gives it.
//!
//! Invariant: the cause of an internal error or of an SQL error goes to the log, and never into the response.

use axum_core::response::{IntoResponse, Response};
use http::header::{CONTENT_TYPE, RETRY_AFTER};
use http::{HeaderValue, StatusCode};

use crate::trouble::{LOG, causes_of};
use crate::{Any, Error};

impl IntoResponse for Error {
    fn into_response(self) -> Response {
        if self.internal_cause().is_some() {
            tracing::error!(target: LOG, cause = causes_of(&self), "a route has failed");
        }
        // Who has sent the request is not known here.
        let mut shown = self.to_actor_error();
        if let Some(cause) = shown.hide_sql() {
            tracing::info!(target: LOG, code = self.code(), cause, "a route answers with an SQL error");
        }
        let mut body =
            serde_json::json!({ "group": self.group(), "code": self.code(), "message": shown.message });
        if let Some(Ok(metadata)) = self.metadata::<Any>().map(serde_json::to_value) {
            body["metadata"] = metadata;
        }
        let status = StatusCode::from_u16(clinch_types::http_status(self.group(), self.code()));
        let status = status.unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
        let mut response = (status, [(CONTENT_TYPE, "application/json")], body.to_string()).into_response();
        if matches!(
            status,
            StatusCode::SERVICE_UNAVAILABLE | StatusCode::TOO_MANY_REQUESTS
        ) {
            response
                .headers_mut()
                .insert(RETRY_AFTER, HeaderValue::from_static("1"));
        }
        response
    }
}
