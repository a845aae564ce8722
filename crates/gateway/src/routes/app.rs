//! The routes that a program serves beside the gateway's.
//!
//! Invariant: they get no request for an actor, and none whose first segment the gateway uses. Only `/auth` and `/views` are shared:
//! programs have their logins and their pages there.

use std::collections::BTreeSet;
use std::panic::AssertUnwindSafe;

use axum::Router;
use axum::extract::Request;
use axum::response::Response;
use clinch_types::code;
use futures_util::FutureExt as _;
use http::Method;

use super::rows::built_in_routes;
use crate::http::address;
use crate::http::error::HttpError;
use crate::limits::backlog::Streamed;
use crate::limits::per_address::Client;
use crate::state::Gateway;
use crate::table::first_segment;

/// See the module.
pub(crate) struct AppRoutes {
    /// `None` while the node starts.
    router: Option<Router>,
    /// The first segments of the gateway's paths. `/` is the program's.
    reserved: BTreeSet<&'static str>,
    /// The gateway's paths below `/auth`, without those that the program has, too.
    below_auth: BTreeSet<&'static str>,
    /// Whether the gateway takes the requests for views. It does not if the program has a route below `/views`.
    serves_views: bool,
}

impl AppRoutes {
    pub(crate) fn new(router: Option<Router>) -> Self {
        let mut reserved: BTreeSet<_> = built_in_routes().iter().map(|row| row.first_segment).collect();
        reserved.insert("gateway");
        reserved.remove("");
        reserved.remove("auth");
        // Only its debug output has the paths of a router.
        let described = format!("{router:?}");
        let is_hidden = |path: &&str| path.starts_with('/') && reserved.contains(first_segment(path));
        for path in described.split('"').filter(is_hidden) {
            tracing::warn!(
                path,
                "this route of the program gets no requests, because the gateway uses its first segment: move it, as to /api"
            );
        }
        let hides_views = described
            .split('"')
            .any(|path| path.starts_with('/') && first_segment(path) == "views");
        if hides_views {
            tracing::warn!(
                "the routes of the program below /views hide those of the gateway, so `clinch views` fails: move them, as to /api"
            );
        }
        let mut below_auth: BTreeSet<_> = built_in_routes().iter().map(|row| row.pattern).collect();
        below_auth
            .retain(|path| first_segment(path) == "auth" && !described.split('"').any(|own| own == *path));
        Self {
            serves_views: router.is_some() && !hides_views,
            router,
            reserved,
            below_auth,
        }
    }

    /// Whether a request is for the program.
    pub(crate) fn take<B>(&self, request: &http::Request<B>) -> bool {
        let path = request.uri().path();
        let is_gateways = self.reserved.contains(first_segment(path))
            || self.below_auth.contains(path)
            || (self.serves_views && is_for_views(request.method(), path))
            || address::is_by_header(request.headers());
        !is_gateways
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

/// Whether a request fits one of the node's rows for views. A program's fallback gets all others, such as `GET /views/home.html`.
fn is_for_views(method: &Method, path: &str) -> bool {
    match (method.as_str(), path.strip_prefix("/views")) {
        ("GET" | "HEAD", Some("")) | ("POST", Some("/query")) => true,
        ("PUT" | "DELETE", Some(name)) => name.rfind('/') == Some(0),
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn gateway_takes_only_its_requests_for_views_and_none_if_the_program_has_a_route_there() {
        let routes = |own| {
            AppRoutes::new(Some(
                Router::new().route(own, axum::routing::get(async || "mine")),
            ))
        };
        let (elsewhere, there) = (routes("/api"), routes("/views/{page}"));
        for (method, path, is_programs) in [
            ("GET", "/views?namespace=default", false),
            ("POST", "/views/query", false),
            ("PUT", "/views/listings", false),
            ("DELETE", "/views/listings", false),
            ("GET", "/views/home.html", true),
            ("GET", "/views/query", true),
            ("POST", "/views/count", true),
            ("PUT", "/views/shop/home.html", true),
            ("PUT", "/viewsets", true),
        ] {
            let request = http::Request::builder()
                .method(method)
                .uri(path)
                .body(())
                .unwrap();
            assert_eq!(elsewhere.take(&request), is_programs, "{method} {path}");
            assert!(there.take(&request), "{method} {path}");
        }
    }
}
