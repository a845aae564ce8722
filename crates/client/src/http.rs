//! A small HTTP client for a gateway, in JSON. The command line and the tests use it.
//!
//! It keeps one connection and never retries: the caller sees exactly what the gateway answers.
//! Invariant: an error of its own says that nothing was done (`guard.service_unavailable`) only if that is certain.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use clinch_actor::{Error, RawHandle};
use clinch_types::keyed::{Idempotency, KEY_HEADER, RESULT_HEADER};
use clinch_types::{ActorError, Key, Target, code, group};
use http::{Method, Request, Response, StatusCode};
use http_body_util::{BodyExt, Full, Limited};
use hyper_rustls::HttpsConnector;
use hyper_util::client::legacy::Client;
use hyper_util::client::legacy::connect::{HttpConnector, capture_connection};
use hyper_util::rt::TokioExecutor;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_decode_str, utf8_percent_encode};
use serde_json::Value;

use crate::trust::{Trust, with_tls_advice};

/// Maximum size of a response, in bytes.
const ANSWER_MAX: usize = 64 << 20;
/// The CBOR of `{"proxy_status":N}`, up to the two bytes of the number.
const PROXY_STATUS: &[u8] = b"\xa1\x6cproxy_status\x19";
/// Characters that need no encoding in a path segment or query value.
const PLAIN: &AsciiSet = &NON_ALPHANUMERIC
    .remove(b'-')
    .remove(b'_')
    .remove(b'.')
    .remove(b'~');

/// A client of one gateway.
///
/// ```
/// # use clinch_client::HttpClient;
/// # async fn call() -> Result<(), Box<dyn std::error::Error>> {
/// let client = HttpClient::new("http://127.0.0.1:6420", None, std::time::Duration::from_secs(10));
/// let count = client.call("counter", &["visits".into()], "increment", serde_json::json!([1])).await?;
/// # Ok(()) }
/// # fn main() {}
/// ```
#[derive(Clone)]
pub struct HttpClient {
    base: String,
    namespace: String,
    pool: String,
    token: Option<String>,
    timeout: Duration,
    client: Client<HttpsConnector<HttpConnector>, Full<Bytes>>,
    /// Whether a request has changed something, if all requests belong to one operation.
    has_changed: Option<Arc<AtomicBool>>,
    /// The idempotency key and what became of it, in a client for one call.
    keyed: Option<Arc<(String, std::sync::OnceLock<Idempotency>)>>,
}

impl std::fmt::Debug for HttpClient {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("HttpClient")
            .field("base", &self.base)
            .field("namespace", &self.namespace)
            .field("timeout", &self.timeout)
            .finish_non_exhaustive()
    }
}

impl HttpClient {
    /// A client of the gateway at the base URL `http://host:port` or `http://namespace:token@host:port`. The URL may
    /// contain the namespace of the actors (otherwise `default`) and the token, percent-encoded. The argument `token`
    /// takes precedence. With `https`, the client accepts certificates of the authorities of the system.
    pub fn new(base: &str, token: Option<String>, timeout: Duration) -> Self {
        Self::trusting(&Trust::default(), base, token, timeout)
    }

    /// As [`HttpClient::new`], for an `https` gateway whose certificate is from one of these authorities.
    pub fn trusting(trust: &Trust, base: &str, token: Option<String>, timeout: Duration) -> Self {
        let client = Client::builder(TokioExecutor::new()).build(trust.connector(base));
        let (base, credentials) = without_credentials(base.trim_end_matches('/'));
        let (namespace, found) = credentials.unwrap_or_else(|| ("default".into(), None));
        let token = token.or(found);
        Self {
            base,
            namespace,
            pool: DEFAULT_POOL.to_owned(),
            token,
            timeout,
            client,
            has_changed: None,
            keyed: None,
        }
    }

    /// A client whose requests, and those of its clones, are steps of one operation. Once a step has changed something, no later
    /// error says that nothing was done: it is `guard.request_timeout` instead.
    #[must_use]
    pub fn for_one_operation(self) -> Self {
        Self {
            has_changed: Some(Arc::default()),
            ..self
        }
    }

    /// The base URL, the namespace and the token.
    #[doc(hidden)]
    pub fn parts(&self) -> (&str, &str, Option<&str>) {
        (&self.base, &self.namespace, self.token.as_deref())
    }

    /// A client of the same gateway that sends no token.
    #[doc(hidden)]
    #[must_use]
    pub fn without_token(self) -> Self {
        Self { token: None, ..self }
    }

    /// A client that calls actors of another namespace.
    #[must_use]
    pub fn in_namespace(self, namespace: &str) -> Self {
        Self {
            namespace: namespace.to_owned(),
            ..self
        }
    }

    /// A client whose calls create TypeScript actors in this pool of runners, and not in `default`.
    #[must_use]
    pub fn in_pool(self, pool: &str) -> Self {
        Self {
            pool: pool.to_owned(),
            ..self
        }
    }

    /// Sends one request. Returns the JSON of a 2xx response; any other response is the gateway's error.
    ///
    /// # Errors
    /// The gateway's error. Without an answer, `guard.service_unavailable` if the request was not sent or only reads, and otherwise
    /// `guard.request_timeout`: it may have taken effect.
    pub async fn request(
        &self,
        method: Method,
        path: &str,
        body: Option<&Value>,
    ) -> Result<Value, ActorError> {
        let body = body.map_or_else(Bytes::new, |b| Bytes::from(b.to_string()));
        self.send(method, path, body).await
    }

    /// As [`HttpClient::request`], with the body as JSON text. Its integers keep all their digits.
    ///
    /// # Errors
    /// As [`HttpClient::request`].
    pub async fn request_with_text(
        &self,
        method: Method,
        path: &str,
        body: String,
    ) -> Result<Value, ActorError> {
        self.send(method, path, body.into()).await
    }

    async fn send(&self, method: Method, path: &str, body: Bytes) -> Result<Value, ActorError> {
        let changes = !method.is_safe();
        let answer = self.exchange(method, path, body).await;
        let Some(has_changed) = &self.has_changed else {
            return answer;
        };
        let had_changed = has_changed.fetch_or(changes && answer.is_ok(), Ordering::Relaxed);
        answer.map_err(|error| {
            let says_not_done = matches!(
                &*error.code,
                code::SERVICE_UNAVAILABLE | code::OVERLOADED | "rate_limit"
            );
            if !(had_changed && says_not_done) {
                return error;
            }
            let message = format!(
                "the cluster has accepted the change, but it is not known whether it is complete: {}",
                error.message
            );
            ActorError::new(group::GUARD, code::REQUEST_TIMEOUT, message)
        })
    }

    /// Posts bytes that may be repeated without harm. Returns the bytes of a 2xx response.
    ///
    /// # Errors
    /// The gateway's error. Without an answer, `guard.service_unavailable`.
    pub async fn post_bytes(&self, path: &str, body: Bytes) -> Result<Bytes, ActorError> {
        let content = ("application/octet-stream", body);
        match self.transfer(Method::POST, path, content, false).await? {
            (status, body) if status.is_success() => Ok(body),
            (status, body) => {
                let error = parse(status, &body).err().flatten();
                Err(error.unwrap_or_else(|| {
                    let mut error = self.unanswered(false, &format!("{status} without JSON"));
                    error.metadata = Some([PROXY_STATUS, &status.as_u16().to_be_bytes()].concat());
                    error
                }))
            }
        }
    }

    /// The status in an error of [`Self::post_bytes`], if a proxy has answered in place of the gateway.
    #[doc(hidden)]
    pub fn proxy_status(error: &ActorError) -> Option<StatusCode> {
        let number = error.metadata.as_ref()?.strip_prefix(PROXY_STATUS)?;
        StatusCode::from_u16(u16::from_be_bytes(number.try_into().ok()?)).ok()
    }

    async fn exchange(&self, method: Method, path: &str, body: Bytes) -> Result<Value, ActorError> {
        let changes = !method.is_safe();
        let (status, body) = self
            .transfer(method, path, ("application/json", body), changes)
            .await?;
        // A proxy may answer so after it has passed the request on.
        let not_ours = || {
            self.unanswered(
                changes && !status.is_client_error(),
                &format!("{status} without JSON"),
            )
        };
        parse(status, &body).map_err(|error| error.unwrap_or_else(not_ours))
    }

    /// The error of a request without an answer.
    fn unanswered(&self, may_have_changed: bool, reason: &str) -> ActorError {
        let message = format!("no answer from {}: {reason}", self.base);
        if may_have_changed {
            let message = format!("perhaps done: {message}. Look at the state before you repeat the request");
            return ActorError::new(group::GUARD, code::REQUEST_TIMEOUT, message);
        }
        ActorError::new(group::GUARD, code::SERVICE_UNAVAILABLE, message)
    }

    /// Sends a body of this content type. Returns the status and the body of the response.
    async fn transfer(
        &self,
        method: Method,
        path: &str,
        content: (&str, Bytes),
        changes: bool,
    ) -> Result<(StatusCode, Bytes), ActorError> {
        let mut request = self
            .build(method, path, content)
            .map_err(|reason| self.unanswered(false, &reason))?;
        let connection = capture_connection(&mut request);
        let response = self.response_to(request).await.map_err(|reason| {
            self.unanswered(changes && connection.connection_metadata().is_some(), &reason)
        })?;
        Ok((response.status(), response.into_body()))
    }

    /// The response to `GET path`, whatever its status and its body.
    ///
    /// # Errors
    /// The reason why there is no response.
    #[doc(hidden)]
    pub async fn get_response(&self, path: &str) -> Result<Response<Bytes>, String> {
        let request = self.build(Method::GET, path, ("application/json", Bytes::new()))?;
        self.response_to(request).await
    }

    fn build(
        &self,
        method: Method,
        path: &str,
        (content_type, body): (&str, Bytes),
    ) -> Result<Request<Full<Bytes>>, String> {
        let mut request = Request::builder()
            .method(method)
            .uri(format!("{}{path}", self.base));
        if let Some(token) = &self.token {
            request = request
                .header("authorization", format!("Bearer {token}").into_bytes())
                .header("x-rivet-token", token.as_bytes());
        }
        if let Some((key, _)) = self.keyed.as_deref() {
            request = request.header(KEY_HEADER, key.as_bytes());
        }
        request
            .header("content-type", content_type)
            .body(Full::new(body))
            .map_err(|error| error.to_string())
    }

    /// The whole response, or the reason why there is none.
    async fn response_to(&self, request: Request<Full<Bytes>>) -> Result<Response<Bytes>, String> {
        let exchange = async {
            let response = self.client.request(request).await;
            let response = response.map_err(|error| with_tls_advice(first_cause(&error), &error))?;
            let (head, body) = response.into_parts();
            if let (Some((_, result)), Some(name)) = (self.keyed.as_deref(), head.headers.get(RESULT_HEADER))
            {
                result.get_or_init(|| Idempotency::named(name.as_bytes()).unwrap_or(Idempotency::Ignored));
            }
            let body = Limited::new(body, ANSWER_MAX).collect().await;
            let body = body.map_err(|error| first_cause(&*error))?;
            Ok(Response::from_parts(head, body.to_bytes()))
        };
        let answer = tokio::time::timeout(self.timeout, exchange).await;
        answer.unwrap_or_else(|_| Err(format!("timeout after {:?}", self.timeout)))
    }

    /// Calls an action of an actor by name and key. Creates the actor if it does not exist.
    ///
    /// # Errors
    /// As [`HttpClient::request`]; `actor.key_too_large`.
    pub async fn call(
        &self,
        name: &str,
        key: &[String],
        action: &str,
        args: Value,
    ) -> Result<Value, ActorError> {
        self.call_with_text(name, key, action, &args.to_string()).await
    }

    /// As [`HttpClient::call`], with arguments as JSON text that is sent unchanged: a [`Value`] would round integers
    /// beyond 64 bits.
    ///
    /// # Errors
    /// As [`HttpClient::call`].
    pub async fn call_with_text(
        &self,
        name: &str,
        key: &[String],
        action: &str,
        args: &str,
    ) -> Result<Value, ActorError> {
        let key = Key::new(key)
            .map_err(|error| ActorError::new(group::ACTOR, code::KEY_TOO_LARGE, error.to_string()))?;
        let below = format!("action/{}", encode(action));
        let path = by_key(&self.namespace, name, &key, &creates_in(&self.pool), &below);
        let body = Bytes::from(format!("{{\"args\":{args}}}"));
        let answer = self.send(Method::POST, &path, body).await?;
        Ok(answer.get("output").cloned().unwrap_or(Value::Null))
    }

    /// As [`HttpClient::call_with_text`], with an idempotency key: a repetition gets the first answer. Also returns what became of the key.
    ///
    /// # Errors
    /// As [`HttpClient::request`]. `actor.key_reused` if the actor has had another call with this idempotency key.
    pub async fn call_idempotent(
        &self,
        name: &str,
        key: &[String],
        action: &str,
        args: &str,
        idempotency_key: &str,
    ) -> Result<(Value, Idempotency), ActorError> {
        if idempotency_key.chars().any(char::is_control) {
            let message =
                format!("the idempotency key {idempotency_key:?} has a control character: use a random UUID");
            return Err(ActorError::new(group::ACTOR, code::INVALID_REQUEST, message));
        }
        let keyed = Arc::new((idempotency_key.to_owned(), std::sync::OnceLock::new()));
        let client = Self {
            keyed: Some(keyed.clone()),
            ..self.clone()
        };
        let output = client.call_with_text(name, key, action, args).await?;
        Ok((output, keyed.1.get().copied().unwrap_or(Idempotency::Ignored)))
    }
}

/// The first cause of an error of the HTTP library, which says the most, as "Connection refused" does.
fn first_cause(error: &(dyn std::error::Error + 'static)) -> String {
    let cause = std::iter::successors(error.source(), |cause| cause.source()).last();
    cause.unwrap_or(error).to_string()
}

/// Removes `namespace:token@` from a URL.
fn without_credentials(url: &str) -> (String, Option<(String, Option<String>)>) {
    let found = url.split_once("://").and_then(|(scheme, rest)| {
        // After the host, an `@` is part of the path.
        let host = rest.split(['/', '?']).next().unwrap_or_default();
        let (user, _) = host.rsplit_once('@')?;
        Some((format!("{scheme}://{}", &rest[user.len() + 1..]), user))
    });
    let Some((bare, user)) = found else {
        return (url.to_owned(), None);
    };
    let decoded = |text: &str| percent_decode_str(text).decode_utf8_lossy().into_owned();
    let (namespace, token) = match user.split_once(':') {
        Some((namespace, token)) => (namespace, Some(decoded(token))),
        None => (user, None),
    };
    (bare, Some((decoded(namespace), token)))
}

/// The URL of an actor at a gateway, for clients without support for actor keys: curl, webhooks, a browser. `path` is a
/// path that the gateway serves below an actor: `request/any/path`, `action/name`, `websocket/`.
///
/// # Errors
/// `actor.invalid_request` for a handle with an input or a region, which a URL cannot contain. A URL with the actor's
/// id ([`RawHandle::resolve`]) works for every handle.
pub fn gateway_url(gateway: &str, handle: &RawHandle, path: &str) -> Result<String, Error> {
    let (gateway, path) = (gateway.trim_end_matches('/'), path.trim_start_matches('/'));
    match handle.target()? {
        Target::Id(id) => Ok(format!("{gateway}/gateway/{id}/{path}")),
        Target::Key {
            namespace,
            name,
            key,
            create,
        } => {
            let method = match create {
                Some(create)
                    if create.input.is_some()
                        || create.region.is_some()
                        || handle.region_name().is_some() =>
                {
                    let message = "a gateway URL cannot contain an input or a region; use the actor's id";
                    return Err(ActorError::new(group::ACTOR, code::INVALID_REQUEST, message).into());
                }
                Some(_) => creates_in(DEFAULT_POOL),
                None => "get".to_owned(),
            };
            let address = by_key(namespace, name, key, &method, path);
            Ok(format!("{gateway}{address}"))
        }
    }
}

const DEFAULT_POOL: &str = "default";

/// The query that makes the first call create the actor.
fn creates_in(pool: &str) -> String {
    format!("getOrCreate&rvt-runner={}", encode(pool))
}

/// The gateway's URL path for `path` below the actor with this name and key.
fn by_key(namespace: &str, name: &str, key: &Key, method: &str, path: &str) -> String {
    let (name, namespace) = (encode(name), encode(namespace));
    let key = match key.in_url() {
        none if none.is_empty() => none,
        key => format!("&rvt-key={}", encode(&key)),
    };
    format!("/gateway/{name}/{path}?rvt-namespace={namespace}&rvt-method={method}{key}")
}

/// Percent-encodes one path segment or query value.
pub fn encode(text: &str) -> String {
    utf8_percent_encode(text, PLAIN).to_string()
}

fn parse(status: StatusCode, body: &[u8]) -> Result<Value, Option<ActorError>> {
    let value: Value = serde_json::from_slice(body).map_err(|_| None)?;
    if status.is_success() {
        return Ok(value);
    }
    let text = |name: &str| value.get(name).and_then(Value::as_str).map(str::to_owned);
    let (Some(group), Some(code), Some(message)) = (text("group"), text("code"), text("message")) else {
        return Err(None);
    };
    Err(Some(ActorError::new(group, code, message)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_url_may_carry_namespace_and_token() {
        let client = |url: &str| HttpClient::new(url, None, Duration::from_secs(1));
        let with = client("http://shop:s%40cret@h:1/");
        assert!(!format!("{with:?}").contains("cret"));
        assert_eq!((&*with.base, &*with.namespace), ("http://h:1", "shop"));
        assert_eq!(with.token.as_deref(), Some("s@cret"));
        let bare = client("http://h:1");
        assert_eq!(
            (&*bare.base, &*bare.namespace, bare.token),
            ("http://h:1", "default", None)
        );
        let path = client("http://h:1/a@b");
        assert_eq!((&*path.base, &*path.namespace), ("http://h:1/a@b", "default"));
        let given = HttpClient::new("http://shop:a@h:1", Some("b".into()), Duration::from_secs(1));
        assert_eq!(given.token.as_deref(), Some("b"));
    }
}
