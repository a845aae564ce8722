//! From a request to a call on the backend: what the handlers of requests and of WebSockets share.
//!
//! Invariant: no call leaves without a check of its token, and every call ends in bounded time.
//! Not here: bodies and replies in the encodings of clients (`routes`, `codec`).

use std::borrow::Cow;
use std::time::Duration;

use clinch_types::{
    CallError, CallReply, CallResponse, ClientContext, CreateSpec, RegionId, Target, TraceContext, code,
    group, limits,
};
use futures_util::FutureExt;
use http::header::{AUTHORIZATION, HeaderMap, HeaderName, USER_AGENT};

use crate::backend::{GatewayCall, Scope};
use crate::codec::cbor::{CborError, Writer, from_json};
use crate::codec::frames::Encoding;
use crate::codec::plain::Plain;
use crate::http::address::{Address, Create, Who, shown};
use crate::http::error::HttpError;
use crate::scoped::{self, ScopedToken};
use crate::state::Gateway;

const ENCODING: HeaderName = HeaderName::from_static("x-rivet-encoding");
const PARAMS: HeaderName = HeaderName::from_static("x-rivet-conn-params");
const TOKEN: HeaderName = HeaderName::from_static("x-rivet-token");
const TRACEPARENT: HeaderName = HeaderName::from_static("traceparent");
/// How long the gateway waits for a backend beyond the timeout of the call, which the backend observes itself.
const GRACE: Duration = Duration::from_secs(1);
/// Headers of a request that actors do not see.
const HIDDEN: [&str; 12] = [
    "connection",
    "keep-alive",
    "upgrade",
    "te",
    "trailer",
    "transfer-encoding",
    "content-length",
    "proxy-authorization",
    "proxy-connection",
    "x-rivet-token",
    "x-rivet-conn-params",
    "x-rivet-encoding",
];

/// Begins the call of an HTTP request on an actor, with all that its headers say. The handler sets the operation.
///
/// # Errors
/// Connection parameters that are not JSON, and what [`admit`] refuses.
pub(crate) fn of_request(
    gateway: &Gateway,
    headers: &HeaderMap,
    who: Who,
    token: Option<String>,
) -> Result<GatewayCall, HttpError> {
    let params = params(headers)?;
    let (target, token) = admit(gateway, headers, who, token)?;
    let mut call = GatewayCall::resolve(target, token, gateway.config.call_timeout());
    call.request.params = params;
    call.request.trace = trace(headers);
    call.request.client = Some(Box::new(ClientContext {
        headers: visible(headers),
        ..ClientContext::default()
    }));
    Ok(call)
}

/// Checks whether the caller may call this actor, and makes the target of the call. The token is returned when only the
/// backend can check it.
pub(crate) fn admit(
    gateway: &Gateway,
    headers: &HeaderMap,
    who: Who,
    token: Option<String>,
) -> Result<(Target, Option<String>), HttpError> {
    let token = token.or_else(|| actor_token(headers).map(str::to_owned));
    match (ScopedToken::of(gateway, token.as_deref())?, &who) {
        (Some(scoped), who) => scoped::caller::check(&scoped, who)?,
        (None, Who::Id(_)) => gateway
            .backend
            .authorize(token.as_deref(), Scope::Publishable, None)?,
        (None, Who::Key { namespace, .. }) => {
            gateway
                .backend
                .authorize(token.as_deref(), Scope::Publishable, Some(namespace))?
        }
    }
    match who {
        Who::Id(id) => Ok((Target::Id(id), token)),
        Who::Key {
            namespace,
            name,
            key,
            create,
        } => {
            known_namespace(gateway, &namespace)?;
            let create = create.map(|create| spec(gateway, create)).transpose()?;
            let target = Target::Key {
                namespace,
                name,
                key,
                create,
            };
            Ok((target, None))
        }
    }
}

/// Whether the caller may call internal actions, and push to queues without a guard. `token` is that of the address. [`admit`] and the
/// backend check its namespace.
pub(crate) fn is_trusted(gateway: &Gateway, headers: &HeaderMap, token: Option<&str>) -> bool {
    let token = token.or_else(|| actor_token(headers));
    !token.is_some_and(scoped::is_scoped) && gateway.backend.authorize(token, Scope::Secret, None).is_ok()
}

/// Refuses a namespace that does not exist.
pub(crate) fn known_namespace(gateway: &Gateway, namespace: &str) -> Result<(), HttpError> {
    if gateway.backend.namespace_exists(namespace) {
        return Ok(());
    }
    Err(HttpError::new(
        group::NAMESPACE,
        "not_found",
        format!("The namespace {} does not exist.", shown(namespace)),
    ))
}

/// Checks how an actor is to be created.
pub(crate) fn spec(gateway: &Gateway, create: Create) -> Result<CreateSpec, HttpError> {
    if let Some(len) = create.input.as_ref().map(Vec::len)
        && len > limits::INPUT_MAX
    {
        return Err(HttpError::new(
            group::ACTOR,
            code::INPUT_TOO_LARGE,
            format!("input has {len} bytes, at most {} are allowed", limits::INPUT_MAX),
        ));
    }
    // With one region, the choice has no effect, as for handles in Rust. So a program for several regions runs on one node, too.
    let has_choice = |_: &&str| gateway.backend.region_names().len() != 1;
    let region = region(gateway, create.region.as_deref().filter(has_choice))?;
    Ok(CreateSpec {
        input: create.input,
        region,
    })
}

/// The region with this name.
pub(crate) fn region(gateway: &Gateway, name: Option<&str>) -> Result<Option<RegionId>, HttpError> {
    let Some(name) = name else { return Ok(None) };
    match gateway.backend.region(name) {
        Some(region) => Ok(Some(region)),
        None => {
            let known = match gateway.backend.region_names() {
                names if names.is_empty() => String::new(),
                names => format!(": the regions of this cluster are {}", names.join(", ")),
            };
            let name = shown(name);
            Err(HttpError::invalid_input(format!(
                "there is no region {name}{known}"
            )))
        }
    }
}

/// Sends a call to the backend, as one request in flight.
pub(crate) async fn send(gateway: &Gateway, call: GatewayCall) -> Result<CallReply, HttpError> {
    with_permit(
        gateway,
        call.timeout,
        gateway.backend.call(call).map(CallResponse::into_result),
    )
    .await
}

/// Waits for the backend as one request in flight. Bodies are read before this: a client that is slow to send its body
/// holds no permit.
pub(crate) async fn with_permit<T>(
    gateway: &Gateway,
    timeout: Duration,
    reply: impl Future<Output = Result<T, CallError>>,
) -> Result<T, HttpError> {
    let _permit = gateway.admit()?;
    with_timeout(timeout, reply).await
}

/// Waits for the backend, which has `timeout` itself. Answers the client if the backend fails to.
pub(crate) async fn with_timeout<T>(
    timeout: Duration,
    reply: impl Future<Output = Result<T, CallError>>,
) -> Result<T, HttpError> {
    let limit = timeout.saturating_add(GRACE);
    match tokio::time::timeout(limit, reply).await {
        Ok(reply) => Ok(reply?),
        Err(_) => Err(HttpError::guard(
            code::REQUEST_TIMEOUT,
            format!(
                "no answer within {} ms; the call may have taken effect",
                limit.as_millis()
            ),
        )),
    }
}

/// The error for a reply that cannot be decoded. The cluster wrote it, so this is a bug of the server, and the client
/// learns no more.
pub(crate) fn broken_output(error: CborError) -> HttpError {
    tracing::error!(%error, "the output of a call cannot be decoded");
    HttpError::internal()
}

/// The encoding of a request and of its response.
pub(crate) fn encoding_of(headers: &HeaderMap) -> Result<Encoding, HttpError> {
    let Some(value) = headers.get(ENCODING) else {
        return Ok(Encoding::Json);
    };
    match value.as_bytes() {
        b"json" => Ok(Encoding::Json),
        b"cbor" => Ok(Encoding::Cbor),
        b"bare" => Ok(Encoding::Bare),
        other => Err(HttpError::new(
            "encoding",
            "invalid",
            format!(
                "unknown encoding {}, use json, cbor or bare",
                shown(&String::from_utf8_lossy(other))
            ),
        )),
    }
}

/// The encoding `plain`, which only actions have, if the request is in it.
pub(crate) fn plain_of(headers: &HeaderMap) -> Option<Plain> {
    Plain::of(headers.get(ENCODING)?.to_str().ok()?)
}

/// The kind of client that wrote the JSON of a request: those in JavaScript always name the encoding, tools like curl
/// do not.
pub(crate) fn writer_of(headers: &HeaderMap) -> Writer {
    if headers.contains_key(ENCODING) {
        Writer::JavaScript
    } else {
        Writer::Any
    }
}

/// Whether this client undoes markers in CBOR. All clients that address an actor by key do.
pub(crate) fn undoes_markers(address: &Address, headers: &HeaderMap) -> bool {
    address.was_key || is_modern(headers)
}

/// Whether the client is of generation 2.3 or later. Those before do not undo markers, and other clients are not known
/// to.
fn is_modern(headers: &HeaderMap) -> bool {
    let version = headers
        .get(USER_AGENT)
        .and_then(|agent| agent.to_str().ok())
        .and_then(|agent| agent.strip_prefix("RivetKit/"));
    let mut numbers = version.unwrap_or_default().split(['.', '-', ' ']);
    let mut next = || numbers.next().and_then(|n| n.parse::<u32>().ok());
    (next(), next()) >= (Some(2), Some(3))
}

/// The connection parameters as CBOR. Clients write the header byte by byte, as Latin-1.
fn params(headers: &HeaderMap) -> Result<Option<Vec<u8>>, HttpError> {
    let Some(value) = headers.get(PARAMS).filter(|value| !value.is_empty()) else {
        return Ok(None);
    };
    let text: Cow<'_, str> = match value.to_str() {
        Ok(ascii) => ascii.into(),
        Err(_) => latin_1(value.as_bytes()).into(),
    };
    let params = from_json::convert(text.as_bytes(), writer_of(headers));
    params.map(Some).map_err(|e| {
        HttpError::new(
            "params",
            "invalid",
            format!("x-rivet-conn-params is not JSON: {e}"),
        )
    })
}

/// The headers of a request that an actor may see.
pub(crate) fn visible(headers: &HeaderMap) -> Vec<(String, String)> {
    headers
        .iter()
        .filter(|(name, _)| {
            let name = name.as_str();
            !HIDDEN.contains(&name) && !name.starts_with("sec-websocket-")
        })
        .map(|(name, value)| (name.as_str().to_owned(), latin_1(value.as_bytes())))
        .collect()
}

/// The text of a header, whose bytes beyond ASCII are Latin-1, as clients write them.
pub(crate) fn latin_1(bytes: &[u8]) -> String {
    match str::from_utf8(bytes) {
        Ok(text) if text.is_ascii() => text.to_owned(),
        _ => bytes.iter().copied().map(char::from).collect(),
    }
}

/// The W3C trace context: `00-TRACE-PARENT-FLAGS`. All zero without a valid one.
pub(crate) fn trace(headers: &HeaderMap) -> [u8; 25] {
    let text = headers.get(TRACEPARENT).and_then(|value| value.to_str().ok());
    text.and_then(TraceContext::parse)
        .map_or([0; 25], TraceContext::to_bytes)
}

/// The token of a request to an actor, when the address has none: `x-rivet-token`, else `Authorization`.
pub(crate) fn actor_token(headers: &HeaderMap) -> Option<&str> {
    match headers.get(TOKEN) {
        Some(token) => token.to_str().ok(),
        None => bearer(headers),
    }
}

/// The token of a request to the manager API: `Authorization`, else `x-rivet-token`. A login proxy may need the first for itself.
pub(crate) fn bearer(headers: &HeaderMap) -> Option<&str> {
    let value = headers.get(AUTHORIZATION).and_then(|value| value.to_str().ok());
    match value.and_then(|value| value.split_once(' ')) {
        Some((scheme, token)) if scheme.eq_ignore_ascii_case("bearer") => Some(token.trim()),
        _ => headers.get(TOKEN)?.to_str().ok(),
    }
}

#[cfg(test)]
mod tests {
    use http::HeaderValue;

    use super::*;

    fn headers(name: HeaderName, value: &[u8]) -> HeaderMap {
        HeaderMap::from_iter([(name, HeaderValue::from_bytes(value).unwrap())])
    }

    #[test]
    fn only_generation_2_3_undoes_markers() {
        for (agent, modern) in [
            ("RivetKit/2.3.19", true),
            ("RivetKit/2.3.0-rc.5", true),
            ("RivetKit/2.10.0", true),
            ("RivetKit/3.0.0", true),
            ("RivetKit/2.0.33", false),
            ("RivetKit/2.2.1", false),
            ("RivetKit/", false),
            ("node", false),
        ] {
            assert_eq!(
                is_modern(&headers(USER_AGENT, agent.as_bytes())),
                modern,
                "{agent}"
            );
        }
        assert!(!is_modern(&HeaderMap::new()));
    }

    #[test]
    fn connection_parameters_are_latin_1() {
        let params = params(&headers(PARAMS, b"{\"u\":\"zo\xeb\"}")).unwrap().unwrap();
        assert_eq!(params, [&[0xa1, 0x61, b'u', 0x64][..], "zoë".as_bytes()].concat());
    }

    #[test]
    fn a_trace_context_is_read_or_ignored() {
        let good = trace(&headers(
            TRACEPARENT,
            b"00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01",
        ));
        assert_eq!(
            (good[0], good[15], good[16], good[23], good[24]),
            (0x0a, 0x9c, 0xb7, 0x31, 1)
        );
        for bad in [
            &b"x"[..],
            b"00-0af7-b7-01",
            b"",
            b"00-+af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01",
        ] {
            assert_eq!(trace(&headers(TRACEPARENT, bad)), [0; 25]);
        }
    }
}
