//! Which requests keep their cookies. A browser adds those of the gateway's host to requests of other sites' pages, too.
//!
//! Invariant: no header that a page can choose makes its request count as one of the gateway's own origin.

use http::HeaderMap;
use http::header::{COOKIE, HOST, ORIGIN, REFERER, SEC_WEBSOCKET_KEY};

use super::cors::{self, SEC_FETCH_SITE};

/// Removes the cookies, unless the request is from a program, the gateway's own origin or a listed one. If the gateway `is_open`, a
/// page on localhost keeps them, too. Returns whether it has removed any.
pub(crate) fn drop_foreign(
    headers: &mut HeaderMap,
    allowed: &[String],
    has_tls: bool,
    is_open: impl Fn() -> bool,
) -> bool {
    // Any site can give a frame the origin `null`.
    let is_trusted = |origin: &str| {
        origin != "null" && cors::is_listed(origin, allowed) || cors::is_local(origin) && is_open()
    };
    headers.contains_key(COOKIE)
        && !is_own(headers, has_tls)
        && !cors::origin_of(headers).is_some_and(is_trusted)
        && headers.remove(COOKIE).is_some()
}

/// Whether a request is from a program, the address bar, or a page of the gateway. A name that an attacker resolves to the gateway does
/// no harm here: the browser has none of the user's cookies for it.
fn is_own(headers: &HeaderMap, has_tls: bool) -> bool {
    if let Some(site) = headers.get(SEC_FETCH_SITE) {
        return site == "same-origin" || site == "none";
    }
    // Browsers leave that header out over plain HTTP, and some do for WebSockets.
    if !headers.contains_key(ORIGIN) && !headers.contains_key(REFERER) {
        return true;
    }
    let Some((scheme, host)) = cors::origin_of(headers).and_then(|origin| origin.split_once("://")) else {
        return false;
    };
    let says = |name: &str, text: &str| {
        headers
            .get(name)
            .is_some_and(|value| value.as_bytes().eq_ignore_ascii_case(text.as_bytes()))
    };
    // A page cannot add a header to a WebSocket, so there it is from a proxy.
    let is_same_host = says(HOST.as_str(), host)
        || headers.contains_key(SEC_WEBSOCKET_KEY) && says("x-forwarded-host", host);
    is_same_host && (scheme == "https" || !(has_tls || says("x-forwarded-proto", "https")))
}
