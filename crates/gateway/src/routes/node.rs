//! Routes about this node and its cluster, not about an actor.

use axum::extract::Request;
use axum::response::Response;
use http::header::{ACCEPT, USER_AGENT};
use http::{Method, StatusCode};
use serde_json::{Map, Value, json};

use super::inspector::pages;
use super::openapi;
use crate::http::address::{self, shown};
use crate::http::error::HttpError;
use crate::http::response::{JSON, TEXT, json_of, respond};
use crate::state::{Gateway, RUNTIME, VERSION};

type Route = fn(&Gateway, &Request) -> Result<Response, HttpError>;

/// Every route of this module.
pub(crate) const ROUTES: &[(&str, Route)] = &[
    ("/", |_, _| Ok(respond(TEXT, banner()))),
    ("/health", |_, request| Ok(json_of(&health(request)))),
    ("/ready", ready),
    ("/metadata", |gateway, _| Ok(json_of(&metadata(gateway)))),
    ("/metrics", metrics),
    ("/cluster", |gateway, _| Ok(json_of(&gateway.backend.status()))),
    ("/openapi.json", |_, _| Ok(respond(JSON, openapi::document()))),
    // Browser clients load this script on pages of localhost. An empty one avoids an error in the console.
    ("/devtools/mod.js", |_, _| Ok(respond("text/javascript", ""))),
    ("/inspector/ui", |_, _| Ok(pages::to_page())),
    ("/inspector/ui/", |gateway, request| {
        Ok(pages::page(gateway, request.headers()))
    }),
    ("/inspector/ui/icon.svg", |_, _| Ok(pages::icon())),
    ("/inspector/ui/app.js", |_, _| Ok(pages::script())),
    ("/inspector/ui/style.css", |_, _| Ok(pages::style())),
];

/// Whether a request is a probe of a load balancer or a supervisor. The limits of the node and of addresses do not hold for probes.
pub(crate) fn is_probe<B>(request: &http::Request<B>) -> bool {
    matches!(request.uri().path(), "/health" | "/ready") && !address::is_by_header(request.headers())
}

/// Answers every path that addresses neither an actor nor the manager API.
pub(crate) fn answer(gateway: &Gateway, request: &Request) -> Result<Response, HttpError> {
    let path = request.uri().path();
    let listed = ROUTES.iter().find(|(route, _)| *route == path);
    let Some(route) = listed
        .map(|(_, route)| *route)
        .or_else(|| pages::has_module(path).then_some(pages::module))
    else {
        return Err(if path == "/gateway" || path.starts_with("/gateway/") {
            HttpError::guard("no_route", format!("{} leads to no actor", shown(path)))
        } else {
            HttpError::no_api(&shown(path))
        });
    };
    match *request.method() {
        Method::GET | Method::HEAD => route(gateway, request),
        _ => Err(HttpError::method("api", "GET, HEAD")),
    }
}

fn banner() -> String {
    format!("Clinch {VERSION}: durable, addressable actors. Clients connect to this address.\n")
}

/// RivetKit 2.3 and 3 take a server on loopback for their engine only if it says so. They send `Accept` and no `User-Agent`. `clinch
/// doctor` sends neither, and its earlier releases require the name of Clinch.
fn health(request: &Request) -> Value {
    if request.headers().contains_key(ACCEPT) && !request.headers().contains_key(USER_AGENT) {
        return json!({"status": "ok", "runtime": "engine", "architecture": "v3", "version": VERSION});
    }
    json!({"status": "ok", "runtime": RUNTIME, "version": VERSION})
}

/// With `shards=all`, the question is whether every shard can be served, and not whether this node should get traffic.
fn ready(gateway: &Gateway, request: &Request) -> Result<Response, HttpError> {
    let mut query = request.uri().query().unwrap_or_default().split('&');
    let ready = match query.find_map(|part| part.strip_prefix("shards=")) {
        None => gateway.backend.takes_traffic(),
        Some("all") => gateway.backend.ready(),
        Some(other) => {
            let message = format!("shards is {}: write shards=all, or leave it out", shown(other));
            return Err(HttpError::invalid_input(message));
        }
    };
    Ok(match ready {
        Ok(()) => json_of(&json!({"status": "ready"})),
        Err(reason) => {
            let mut response = json_of(&json!({"status": "not-ready", "reason": reason}));
            *response.status_mut() = StatusCode::SERVICE_UNAVAILABLE;
            response
        }
    })
}

/// A client asks for this once for each endpoint, and sends nothing else before the response. So it is answered
/// whatever the state of the node.
fn metadata(gateway: &Gateway) -> Value {
    let mut value = json!({
        "runtime": RUNTIME,
        "version": VERSION,
        "actorNames": actor_names(gateway),
        "runner": {"kind": {"normal": {}}},
    });
    if let Some(endpoint) = &gateway.config.client_endpoint {
        value["clientEndpoint"] = json!(endpoint);
    }
    value
}

/// The registered actor types, as `{"NAME":{"metadata":{}}}`.
pub(crate) fn actor_names(gateway: &Gateway) -> Map<String, Value> {
    let names = gateway.backend.actor_names().into_iter();
    names.map(|name| (name, json!({"metadata": {}}))).collect()
}

fn metrics(gateway: &Gateway, _: &Request) -> Result<Response, HttpError> {
    Ok(respond(
        "text/plain; version=0.0.4; charset=utf-8",
        gateway.backend.metrics(),
    ))
}
