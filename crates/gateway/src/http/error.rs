//! Errors as clients see them: always JSON, whatever the encoding of the request, with a status for people and proxies.
//!
//! Clients check whether the status is 2xx, and read the cause from the body. The protocol defines the codes after
//! which a client retries an action.
//! Invariant: a call that may have taken effect is never answered with one of those codes.

use axum::body::Body;
use axum::response::Response;
use clinch_types::keyed::Idempotency;
use clinch_types::{ActorError, CallError, code, group};
use http::header::{ALLOW, CONTENT_TYPE, HeaderName, HeaderValue, RETRY_AFTER};
use http::{StatusCode, header};

use super::response::JSON;
use crate::audience::Audience;
use crate::codec::cbor;
use crate::codec::cbor::json::Style;

/// Group of errors of the manager API and of plain routes.
const API: &str = "api";

/// `group.code` of an error, for clients that do not read the body. Clients from 3.0 on learn from it that their token
/// is refused.
const ERROR: HeaderName = HeaderName::from_static("x-rivet-error");
/// When to retry a request that was not executed, unless its error says otherwise.
const RETRY_AFTER_MS: u64 = 1000;

/// An error response.
#[derive(Debug)]
pub(crate) struct HttpError {
    status: StatusCode,
    error: ActorError,
    /// The methods of the route, for `405 Method Not Allowed`.
    allow: Option<Box<str>>,
    idempotency: Option<Idempotency>,
    style: Style,
}

impl HttpError {
    /// An error of the given group and code; the status follows from them.
    pub(crate) fn new(group: &str, code: &str, message: impl Into<String>) -> Self {
        ActorError::new(group, code, message).into()
    }

    pub(crate) fn guard(code: &str, message: impl Into<String>) -> Self {
        Self::new(group::GUARD, code, message)
    }

    /// The body does not decode.
    pub(crate) fn malformed(message: impl Into<String>) -> Self {
        Self::new(group::MESSAGE, "malformed", message)
    }

    /// A parameter of the manager API is not usable.
    pub(crate) fn invalid_input(message: impl Into<String>) -> Self {
        Self::new("validation", "invalid_input", message)
    }

    pub(crate) fn bad_request(message: impl Into<String>) -> Self {
        Self::new(API, "bad_request", message)
    }

    /// No such route in the manager API.
    pub(crate) fn no_api(path: &str) -> Self {
        Self::new(API, code::NOT_FOUND, format!("there is no route {path}"))
    }

    /// The protocol has this route, and this release does not serve it.
    pub(crate) fn not_implemented(what: &str) -> Self {
        Self::new(
            API,
            "not_implemented",
            format!("{what} is not served by this release"),
        )
    }

    pub(crate) fn method(group: &str, allow: &str) -> Self {
        Self {
            allow: Some(allow.into()),
            ..Self::new(
                group,
                "method_not_allowed",
                format!("this route takes {allow} only"),
            )
        }
    }

    /// The request was not executed, because a limit of the node is reached.
    pub(crate) fn overloaded(what: &str, limit: usize) -> Self {
        CallError::Overloaded {
            what: what.to_owned(),
            limit: u64::try_from(limit).unwrap_or(u64::MAX),
        }
        .into()
    }

    /// Sets the time in milliseconds after which a retry may succeed.
    pub(crate) fn with_retry_after(mut self, ms: u64) -> Self {
        self.error.metadata = Some(retry_after(ms));
        self
    }

    /// Sets what became of the idempotency key of the request.
    pub(crate) fn with_idempotency(self, idempotency: Option<Idempotency>) -> Self {
        Self { idempotency, ..self }
    }

    /// Sets how its metadata are written.
    pub(crate) fn with_style(self, style: Style) -> Self {
        Self { style, ..self }
    }

    /// The error as this audience may read it.
    pub(crate) fn shown_to(mut self, audience: Audience) -> Self {
        audience.limit(&mut self.error);
        self
    }

    pub(crate) fn status(&self) -> StatusCode {
        self.status
    }

    /// The error without its HTTP status.
    pub(crate) fn error(&self) -> &ActorError {
        &self.error
    }

    pub(crate) fn into_error(self) -> ActorError {
        self.error
    }

    /// A bug of the server. Its cause is in the log only.
    pub(crate) fn internal() -> Self {
        let message = "Internal error. Read the server logs for more details.";
        Self::new(group::INTERNAL, code::INTERNAL_ERROR, message)
    }

    #[cfg(test)]
    pub(crate) fn is(&self, group: &str, code: &str) -> bool {
        self.error.is(group, code)
    }

    /// Whether the actor does not exist.
    pub(crate) fn is_missing_actor(&self) -> bool {
        self.error.is(group::ACTOR, code::NOT_FOUND)
    }

    fn body(&mut self) -> Vec<u8> {
        if self.status == StatusCode::SERVICE_UNAVAILABLE {
            let metadata = &mut self.error.metadata;
            metadata.get_or_insert_with(|| retry_after(RETRY_AFTER_MS));
        }
        body_of(&self.error, self.style)
    }

    /// The bytes of a response that closes the connection, for one from which no request is read.
    pub(crate) fn into_bytes(mut self) -> Vec<u8> {
        let body = self.body();
        let retry_after = match self.status {
            StatusCode::SERVICE_UNAVAILABLE => "retry-after: 1\r\n",
            _ => "",
        };
        let head = format!(
            "HTTP/1.1 {}\r\ncontent-type: {JSON}\r\nconnection: close\r\n{retry_after}content-length: {}\r\n\r\n",
            self.status,
            body.len()
        );
        [head.into_bytes(), body].concat()
    }

    pub(crate) fn into_response(mut self) -> Response {
        let mut response = Response::new(Body::from(self.body()));
        *response.status_mut() = self.status;
        let headers = response.headers_mut();
        headers.insert(CONTENT_TYPE, HeaderValue::from_static(JSON));
        // An application may use any text as a code, also one that no header can hold.
        let name = format!("{}.{}", self.error.group, self.error.code);
        if let Ok(name) = HeaderValue::from_bytes(name.as_bytes()) {
            headers.insert(ERROR, name);
        }
        crate::idempotency::add_header(headers, self.idempotency);
        if let Some(Ok(allow)) = self.allow.as_deref().map(HeaderValue::from_str) {
            headers.insert(ALLOW, allow);
        }
        match self.status {
            StatusCode::SERVICE_UNAVAILABLE | StatusCode::TOO_MANY_REQUESTS => {
                headers.insert(RETRY_AFTER, HeaderValue::from_static("1"));
            }
            StatusCode::UNAUTHORIZED => {
                headers.insert(header::WWW_AUTHENTICATE, HeaderValue::from_static("Bearer"));
            }
            _ => {}
        }
        response
    }
}

impl From<ActorError> for HttpError {
    fn from(error: ActorError) -> Self {
        Self {
            status: status_of(&error.group, &error.code),
            error,
            allow: None,
            idempotency: None,
            style: Style::Marked,
        }
    }
}

impl From<CallError> for HttpError {
    fn from(error: CallError) -> Self {
        error.into_actor_error().into()
    }
}

/// `{"retry_after_ms":MS}`: clients from 3.0 on wait at least as long before they retry.
fn retry_after(ms: u64) -> Vec<u8> {
    let mut out = Vec::new();
    cbor::head(&mut out, cbor::MAP, 1);
    cbor::text(&mut out, "retry_after_ms");
    cbor::head(&mut out, cbor::UNSIGNED, ms);
    out
}

/// Whether the error refuses a token that the client may replace by a new one.
pub(crate) fn is_refused_token(error: &ActorError) -> bool {
    error.is(group::AUTH, code::INVALID_TOKEN) || error.is(group::AUTH, code::TOKEN_EXPIRED)
}

/// `{"group","code","message","metadata"?}`.
fn body_of(error: &ActorError, style: Style) -> Vec<u8> {
    let mut out = Vec::with_capacity(64 + error.message.len());
    out.extend_from_slice(b"{\"group\":");
    cbor::json::string(&error.group, &mut out);
    out.extend_from_slice(b",\"code\":");
    cbor::json::string(&error.code, &mut out);
    out.extend_from_slice(b",\"message\":");
    cbor::json::string(&error.message, &mut out);
    if let Some(metadata) = &error.metadata {
        let end = out.len();
        out.extend_from_slice(b",\"metadata\":");
        // Metadata that is not CBOR is a bug of the server, and must not hide the error itself.
        if let Err(fault) = cbor::json::write_as(metadata, style, &mut out) {
            tracing::warn!(%fault, "the metadata of an error is not CBOR and is left out");
            out.truncate(end);
        }
    }
    out.push(b'}');
    out
}

/// The status of an error.
fn status_of(group: &str, code: &str) -> StatusCode {
    StatusCode::from_u16(clinch_types::http_status(group, code)).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reference_has_the_status_of_each_error() {
        let mut checked = 0;
        for row in include_str!("../../../../docs/reference/errors.md").lines() {
            let cells: Vec<&str> = row.split('|').map(|cell| cell.trim_matches([' ', '`'])).collect();
            if let ["", error, status, _, ""] = cells[..]
                && let Some((group, code)) = error.split_once('.')
            {
                assert_eq!(status_of(group, code).as_str(), status, "{error}");
                checked += 1;
            }
        }
        assert!(checked > 100, "{checked} errors");
    }

    #[test]
    fn a_body_carries_group_code_message_and_metadata_as_json() {
        let mut error = ActorError::new("user", "rate_limited", "Rate \"limit\" exceeded\n");
        // {"limit": 100}
        error.metadata = Some(vec![0xa1, 0x65, b'l', b'i', b'm', b'i', b't', 0x18, 100]);
        let value: serde_json::Value = serde_json::from_slice(&body_of(&error, Style::Marked)).unwrap();
        assert_eq!(
            value,
            serde_json::json!({"group": "user", "code": "rate_limited", "message": "Rate \"limit\" exceeded\n",
                "metadata": {"limit": 100}})
        );
    }

    #[test]
    fn broken_metadata_is_left_out_and_the_error_stays() {
        let mut error = ActorError::new("user", "x", "y");
        error.metadata = Some(vec![0xa1, 0x65]);
        let value: serde_json::Value = serde_json::from_slice(&body_of(&error, Style::Marked)).unwrap();
        assert_eq!(
            value,
            serde_json::json!({"group": "user", "code": "x", "message": "y"})
        );
    }

    #[test]
    fn a_call_that_perhaps_took_effect_is_never_answered_with_a_code_that_clients_retry() {
        let error: HttpError = CallError::Perhaps {
            reason: "lost node 3".into(),
        }
        .into();
        assert!(error.is("guard", "request_timeout"));
        assert_eq!(error.status, StatusCode::GATEWAY_TIMEOUT);
    }

    #[test]
    fn a_refused_token_and_a_time_to_wait_are_said_where_clients_look() {
        let refused = HttpError::new(group::AUTH, code::INVALID_TOKEN, "x").into_response();
        assert_eq!(refused.status(), StatusCode::UNAUTHORIZED);
        assert_eq!(refused.headers()["x-rivet-error"], "auth.invalid_token");
        let error = HttpError::new("user", "zu früh\n", "x").into_response();
        assert!(error.headers().get("x-rivet-error").is_none());
        let metadata = |error: HttpError| {
            let body = error.into_response().into_body();
            let body = futures_util::FutureExt::now_or_never(axum::body::to_bytes(body, 1 << 10));
            let value: serde_json::Value = serde_json::from_slice(&body.unwrap().unwrap()).unwrap();
            value["metadata"].clone()
        };
        let busy = HttpError::overloaded("the gateway", 5);
        assert_eq!(metadata(busy), serde_json::json!({"retry_after_ms": 1000}));
        let limited = HttpError::guard("rate_limit", "x").with_retry_after(250);
        assert_eq!(metadata(limited), serde_json::json!({"retry_after_ms": 250}));
        assert!(metadata(HttpError::malformed("x")).is_null());
    }

    #[test]
    fn an_error_without_a_request_is_a_whole_response() {
        let error = HttpError::guard("overloaded", "Too many");
        let text = String::from_utf8(error.into_bytes()).unwrap();
        let expected = "HTTP/1.1 503 Service Unavailable\r\ncontent-type: application/json\r\nconnection: close\r\n\
             retry-after: 1\r\ncontent-length: 93\r\n\r\n\
             {\"group\":\"guard\",\"code\":\"overloaded\",\"message\":\"Too many\",\"metadata\":{\"retry_after_ms\":1000}}";
        assert_eq!(text, expected);
    }

    #[test]
    fn application_errors_are_400_and_hidden_ones_500() {
        assert_eq!(status_of("user", "not_found"), StatusCode::BAD_REQUEST);
        assert_eq!(status_of("namespace", "not_found"), StatusCode::BAD_REQUEST);
        assert_eq!(
            status_of("rivetkit", "internal_error"),
            StatusCode::INTERNAL_SERVER_ERROR
        );
    }
}
