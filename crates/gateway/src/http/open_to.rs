//! Whom a gateway serves while it has no tokens.
//!
//! Invariant: this check can only refuse. Each header that it reads is either written by a browser, which a page cannot change, or
//! added by a proxy. That the peer is on this machine follows from the listener, which is on loopback.
//! Not here: tokens, and what a page that is served may administer (`access`).

use http::header::{FORWARDED, HOST, ORIGIN};
use http::{HeaderMap, Request};

use super::cors::{self, Page};
use crate::limits::proxies::address_in;

/// Whom a gateway serves while it has no tokens.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum OpenTo {
    /// For a router in another server, which may listen anywhere.
    Nobody,
    /// The programs and pages of this machine, and the pages of listed origins. For listeners on loopback.
    ThisMachine,
    /// The setting `insecure`.
    Anybody,
}

impl OpenTo {
    /// Anybody if the setting `insecure` is on, and otherwise the same.
    #[must_use]
    pub fn unless(self, insecure: bool) -> Self {
        if insecure { Self::Anybody } else { self }
    }

    /// Why a request is refused, with the remedy. `allowed` are the listed origins.
    pub(crate) fn refusal<B>(self, request: &Request<B>, allowed: &[String]) -> Option<&'static str> {
        match self {
            Self::Anybody => None,
            Self::Nobody => Some(
                "this gateway is mounted in another server, and has no tokens: add `[[tokens]]` to the settings of its node, or set \
                 `insecure = true` to let anybody who reaches that server do everything",
            ),
            Self::ThisMachine if !names_this_machine(request) => Some(
                "this gateway has no tokens, so it answers only at localhost or a loopback address: to reach it by another name, run \
                 `clinch tokens create --kind admin` on its machine, or set `insecure = true`",
            ),
            Self::ThisMachine if is_forwarded(request.headers()) => Some(
                "this gateway has no tokens, so it refuses what a proxy forwards from another machine: run \
                 `clinch tokens create --kind admin` on its machine, or set `insecure = true`",
            ),
            Self::ThisMachine if is_of_foreign_page(request, allowed) => Some(
                "this gateway has no tokens, so it serves only pages on localhost: serve the page from there, or add its origin to \
                 `http.allowed-origins` (CLINCH_HTTP_ALLOWED_ORIGINS)",
            ),
            Self::ThisMachine => None,
        }
    }
}

/// Whether each entry of a header with a list passes the test.
fn all_of(headers: &HeaderMap, name: &str, test: impl Fn(&str) -> bool) -> bool {
    headers.get_all(name).iter().all(|line| {
        line.to_str()
            .is_ok_and(|line| line.split(',').map(str::trim).all(&test))
    })
}

/// The owner of any other name can make it resolve to this machine (DNS rebinding). A proxy for development changes `Host`, and
/// passes on the name that the browser has used.
fn names_this_machine<B>(request: &Request<B>) -> bool {
    let in_target = request.uri().authority();
    in_target.is_none_or(|host| cors::is_local_host(host.as_str()))
        && all_of(request.headers(), HOST.as_str(), cors::is_local_host)
        && all_of(request.headers(), "x-forwarded-host", cors::is_local_host)
}

/// A proxy for development names a loopback address as its client, if it names any.
fn is_forwarded(headers: &HeaderMap) -> bool {
    let is_local =
        |entry: &str| address_in(entry.as_bytes()).is_some_and(|client| client.to_canonical().is_loopback());
    headers.contains_key(FORWARDED)
        || !all_of(headers, "x-forwarded-for", is_local)
        || !all_of(headers, "x-real-ip", is_local)
}

/// A page that a browser takes for one of the gateway is foreign, too, if a proxy serves both under another name.
fn is_of_foreign_page<B>(request: &Request<B>, allowed: &[String]) -> bool {
    let headers = request.headers();
    if headers.contains_key(ORIGIN) {
        !cors::origin_of(headers)
            .is_some_and(|origin| cors::is_local(origin) || cors::is_listed(origin, allowed))
    } else {
        cors::page(headers, allowed) == Page::Foreign && !cors::is_link(request)
    }
}
