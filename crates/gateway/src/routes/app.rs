//! The routes that a program serves beside the gateway's.
//!
//! Invariant: they get no request for an actor, and none whose first segment the gateway uses. Only `/auth` is shared: programs have
//! their logins there. `/views` is theirs if they have a route there.

use std::collections::BTreeSet;
use std::panic::AssertUnwindSafe;

use axum::Router;
use axum::extract::Request;
use axum::response::Response;
use clinch_types::code;
use futures_util::FutureExt as _;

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
        // The rows of views are the node's. A program that has routes there keeps them.
        if described
            .split('"')
            .any(|path| path.starts_with('/') && first_segment(path) == "views")
        {
            tracing::warn!(
                "the routes of the program below /views hide those of the gateway, so `clinch views` fails: move them, as to /api"
            );
        } else if router.is_some() {
            reserved.insert("views");
        }
        let mut below_auth: BTreeSet<_> = built_in_routes().iter().map(|row| row.pattern).collect();
        below_auth
            .retain(|path| first_segment(path) == "auth" && !described.split('"').any(|own| own == *path));
        Self {
            router,
            reserved,
            below_auth,
        }
    }

    /// Whether a request is for the program.
    pub(crate) fn take<B>(&self, request: &http::Request<B>) -> bool {
        !self.reserved.contains(first_segment(request.uri().path()))
            && !self.below_auth.contains(request.uri().path())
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn views_belong_to_the_gateway_unless_the_program_has_a_route_there() {
        let request = http::Request::get("/views/query").body(()).unwrap();
        for (own, is_taken) in [("/api", false), ("/views/{page}", true)] {
            let router = Router::new().route(own, axum::routing::get(async || "mine"));
            assert_eq!(AppRoutes::new(Some(router)).take(&request), is_taken, "{own}");
        }
    }
}
