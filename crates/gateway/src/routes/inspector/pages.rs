//! `/inspector/ui/`: the pages of the inspector, for a browser.
//!
//! Invariant: the files are public. All data in them comes from other routes, with the token that the user enters in
//! the page and only the page keeps. They load nothing from other sites, and text of actors never becomes a script.
//!
//! Pages that actors serve have the same origin. So the page keeps its token in no storage, no page may frame it, and the
//! browser gives no other page access to its window (decision 076).

use axum::response::Response;
use http::header::{
    AUTHORIZATION, CACHE_CONTROL, CONTENT_SECURITY_POLICY, FORWARDED, HeaderName, HeaderValue, LOCATION,
    REFERRER_POLICY, USER_AGENT, X_CONTENT_TYPE_OPTIONS,
};
use http::{HeaderMap, StatusCode};

use crate::backend::Scope;
use crate::http::cors;
use crate::http::error::HttpError;
use crate::http::response::{TEXT, respond};
use crate::state::Gateway;
use crate::table::RouteRequest;

/// Only files of the gateway are loaded, no form can be submitted (it could carry the token), and no other page can
/// frame this one.
const POLICY: HeaderValue = HeaderValue::from_static(
    "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; base-uri 'none'; \
     form-action 'none'; frame-ancestors 'none'; require-trusted-types-for 'script'",
);
/// Gives the page an origin of its own.
const SANDBOX: HeaderValue = HeaderValue::from_static("sandbox allow-scripts allow-forms");
const OPENER_POLICY: HeaderName = HeaderName::from_static("cross-origin-opener-policy");
const SCRIPT: &str = "text/javascript; charset=utf-8";

macro_rules! modules {
    ($($name:literal),* $(,)?) => {
        &[$((concat!("/inspector/ui/js/", $name, ".js"), include_str!(concat!("pages/js/", $name, ".js")))),*]
    };
}

/// The path and the text of each module that `app.js` imports.
const MODULES: &[(&str, &str)] = modules![
    "actions",
    "actor",
    "actors",
    "calls",
    "changes",
    "chart",
    "cluster",
    "controls",
    "database",
    "dom",
    "exceptions",
    "failed",
    "format",
    "gateway",
    "holdings",
    "keys",
    "lists",
    "live",
    "map",
    "namespaces",
    "overview",
    "problems",
    "queues",
    "rates",
    "runs",
    "search",
    "state",
    "states",
    "theme",
    "turns",
    "views",
    "workflows",
];

pub(crate) fn page(gateway: &Gateway, request: &HeaderMap) -> Response {
    let mut response = file("text/html; charset=utf-8", include_str!("pages/index.html"));
    let headers = response.headers_mut();
    // A page of an actor could otherwise put the response to other request headers into the cache.
    headers.insert(CACHE_CONTROL, HeaderValue::from_static("no-store"));
    if needs_sandbox(gateway, request) {
        headers.append(CONTENT_SECURITY_POLICY, SANDBOX);
    } else {
        headers.insert(OPENER_POLICY, opener_policy(request));
    }
    response
}

/// Whether the page needs an origin of its own, and works with one.
///
/// Over plain HTTP to another machine, browsers ignore the opener policy, and send no `Sec-Fetch-*` headers. A page with an origin of
/// its own sends no cookies and no password, which a proxy may need. A gateway with a list of origins, or without tokens, refuses it.
fn needs_sandbox(gateway: &Gateway, request: &HeaderMap) -> bool {
    let of_proxy = [
        FORWARDED.as_str(),
        AUTHORIZATION.as_str(),
        "x-forwarded-for",
        "x-forwarded-host",
        "x-real-ip",
    ];
    !request.contains_key("sec-fetch-dest")
        && !of_proxy.iter().any(|name| request.contains_key(*name))
        && !cors::is_exclusive(&gateway.config.allowed_origins)
        && gateway.backend.authorize(None, Scope::Admin, None).is_err()
}

/// `same-origin` keeps the link to an opener that sends the same header. Firefox would ignore the stricter value.
fn opener_policy(request: &HeaderMap) -> HeaderValue {
    let agent = request.get(USER_AGENT).and_then(|agent| agent.to_str().ok());
    HeaderValue::from_static(match agent.is_some_and(|agent| agent.contains("Firefox/")) {
        true => "same-origin",
        false => "noopener-allow-popups",
    })
}

pub(crate) fn script() -> Response {
    file(SCRIPT, include_str!("pages/app.js"))
}

pub(crate) fn has_module(path: &str) -> bool {
    MODULES.iter().any(|(known, _)| *known == path)
}

pub(crate) fn module(_: &Gateway, request: &RouteRequest) -> Result<Response, HttpError> {
    let found = MODULES
        .iter()
        .find(|(known, _)| *known == request.head.uri.path());
    found
        .map(|(_, text)| file(SCRIPT, text))
        .ok_or_else(HttpError::internal)
}

pub(crate) fn style() -> Response {
    file("text/css; charset=utf-8", include_str!("pages/style.css"))
}

pub(crate) fn icon() -> Response {
    file("image/svg+xml", include_str!("pages/icon.svg"))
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
