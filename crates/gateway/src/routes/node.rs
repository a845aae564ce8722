//! Routes about this node and its cluster, not about an actor.

use axum::response::Response;
use http::StatusCode;
use http::header::{ACCEPT, USER_AGENT};
use serde_json::{Map, Value, json};

use crate::codec::percent;
use crate::http::address::{self, shown};
use crate::http::error::HttpError;
use crate::http::response::{json_of, respond};
use crate::state::{Gateway, RUNTIME, VERSION};
use crate::table::RouteRequest;

/// The name of the one datacenter in Rivet's routes.
pub(super) const DATACENTER: &str = "default";

/// Whether a request is a probe of a load balancer or a supervisor. The limits of the node and of addresses do not hold for probes.
pub(crate) fn is_probe<B>(request: &http::Request<B>) -> bool {
    matches!(request.uri().path(), "/health" | "/ready") && !address::is_by_header(request.headers())
}

pub(super) fn banner() -> String {
    format!("Clinch {VERSION}: durable, addressable actors. Clients connect to this address.\n")
}

/// RivetKit 2.3 and 3 take a server on loopback for their engine only if it says so. They send `Accept` and no `User-Agent`. `clinch
/// doctor` sends neither, and gets the name of Clinch.
pub(super) fn health(request: &RouteRequest) -> Value {
    if request.head.headers.contains_key(ACCEPT) && !request.head.headers.contains_key(USER_AGENT) {
        return json!({"status": "ok", "runtime": "engine", "architecture": "v3", "version": VERSION});
    }
    json!({"status": "ok", "runtime": RUNTIME, "version": VERSION})
}

/// The answer of `/ready?shards=all`, in the form of Rivet 2.
pub(super) fn fanout(gateway: &Gateway) -> Value {
    let (status, response, error) = match gateway.backend.ready() {
        Ok(()) => (
            "ok",
            json!({"status": "ok", "runtime": RUNTIME, "version": VERSION}),
            None,
        ),
        Err(reason) => ("error", Value::Null, Some(reason)),
    };
    json!({"datacenters": [{
        "datacenter_label": 1, "datacenter_name": DATACENTER, "status": status, "response": response, "error": error,
    }]})
}

/// With `shards=all`, the question is whether every shard can be served, and not whether this node should get traffic. With
/// `replicas=all`, it is whether a node may be stopped.
pub(super) fn ready(gateway: &Gateway, request: &RouteRequest) -> Result<Response, HttpError> {
    let is_all = |name: &str| match percent::pairs(request.query()).find(|(given, _)| *given == name) {
        None => Ok(false),
        Some((_, "all")) => Ok(true),
        Some((_, other)) => {
            let message = format!("{name} is {}: write {name}=all, or leave it out", shown(other));
            Err(HttpError::invalid_input(message))
        }
    };
    let degraded = || gateway.backend.status()["degraded"].as_str().map(str::to_owned);
    let ready = match (is_all("shards")?, is_all("replicas")?) {
        (false, false) => gateway.backend.takes_traffic(),
        (true, false) => gateway.backend.ready(),
        (_, true) => gateway
            .backend
            .ready()
            .and_then(|()| degraded().map_or(Ok(()), Err)),
    };
    Ok(match ready {
        Ok(()) => json_of(&json!({"status": "ready"})),
        Err(reason) => {
            let code = match gateway.backend.waits_for() {
                None => "unavailable",
                Some(_) if gateway.backend.status()["awaitsReplaceDisk"] == true => "awaits_replace_disk",
                Some(_) => "starting",
            };
            let mut response = json_of(&json!({"status": "not-ready", "code": code, "reason": reason}));
            *response.status_mut() = StatusCode::SERVICE_UNAVAILABLE;
            response
        }
    })
}

/// A client asks for this once for each endpoint, and sends nothing else before the response. So it is answered
/// whatever the state of the node.
pub(super) fn metadata(gateway: &Gateway) -> Value {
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

pub(super) fn metrics(gateway: &Gateway) -> Response {
    respond(
        "text/plain; version=0.0.4; charset=utf-8",
        gateway.backend.metrics(),
    )
}
