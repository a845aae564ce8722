//! The routes that a program serves beside the gateway's.
//!
//! Invariant: they get no request for an actor, and none whose first segment the gateway uses.

use std::collections::BTreeSet;
use std::panic::AssertUnwindSafe;

use axum::Router;
use axum::extract::Request;
use axum::response::Response;
use clinch_types::code;
use futures_util::FutureExt as _;
use serde_json::Value;

use super::openapi;
use crate::http::address;
use crate::http::error::HttpError;
use crate::limits::backlog::Streamed;
use crate::limits::per_address::Client;
use crate::state::Gateway;

/// See the module.
pub(crate) struct AppRoutes {
    /// `None` while the node starts.
    router: Option<Router>,
    /// The first segments of the gateway's paths. `/` is the program's.
    reserved: BTreeSet<String>,
}

impl AppRoutes {
    pub(crate) fn new(router: Option<Router>) -> Self {
        let document: Value = serde_json::from_slice(&openapi::document()).expect("the document is JSON");
        let paths = document["paths"].as_object().into_iter().flatten();
        let mut reserved: BTreeSet<_> = paths.map(|(path, _)| first_segment(path).to_owned()).collect();
        reserved.remove("");
        // Only its debug output has the paths of a router.
        let described = format!("{router:?}");
        let is_hidden = |path: &&str| path.starts_with('/') && reserved.contains(first_segment(path));
        for path in described.split('"').filter(is_hidden) {
            tracing::warn!(
                path,
                "this route of the program gets no requests, because the gateway uses its first segment: move it, as to /api"
            );
        }
        Self { router, reserved }
    }

    /// Whether a request is for the program.
    pub(crate) fn take<B>(&self, request: &http::Request<B>) -> bool {
        !self.reserved.contains(first_segment(request.uri().path()))
            && !address::is_by_header(request.headers())
    }

    pub(crate) async fn answer(&self, gateway: &Gateway, request: Request) -> Response {
        if let Some(Err(over)) = request.extensions().get().map(Client::take_request) {
            return gateway.over_limit(&over).into_response();
        }
        let Some(mut router) = self.router.clone() else {
            return HttpError::guard(
                code::SERVICE_UNAVAILABLE,
                "this node is starting: /ready says what it waits for",
            )
            .into_response();
        };
        let handled = AssertUnwindSafe(async { tower::Service::call(&mut router, request).await });
        let Ok(Ok(mut response)) = handled.catch_unwind().await else {
            return HttpError::internal().into_response();
        };
        // The limit for unread answers of actors would cut a large download.
        response.extensions_mut().insert(Streamed);
        response
    }
}

fn first_segment(path: &str) -> &str {
    path.split('/').nth(1).unwrap_or_default()
}
