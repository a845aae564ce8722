//! CORS: the headers that browsers need on every response, and requests of pages from other origins.
//!
//! Errors and pre-flight responses have these headers, too. Without them a page sees "Failed to fetch" instead of a
//! 404.
//!
//! The response repeats the origin of the request, never `*`: RivetKit's client fetches with `credentials: "include"`,
//! for which browsers reject `*`. That lets no foreign page act as its user, because the module `cookies` drops the
//! cookies of such a page.
//!
//! If `http.allowed-origins` is a list without `*`, or the gateway has no tokens, a request from a foreign origin is
//! refused. Leaving out the headers would not be enough, because a browser sends many requests, and opens every
//! WebSocket, without a pre-flight.
//!
//! A page counts as the gateway's own only over https, or if its host is an IP address or `localhost`. An attacker can
//! make any other name resolve to this gateway (DNS rebinding), and a page of that name would seem to be one of ours.

use std::net::{IpAddr, Ipv4Addr};

use axum::body::Body;
use axum::extract::Request;
use axum::response::Response;
use clinch_types::text;
use http::StatusCode;
use http::header::{
    ACCESS_CONTROL_ALLOW_CREDENTIALS, ACCESS_CONTROL_ALLOW_HEADERS, ACCESS_CONTROL_ALLOW_METHODS,
    ACCESS_CONTROL_ALLOW_ORIGIN, ACCESS_CONTROL_EXPOSE_HEADERS, ACCESS_CONTROL_MAX_AGE,
    ACCESS_CONTROL_REQUEST_HEADERS, HOST, HeaderMap, HeaderName, HeaderValue, ORIGIN, REFERER, VARY,
};

/// The pages of the inspector. Any site may link to them.
const PAGES: &str = "/inspector/ui";

const METHODS: HeaderValue = HeaderValue::from_static("GET, POST, PUT, DELETE, OPTIONS, PATCH");
/// Headers of the protocol, for a pre-flight request that names none.
const HEADERS: HeaderValue = HeaderValue::from_static(
    "authorization, content-type, x-rivet-conn-params, x-rivet-encoding, x-rivet-token",
);
/// A day. Without it a browser sends a pre-flight request before every action.
const MAX_AGE: HeaderValue = HeaderValue::from_static("86400");
/// Headers that a page may read. In requests with credentials `*` is a literal name, so the headers are listed as well.
const EXPOSED: HeaderValue = HeaderValue::from_static(
    "*, x-rivet-ray-id, x-rivet-error, retry-after, x-clinch-turn, x-clinch-idempotency",
);
/// How the origin of the page relates to the gateway, as the browser says.
pub(super) const SEC_FETCH_SITE: HeaderName = HeaderName::from_static("sec-fetch-site");
const TRUE: HeaderValue = HeaderValue::from_static("true");
const VARY_ORIGIN: HeaderValue = HeaderValue::from_static("Origin");

/// Normalises the origins of the settings to the form that browsers send: lower case, without a slash at the end and
/// without the default port.
pub fn as_sent(typed: &[String]) -> Vec<String> {
    let origins = typed.iter().map(|typed| {
        let origin = text::setting(typed).trim_end_matches('/').to_ascii_lowercase();
        let port = if origin.starts_with("https:") {
            ":443"
        } else {
            ":80"
        };
        origin.strip_suffix(port).map_or(origin.clone(), str::to_owned)
    });
    origins.collect()
}

/// Whether the list refuses the origins that it lacks. `*` keeps it from that, but lists no origin.
pub(crate) fn is_exclusive(allowed: &[String]) -> bool {
    !allowed.is_empty() && allowed.iter().all(|origin| origin != "*")
}

/// Answers any `OPTIONS`, without authentication and without reaching an actor.
pub(crate) fn preflight(request: &HeaderMap) -> Response {
    let mut response = Response::new(Body::empty());
    *response.status_mut() = StatusCode::NO_CONTENT;
    let headers = response.headers_mut();
    headers.insert(ACCESS_CONTROL_ALLOW_METHODS, METHODS);
    let wanted = request
        .get(ACCESS_CONTROL_REQUEST_HEADERS)
        .cloned()
        .unwrap_or(HEADERS);
    headers.insert(ACCESS_CONTROL_ALLOW_HEADERS, wanted);
    headers.insert(ACCESS_CONTROL_MAX_AGE, MAX_AGE);
    response
}

/// The sender of a request, from near to far.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Page {
    /// A program, a page of the gateway itself, or a page whose origin is listed.
    Allowed,
    /// Another page that the machine of the browser serves, as during development.
    Local,
    /// A page of any other site.
    Foreign,
}

/// The origin of the page that sends a request. Requests for images and links have it only in `Referer`.
pub(crate) fn origin_of(headers: &HeaderMap) -> Option<&str> {
    if let Some(origin) = headers.get(ORIGIN) {
        return origin.to_str().ok();
    }
    let page = headers.get(REFERER)?.to_str().ok()?;
    let path = page.match_indices('/').nth(2);
    Some(path.map_or(page, |(start, _)| &page[..start]))
}

/// Finds out from which page a request comes.
pub(crate) fn page(headers: &HeaderMap, allowed: &[String]) -> Page {
    let site = headers.get(SEC_FETCH_SITE).map(HeaderValue::as_bytes);
    let origin = origin_of(headers).unwrap_or_default();
    let is_own = if headers.contains_key(ORIGIN) {
        let (scheme, host) = origin.split_once("://").unwrap_or_default();
        let is_fixed = fixed_address(host).is_some();
        // A proxy may change the header `Host`. A name cannot be redirected to the gateway if the browser has checked its certificate.
        match site {
            Some(b"same-origin") => is_fixed || scheme == "https",
            _ => is_fixed && headers.get(HOST).is_some_and(|own| own == host),
        }
    } else {
        // For images and links, the browser says how the page relates to the gateway.
        !matches!(site, Some(b"cross-site" | b"same-site"))
    };
    if is_own || is_listed(origin, allowed) {
        Page::Allowed
    } else if is_local(origin) {
        Page::Local
    } else {
        Page::Foreign
    }
}

/// Whether a request comes from a page that the list of origins does not allow.
pub(crate) fn is_foreign(request: &Request, allowed: &[String]) -> bool {
    is_exclusive(allowed) && page(request.headers(), allowed) != Page::Allowed && !is_link(request)
}

/// Whether a request follows a link to the pages of the inspector.
pub(super) fn is_link<B>(request: &http::Request<B>) -> bool {
    request.method().is_safe()
        && !request.headers().contains_key(ORIGIN)
        && request.uri().path().starts_with(PAGES)
}

/// The address of a host that is an IP address, `localhost` or a name below that. No DNS server can redirect those.
fn fixed_address(host: &str) -> Option<IpAddr> {
    let name = match host.rsplit_once(':') {
        Some((name, port)) if port.bytes().all(|b| b.is_ascii_digit()) => name,
        _ => host,
    };
    let last_label = name.strip_suffix('.').unwrap_or(name).rsplit('.').next()?;
    if last_label.eq_ignore_ascii_case("localhost") {
        return Some(Ipv4Addr::LOCALHOST.into());
    }
    name.trim_matches(['[', ']']).parse().ok()
}

/// Whether a host, with or without a port, means the machine of whoever uses it.
pub(super) fn is_local_host(host: &str) -> bool {
    fixed_address(host).is_some_and(|address| address.to_canonical().is_loopback())
}

/// Whether the machine of the browser serves this origin.
pub(super) fn is_local(origin: &str) -> bool {
    origin
        .split_once("://")
        .is_some_and(|(_, host)| is_local_host(host))
}

pub(super) fn is_listed(origin: &str, allowed: &[String]) -> bool {
    !origin.is_empty() && allowed.iter().any(|listed| listed == origin)
}

/// Adds the headers to a response to a request from `origin`. An exclusive list must have it.
pub(crate) fn complete(response: &mut Response, origin: Option<HeaderValue>, allowed: &[String]) {
    let headers = response.headers_mut();
    headers.append(VARY, VARY_ORIGIN);
    let Some(origin) = origin else { return };
    if is_exclusive(allowed) && !origin.to_str().is_ok_and(|origin| is_listed(origin, allowed)) {
        return;
    }
    // An actor that sets the header itself, in its response to a raw request, has chosen its origins.
    if headers.contains_key(ACCESS_CONTROL_ALLOW_ORIGIN) {
        return;
    }
    headers.insert(ACCESS_CONTROL_ALLOW_ORIGIN, origin);
    headers.insert(ACCESS_CONTROL_ALLOW_CREDENTIALS, TRUE);
    headers.insert(ACCESS_CONTROL_EXPOSE_HEADERS, EXPOSED);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn origins_are_known_however_they_are_written() {
        let typed = [
            "https://App.Example/",
            " HTTPS://a.example:443",
            "http://b.example:80/",
            "http://[::1]:8080",
        ];
        let sent = [
            "https://app.example",
            "https://a.example",
            "http://b.example",
            "http://[::1]:8080",
        ];
        assert_eq!(as_sent(&typed.map(str::to_owned)), sent);
        assert!(!is_exclusive(&as_sent(&[
            "https://a.example".into(),
            " *".into()
        ])));
    }

    #[test]
    fn pages_of_the_gateway_are_allowed_at_an_ip_address_or_localhost_only() {
        let listed = ["https://app.example".to_owned()];
        let foreign = |host: &str, origin: &str| {
            let request = Request::builder().uri("/actors").header(HOST, host);
            let request = request.header(ORIGIN, origin).body(Body::empty()).unwrap();
            is_foreign(&request, &listed)
        };
        for own in [
            "127.0.0.1:6420",
            "[::1]:6420",
            "localhost:6420",
            "localhost",
            "10.0.0.7",
        ] {
            assert!(!foreign(own, &format!("http://{own}")), "{own}");
        }
        assert!(!foreign("gateway:6420", "https://app.example"));
        // DNS rebinding: a foreign name that resolves to the gateway.
        assert!(foreign("evil.example:6420", "http://evil.example:6420"));
        assert!(foreign("127.0.0.1.evil.example", "http://127.0.0.1.evil.example"));
        assert!(foreign("127.0.0.1:6420", "http://127.0.0.1:8080"));
        assert!(foreign("127.0.0.1:6420", "null"));
    }
}
