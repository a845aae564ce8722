//! `/inspector/ui/`: the pages of the inspector, for a browser.
//!
//! Invariant: the files are public. All data in them comes from other routes, with the token that the user enters in
//! the page and only the page keeps. They load nothing from other sites, and text of actors never becomes a script.
//!
//! Pages that actors serve have the same origin. Operators who let actors serve pages of strangers must open the
//! inspector under another name or port.

use axum::response::Response;
use http::StatusCode;
use http::header::{
    CACHE_CONTROL, CONTENT_SECURITY_POLICY, HeaderValue, LOCATION, REFERRER_POLICY, X_CONTENT_TYPE_OPTIONS,
};

use crate::http::response::{TEXT, respond};

/// Only files of the gateway are loaded, no form can be submitted (it could carry the token), and no other page can
/// frame this one.
const POLICY: HeaderValue = HeaderValue::from_static(
    "default-src 'none'; script-src 'self'; style-src 'self'; connect-src 'self'; base-uri 'none'; form-action 'none'; \
     frame-ancestors 'none'; require-trusted-types-for 'script'",
);

pub(crate) fn page() -> Response {
    file("text/html; charset=utf-8", include_str!("pages/index.html"))
}

pub(crate) fn script() -> Response {
    file("text/javascript; charset=utf-8", include_str!("pages/app.js"))
}

pub(crate) fn style() -> Response {
    file("text/css; charset=utf-8", include_str!("pages/style.css"))
}

/// Redirects to the page. The location is relative, because the gateway may be served below another path.
pub(crate) fn to_page() -> Response {
    let mut response = respond(TEXT, "The pages are at ui/\n");
    *response.status_mut() = StatusCode::PERMANENT_REDIRECT;
    response
        .headers_mut()
        .insert(LOCATION, HeaderValue::from_static("ui/"));
    response
}

fn file(content_type: &'static str, text: &'static str) -> Response {
    let mut response = respond(content_type, text);
    let headers = response.headers_mut();
    headers.insert(CONTENT_SECURITY_POLICY, POLICY);
    headers.insert(X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
    headers.insert(REFERRER_POLICY, HeaderValue::from_static("no-referrer"));
    // After an upgrade the node serves other files at the same address.
    headers.insert(CACHE_CONTROL, HeaderValue::from_static("no-cache"));
    response
}
