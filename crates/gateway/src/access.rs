//! Who may send a request: the first check of its token, and what web pages may do at a gateway without tokens.
//!
//! Invariant: the router calls one of these checks before a handler reads anything else of the request. Only rows with
//! [`Access::Public`] have none.
//! Not here: the rights for one namespace or actor (the handlers, `call`), the list of allowed origins (`http::cors`).

use std::sync::Arc;

use axum::extract::Request;
use clinch_runner::Runners;
use clinch_types::{code, group};
use http::HeaderMap;

use crate::backend::Scope;
use crate::call::{actor_token, bearer};
use crate::http::cookies;
use crate::http::cors::{self, Page};
use crate::http::error::HttpError;
use crate::routes::parameters::Parameters;
use crate::scoped::ScopedToken;
use crate::state::Gateway;

/// Who reaches the handler of a row, from the weakest to the strongest. Unless it is said here, the handler checks the namespace.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Access {
    Public,
    Metrics,
    Publishable,
    /// A secret token, for one actor. Without tokens, local web pages may do it, too.
    SecretForActor,
    Secret,
    /// A secret token for the namespace of the query, or else for `default`.
    SecretInNamespace,
    Admin,
    /// A scoped token, and no other.
    Scoped,
}

impl Access {
    /// Checks the token, the origin, and whether the node can serve such a request yet.
    pub(crate) fn check(self, gateway: &Gateway, request: &Request) -> Result<(), HttpError> {
        let (backend, token) = (&gateway.backend, bearer(request.headers()));
        let refuse_pages = || refuse_pages_from(Page::Local, gateway, request.headers());
        match self {
            Self::Public => Ok(()),
            Self::Metrics => {
                backend.authorize_metrics(token)?;
                refuse_pages()
            }
            Self::Publishable => {
                backend.authorize(token, Scope::Publishable, None)?;
                has_actors(gateway)
            }
            Self::SecretForActor => {
                backend.authorize(token, Scope::Secret, None)?;
                by_hand(gateway, request).and_then(|()| has_actors(gateway))
            }
            Self::Secret => {
                backend.authorize(token, Scope::Secret, None)?;
                refuse_pages().and_then(|()| started(gateway))
            }
            Self::SecretInNamespace => {
                Self::Secret.check(gateway, request)?;
                let query = Parameters::read(request.uri())?;
                let namespace = query.text("namespace").unwrap_or("default");
                Ok(backend.authorize(token, Scope::Secret, Some(namespace))?)
            }
            // The table has let a scoped token pass before this.
            Self::Scoped => Err(HttpError::new(
                group::AUTH,
                code::INVALID_TOKEN,
                "this route takes only a token from `POST /auth/tokens`",
            )),
            Self::Admin => {
                backend.authorize(token, Scope::Admin, None)?;
                refuse_pages().and_then(|()| started(gateway))
            }
        }
    }

    /// The kind of token.
    pub(crate) fn token(self) -> &'static str {
        match self {
            Self::Public => "none",
            Self::Metrics => "metrics",
            Self::Publishable => "publishable",
            Self::SecretForActor | Self::Secret | Self::SecretInNamespace => "secret",
            Self::Admin => "admin",
            Self::Scoped => "scoped",
        }
    }
}

/// Whether the gateway has no tokens. Asks for the metrics, because a node shows them before it knows enough to allow anything else.
fn is_open(gateway: &Gateway) -> bool {
    gateway.backend.authorize_metrics(None).is_ok()
}

/// The first check of every request. Without tokens, the gateway must be open to its sender. A foreign page loses its cookies.
pub(crate) fn screen(gateway: &Gateway, request: &mut Request, allowed: &[String]) -> Result<(), HttpError> {
    if let Some(reason) = gateway.open_to.refusal(request, allowed)
        && is_open(gateway)
    {
        // A node that has not heard from its cluster may yet learn of tokens, so the caller must be told to try again.
        gateway.backend.authorize(None, Scope::Admin, None)?;
        // A browser does not show the response to the page.
        gateway
            .first_stranger
            .call_once(|| tracing::warn!(reason, "a request was refused"));
        return Err(HttpError::new(group::AUTH, code::FORBIDDEN, reason));
    }
    let has_tls = gateway.config.cert.is_some();
    if cookies::drop_foreign(request.headers_mut(), allowed, has_tls, || is_open(gateway)) {
        // A refusal would break pages that use only a token: RivetKit's client always sends cookies.
        gateway.first_foreign_cookie.call_once(|| {
            tracing::warn!(
                origin = cors::origin_of(request.headers()),
                "the cookies of a page of another origin were dropped: if it logs in with them, list it in `http.allowed-origins`"
            );
        });
    }
    Ok(())
}

/// The runners of a node that has started.
pub(crate) fn runners(gateway: &Gateway) -> Result<&Arc<Runners>, HttpError> {
    gateway
        .backend
        .runners()
        .ok_or_else(|| HttpError::not_implemented("a runner"))
}

/// Checks that a request to an actor has a token that may call actors. `token` is that of its address.
pub(crate) fn caller(gateway: &Gateway, headers: &HeaderMap, token: Option<&str>) -> Result<(), HttpError> {
    let token = token.or_else(|| actor_token(headers));
    if ScopedToken::of(gateway, token)?.is_some() {
        return Ok(());
    }
    Ok(gateway.backend.authorize(token, Scope::Publishable, None)?)
}

/// Checks the origin of a request that may change an actor by hand: destroy it, move it, or change it in the inspector.
pub(crate) fn by_hand(gateway: &Gateway, request: &Request) -> Result<(), HttpError> {
    if request.method().is_safe() {
        return Ok(());
    }
    refuse_pages_from(Page::Foreign, gateway, request.headers())
}

/// As [`by_hand`], for a WebSocket of the inspector.
pub(crate) fn by_hand_over_socket(gateway: &Gateway, headers: &HeaderMap) -> Result<(), HttpError> {
    refuse_pages_from(Page::Foreign, gateway, headers)
}

/// Refuses pages that are at least so far away, if the gateway has no tokens. With tokens, a page can do only what its token allows.
fn refuse_pages_from(nearest: Page, gateway: &Gateway, headers: &HeaderMap) -> Result<(), HttpError> {
    let reloaded = gateway.backend.allowed_origins();
    let allowed = reloaded.as_deref().unwrap_or(&gateway.config.allowed_origins);
    if cors::page(headers, allowed) < nearest || !is_open(gateway) {
        return Ok(());
    }
    let message = "this gateway has no tokens, so a page of another origin may not administer it: add the origin of the page to \
                   `http.allowed-origins`, or configure tokens";
    Err(HttpError::new(group::AUTH, code::FORBIDDEN, message))
}

/// Refuses a request while the node is not part of its cluster. Its namespaces and actors would seem not to exist.
pub(crate) fn started(gateway: &Gateway) -> Result<(), HttpError> {
    match gateway.backend.waits_for() {
        Some(reason) => Err(HttpError::guard(code::SERVICE_UNAVAILABLE, reason)),
        None => Ok(()),
    }
}

/// As [`started`], and refuses a request for actors while the cluster is restored. It would wait for its whole timeout.
pub(crate) fn has_actors(gateway: &Gateway) -> Result<(), HttpError> {
    started(gateway)?;
    let refusal = |progress| HttpError::guard(code::SERVICE_UNAVAILABLE, progress);
    gateway.backend.restoring().map(refusal).map_or(Ok(()), Err)
}
