//! The actor that a request is for. A request names it by id in the path, by name and key in the query, or by header.
//!
//! Pure: texts in, an [`Address`] or the error of the protocol out. The path and the query for the actor (without the
//! parameters of the protocol) are passed on byte for byte.
//! Not here: whether the actor exists, and whether the caller may call it.

use std::borrow::Cow;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use clinch_types::{ActorId, Key, code, group, hosted, limits};
use http::Uri;
use http::header::{HeaderMap, HeaderName};

use super::error::HttpError;
use crate::codec::cbor::{CborError, Writer, from_json, rewrite};
use crate::codec::percent;

const TARGET: HeaderName = HeaderName::from_static("x-rivet-target");
const ACTOR: HeaderName = HeaderName::from_static("x-rivet-actor");
const PREFIX: &str = "/gateway/";
/// Prefix of the query parameters that belong to the protocol. All others belong to the actor.
const PARAMETER_PREFIX: &str = "rvt-";

/// Where a request goes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Address {
    pub(crate) who: Who,
    /// Whether the client has sent a key. For a scoped token, `who` then becomes an id.
    pub(crate) was_key: bool,
    /// The path inside the actor, as sent: begins with `/`.
    pub(crate) path: String,
    /// The query inside the actor: as sent, without the parameters of the protocol.
    pub(crate) query: String,
    /// The token given in the address, decoded.
    pub(crate) token: Option<String>,
    /// Whether the request may reach a hosted actor during its grace period.
    pub(crate) skips_ready_wait: bool,
    /// Set while `who` is only provisional. `resolve` decides it.
    pub(crate) doubt: Option<Box<Doubt>>,
}

/// Why the text of an address does not tell its actor.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Doubt {
    /// It has an id of Rivet's engine.
    RivetId(String),
    /// Its key has what may be escapes, but clients before 3.0 do not escape.
    Escapes {
        /// The key if it has none.
        literal: Key,
        /// Whether a client of 3.0 could have written it.
        is_well_escaped: bool,
        /// Whether the query has all that RivetKit's clients send.
        is_like_rivetkit: bool,
    },
}

impl Address {
    /// The address with an id of Clinch or of Rivet.
    pub(crate) fn of_id(id: &str, path: &str, query: &str, token: Option<String>) -> Result<Self, HttpError> {
        let doubt = is_rivet_id(id).then(|| Box::new(Doubt::RivetId(id.to_owned())));
        Ok(Self {
            who: Who::Id(if doubt.is_some() {
                ActorId::default()
            } else {
                actor_id(id)?
            }),
            was_key: false,
            path: path.to_owned(),
            query: query.to_owned(),
            token,
            skips_ready_wait: false,
            doubt,
        })
    }

    /// The first segment of the path inside the actor, which names the kind of request.
    pub(crate) fn kind(&self) -> &str {
        self.path.split('/').nth(1).unwrap_or_default()
    }
}

/// Which actor.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Who {
    Id(ActorId),
    Key {
        namespace: String,
        name: String,
        key: Key,
        create: Option<Create>,
    },
}

/// How to create the actor if it does not exist.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(crate) struct Create {
    /// CBOR as the actor decodes it.
    pub(crate) input: Option<Vec<u8>>,
    /// The input for a TypeScript actor, if that differs.
    pub(crate) input_as_sent: Option<Vec<u8>>,
    /// The name of a region.
    pub(crate) region: Option<String>,
    /// The pool of a TypeScript actor.
    pub(crate) pool: Option<String>,
}

/// Reads the address; `None` when the request is not for an actor.
///
/// # Errors
/// `guard.query_*`, `guard.missing_header`, `actor.not_found` for an invalid actor id, `actor.key_too_large`.
pub(crate) fn parse(uri: &Uri, headers: &HeaderMap) -> Result<Option<Address>, HttpError> {
    let path = uri.path();
    if let Some(rest) = path.strip_prefix(PREFIX) {
        let (segment, inner) = match rest.find('/') {
            Some(slash) => rest.split_at(slash),
            None => (rest, "/"),
        };
        // Empty segments after the first are part of the path for the actor.
        if rest.starts_with('/') || inner.starts_with("//") {
            return Ok(None);
        }
        return match uri.query() {
            Some(query) if has_parameters(query) => {
                by_query(segment, rest.len() == segment.len(), inner, query).map(Some)
            }
            _ if segment.is_empty() => Ok(None),
            query => by_id(segment, inner, query.unwrap_or_default()).map(Some),
        };
    }
    if let Some(address) = by_alias(uri) {
        return address.map(Some);
    }
    if is_by_header(headers) {
        return by_header(path, uri.query().unwrap_or_default(), headers).map(Some);
    }
    Ok(None)
}

/// Whether the headers say that the request is for an actor, whatever its path.
pub(crate) fn is_by_header(headers: &HeaderMap) -> bool {
    headers.get(TARGET).is_some_and(|target| target == "actor")
}

/// The token in an address that [`parse`] refuses, if one can be found.
pub(crate) fn token_in(uri: &Uri) -> Option<Cow<'_, str>> {
    let mut query = percent::pairs(uri.query().unwrap_or_default());
    if let Some((_, token)) = query.find(|(name, _)| *name == "rvt-token") {
        return percent::form(token).ok();
    }
    let segment = uri.path().strip_prefix(PREFIX)?.split('/').next()?;
    percent::path(segment.split_once('@')?.1).ok()
}

fn has_parameters(query: &str) -> bool {
    percent::pairs(query).any(|(name, _)| name.starts_with(PARAMETER_PREFIX))
}

/// `/actors/NAME/http/PATH`: an alias of `/gateway/NAME/request/PATH`, for actors addressed by the query.
fn by_alias(uri: &Uri) -> Option<Result<Address, HttpError>> {
    let (name, inner) = uri.path().strip_prefix("/actors/")?.split_once('/')?;
    let rest = inner.strip_prefix("http")?;
    let query = uri.query().filter(|query| has_parameters(query))?;
    let fits = !name.is_empty() && (rest.is_empty() || rest.starts_with('/'));
    fits.then(|| by_query(name, false, &format!("/request{rest}"), query))
}

fn by_header(path: &str, query: &str, headers: &HeaderMap) -> Result<Address, HttpError> {
    let id = headers
        .get(ACTOR)
        .and_then(|id| id.to_str().ok())
        .filter(|id| !id.is_empty())
        .ok_or_else(|| HttpError::guard("missing_header", "Missing x-rivet-actor header."))?;
    Address::of_id(id, path, query, None)
}

fn by_id(segment: &str, inner: &str, query: &str) -> Result<Address, HttpError> {
    let (id, token) = match segment.split_once('@') {
        Some((id, token)) => (id, Some(decoded(token, "path")?.into_owned())),
        None => (segment, None),
    };
    Address::of_id(&decoded(id, "path")?, inner, query, token)
}

/// A part of a path, decoded. `what` names it in the error.
pub(crate) fn decoded<'a>(text: &'a str, what: &str) -> Result<Cow<'a, str>, HttpError> {
    percent::path(text).map_err(|e| HttpError::bad_request(format!("{e} in the {what}")))
}

/// Whether a text has the form of an id of Rivet's engine: 30 digits of base 36.
pub(crate) fn is_rivet_id(text: &str) -> bool {
    text.len() == 30
        && text
            .bytes()
            .all(|byte| byte.is_ascii_digit() || byte.is_ascii_lowercase())
}

/// Reads an actor id. The error for an invalid one is that of an actor that does not exist.
pub(crate) fn actor_id(text: &str) -> Result<ActorId, HttpError> {
    text.parse().map_err(|e| {
        HttpError::new(
            group::ACTOR,
            code::NOT_FOUND,
            format!(
                "There is no such actor: {e}. To address by name, give rvt-namespace, rvt-method and rvt-key."
            ),
        )
    })
}

/// The query parameters of the protocol, decoded.
#[derive(Default)]
struct Parameters<'q> {
    namespace: Option<Cow<'q, str>>,
    method: Option<Cow<'q, str>>,
    runner: Option<Cow<'q, str>>,
    key: Option<Cow<'q, str>>,
    /// The key, as one parameter for each part.
    key_parts: Vec<Cow<'q, str>>,
    input: Option<Cow<'q, str>>,
    region: Option<Cow<'q, str>>,
    crash_policy: Option<Cow<'q, str>>,
    token: Option<Cow<'q, str>>,
    skip_ready_wait: Option<Cow<'q, str>>,
}

impl<'q> Parameters<'q> {
    fn read(query: &'q str) -> Result<Self, HttpError> {
        let mut all = Self::default();
        for part in query.split('&').filter(|part| part.starts_with(PARAMETER_PREFIX)) {
            let Some((name, value)) = part.split_once('=') else {
                return Err(query_error(
                    "param_missing_equals",
                    format!("{} has no value", shown(part)),
                ));
            };
            let decoded = || {
                percent::form(value)
                    .map_err(|e| query_error("invalid_percent_encoding", format!("{e} in {name}")))
            };
            let parameter = match &name[PARAMETER_PREFIX.len()..] {
                "namespace" => &mut all.namespace,
                "method" => &mut all.method,
                // Client generations use different names.
                "runner" | "pool" => &mut all.runner,
                "key" => &mut all.key,
                "key-part" => {
                    all.key_parts.push(decoded()?);
                    continue;
                }
                "input" => &mut all.input,
                "region" => &mut all.region,
                "crash-policy" => &mut all.crash_policy,
                "token" => &mut all.token,
                "skip-ready-wait" => &mut all.skip_ready_wait,
                _ => {
                    return Err(query_error(
                        "invalid_params",
                        format!("unknown parameter {}", shown(name)),
                    ));
                }
            };
            if parameter.is_some() {
                return Err(query_error("duplicate_param", format!("{name} is given twice")));
            }
            *parameter = Some(decoded()?);
        }
        if all.key.is_some() && !all.key_parts.is_empty() {
            return Err(query_error(
                "duplicate_param",
                "give either rvt-key or rvt-key-part",
            ));
        }
        Ok(all)
    }

    /// Refuses parameters that only have a meaning when the actor may be created.
    fn check_get(&self) -> Result<(), HttpError> {
        let disallowed = [
            ("rvt-input", &self.input),
            ("rvt-region", &self.region),
            ("rvt-crash-policy", &self.crash_policy),
            ("rvt-runner", &self.runner),
        ];
        match disallowed.iter().find(|(_, value)| value.is_some()) {
            Some((name, _)) => Err(query_error(
                "get_disallowed_params",
                format!("{name} is not allowed with rvt-method=get"),
            )),
            None => Ok(()),
        }
    }

    fn create(self) -> Result<Create, HttpError> {
        if self.runner.is_none() {
            return Err(query_error("missing_pool", "rvt-runner is missing"));
        }
        if let Some(policy) = &self.crash_policy
            && !["restart", "sleep", "destroy"].contains(&policy.as_ref())
        {
            return Err(query_error(
                "invalid_params",
                format!("unknown crash policy {}", shown(policy)),
            ));
        }
        let (input, input_as_sent) = self.input.as_deref().map(decode_input).transpose()?.unzip();
        Ok(Create {
            input,
            input_as_sent: input_as_sent.flatten(),
            region: self.region.map(Cow::into_owned),
            pool: self.runner.map(Cow::into_owned),
        })
    }
}

/// The value of `rvt-input` for an input in JSON, which is read like the arguments of a call.
///
/// # Errors
/// When the text is no JSON.
pub fn input_in_query(json: &str) -> serde_json::Result<String> {
    Ok(URL_SAFE_NO_PAD.encode(from_json::convert(json.as_bytes(), Writer::Any)?))
}

fn decode_input(text: &str) -> Result<Input, HttpError> {
    let bytes = URL_SAFE_NO_PAD
        .decode(text)
        .map_err(|e| query_error("invalid_base64_input", format!("rvt-input is not base64url: {e}")))?;
    input_of(bytes, true).map_err(|e| query_error("invalid_cbor_input", format!("rvt-input: {e}")))
}

/// [`Create::input`] and [`Create::input_as_sent`].
pub(crate) type Input = (Vec<u8>, Option<Vec<u8>>);

/// Reads the CBOR of an input. `unwrap`: its client writes markers.
pub(crate) fn input_of(sent: Vec<u8>, unwrap: bool) -> Result<Input, CborError> {
    Ok(match rewrite::inbound(&sent, unwrap)? {
        Cow::Owned(changed) => (changed, Some(sent)),
        Cow::Borrowed(_) => (sent, None),
    })
}

fn by_query(segment: &str, bare: bool, inner: &str, query: &str) -> Result<Address, HttpError> {
    // `getGatewayUrl()` returns a URL with a query. Code that appends a path to that URL appends it to the query.
    let (query, path, kept) = match appended_path(query).filter(|_| bare) {
        Some((query, path, kept)) => (query, path, kept.to_owned()),
        None => (query, inner, query_for_actor(query)),
    };
    let mut parameters = Parameters::read(query)?;
    if segment.contains('@') {
        return Err(query_error(
            "path_token_syntax",
            "put the token into rvt-token, not behind an @",
        ));
    }
    let name = percent::path(segment)
        .map_err(|e| query_error("invalid_percent_encoding", format!("{e} in the actor name")))?;
    if name.is_empty() {
        return Err(query_error("empty_actor_name", "the actor name is missing"));
    }
    let missing = |name: &str| query_error("invalid_params", format!("{name} is missing"));
    let namespace = parameters
        .namespace
        .take()
        .ok_or_else(|| missing("rvt-namespace"))?;
    let method = parameters.method.take().ok_or_else(|| missing("rvt-method"))?;
    let key = parameters.key.take().unwrap_or_default();
    let escaped = match std::mem::take(&mut parameters.key_parts) {
        parts if parts.is_empty() => Key::parse_in_url(&key),
        parts => Key::new(parts),
    };
    let token = parameters.token.take().map(Cow::into_owned);
    let skips_ready_wait = matches!(parameters.skip_ready_wait.as_deref(), Some("true" | "1"));
    let is_like_rivetkit = method == "get" || parameters.crash_policy.is_some();
    let create = match method.as_ref() {
        "get" => {
            parameters.check_get()?;
            None
        }
        "getOrCreate" => Some(parameters.create()?),
        other => {
            return Err(query_error(
                "invalid_params",
                format!("unknown method {}", shown(other)),
            ));
        }
    };
    let (name, escaped) = (checked_name(&name)?, escaped.map_err(key_error)?);
    let literal = key
        .contains('\\')
        .then(|| Key::new(key.split(',')).ok())
        .flatten();
    let doubt = literal
        .filter(|literal| *literal != escaped)
        .map(|literal| Doubt::Escapes {
            literal,
            is_well_escaped: escaped.in_url() == key,
            is_like_rivetkit,
        });
    Ok(Address {
        who: Who::Key {
            namespace: namespace.into_owned(),
            name,
            key: escaped,
            create,
        },
        path: path.to_owned(),
        was_key: true,
        query: kept,
        token,
        skips_ready_wait,
        doubt: doubt.map(Box::new),
    })
}

/// The parameters that belong to the actor, as sent.
fn query_for_actor(query: &str) -> String {
    let parameters: Vec<&str> = query
        .split('&')
        .filter(|part| !part.starts_with(PARAMETER_PREFIX))
        .collect();
    parameters.join("&")
}

/// Splits `…&rvt-x=sleep/request/y` into the query and the path that was appended to it, and the path from its own
/// query.
fn appended_path(query: &str) -> Option<(&str, &str, &str)> {
    // The path is behind the last parameter of the protocol. What follows may be the query of that path.
    let later = query.rfind(&format!("&{PARAMETER_PREFIX}")).map(|at| at + 1);
    let last = later.or_else(|| query.starts_with(PARAMETER_PREFIX).then_some(0))?;
    let part = query[last..].split('&').next()?;
    let slash = last + part.find('/')?;
    let path = &query[slash..];
    // The query of that path begins at a second `?`.
    let (path, kept) = path.split_once('?').unwrap_or((path, ""));
    Some((&query[..slash], path, kept))
}

pub(crate) fn key_error(error: clinch_types::KeyError) -> HttpError {
    HttpError::new(group::ACTOR, code::KEY_TOO_LARGE, error.to_string())
}

/// Refuses the names of built-in actors. Refuses a name above the limit, before logs and errors repeat it.
pub(crate) fn checked_name(name: &str) -> Result<String, HttpError> {
    let len = name.chars().count();
    if len > limits::ACTOR_NAME_MAX {
        return Err(clinch_types::ActorError::too_long("actor name", len, limits::ACTOR_NAME_MAX).into());
    }
    if name.starts_with(hosted::PREFIX) {
        let message = format!("there is no actor type {}: no name begins with `@`", shown(name));
        return Err(HttpError::new(group::ACTOR, code::NOT_REGISTERED, message));
    }
    Ok(name.to_owned())
}

fn query_error(code: &str, message: impl Into<String>) -> HttpError {
    HttpError::guard(&format!("query_{code}"), message)
}

/// A text of a client for an error message: quoted, escaped and cut to a bounded length.
pub(crate) fn shown(text: &str) -> String {
    const SHOWN_MAX: usize = 64;
    let mut cut: String = text.chars().take(SHOWN_MAX).collect();
    if cut.len() < text.len() {
        cut.push('…');
    }
    format!("{cut:?}")
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    const ID: &str = "000703ff0123456789abcdef00112233";

    fn address(target: &str) -> Result<Option<Address>, HttpError> {
        parse(&target.parse().unwrap(), &HeaderMap::new())
    }

    fn found(target: &str) -> Address {
        address(target).unwrap().unwrap()
    }

    #[track_caller]
    fn refused(target: &str, group: &str, code: &str) {
        let error = address(target).unwrap_err();
        assert!(error.is(group, code), "{target}: {error:?}");
    }

    fn key(parts: &[&str]) -> Key {
        Key::new(parts.iter().copied()).unwrap()
    }

    #[test]
    fn key_parts_need_no_escapes() {
        let call = "/gateway/c/action/x?rvt-namespace=default&rvt-method=get";
        let address = found(&format!("{call}&rvt-key-part=a%2C%5C0&rvt-key-part="));
        let expected = key(&["a,\\0", ""]);
        assert!(matches!(&address.who, Who::Key { key, .. } if *key == expected));
        assert!(address.doubt.is_none());
        refused(
            &format!("{call}&rvt-key=a&rvt-key-part=a"),
            "guard",
            "query_duplicate_param",
        );
    }

    #[test]
    fn an_id_in_the_path_addresses_an_actor_with_or_without_a_token() {
        let plain = found(&format!("/gateway/{ID}/action/get%20it?x=1"));
        assert_eq!(plain.who, Who::Id(ID.parse().unwrap()));
        assert_eq!((plain.path.as_str(), plain.token), ("/action/get%20it", None));
        let token = found(&format!("/gateway/{ID}@p%40k/connect"));
        assert_eq!(
            (token.path.as_str(), token.token.as_deref()),
            ("/connect", Some("p@k"))
        );
        assert_eq!(found(&format!("/gateway/{ID}")).path, "/");
    }

    #[test]
    fn an_invalid_id_is_an_unknown_actor() {
        refused("/gateway/counter/action/x", "actor", "not_found");
        refused("/gateway/%zz/action/x", "api", "bad_request");
        assert_eq!(address("/gateway/").unwrap(), None);
        assert_eq!(address(&format!("/gateway//{ID}/action/x")).unwrap(), None);
        assert_eq!(address(&format!("/gateway/{ID}//action/x")).unwrap(), None);
        assert_eq!(address("/health").unwrap(), None);
        let raw = found(&format!("/gateway/{ID}/request/fetch/https://example.com//x"));
        assert_eq!(raw.path, "/request/fetch/https://example.com//x");
    }

    #[test]
    fn a_recorded_query_addresses_by_name_and_key() {
        let found = found(
            "/gateway/withInput/action/read?rvt-namespace=default&rvt-method=getOrCreate&rvt-runner=default\
             &rvt-key=org%2Cgoc-42197e8eb5a5&rvt-input=uQABZXN0YXJ0AQ&rvt-crash-policy=sleep",
        );
        assert_eq!(
            found.who,
            Who::Key {
                namespace: "default".into(),
                name: "withInput".into(),
                key: key(&["org", "goc-42197e8eb5a5"]),
                create: Some(Create {
                    input: Some(vec![0xb9, 0, 1, 0x65, b's', b't', b'a', b'r', b't', 1]),
                    input_as_sent: None,
                    region: None,
                    pool: Some("default".into()),
                }),
            }
        );
        assert_eq!(found.path, "/action/read");
    }

    #[test]
    fn keys_in_queries_are_form_decoded_before_their_escapes_count() {
        let key_of = |text: &str| match found(&format!(
            "/gateway/c/action/x?rvt-namespace=default&rvt-method=get&{text}"
        ))
        .who
        {
            Who::Key { key, .. } => key,
            Who::Id(id) => panic!("{id}"),
        };
        assert_eq!(key_of("rvt-key=a%2C"), key(&["a", ""]));
        assert_eq!(
            key_of("rvt-key=Smith%5C%2C%20Ann%2C%5C0"),
            key(&["Smith, Ann", ""])
        );
        assert_eq!(key_of("rvt-key=a+b%2Bc"), key(&["a b+c"]));
        assert_eq!(key_of("rvt-key="), Key::empty());
        assert_eq!(key_of("x=1"), Key::empty());
    }

    #[test]
    fn every_fault_of_a_query_has_its_code() {
        let get = "rvt-namespace=default&rvt-method=get";
        let create = "rvt-namespace=default&rvt-method=getOrCreate&rvt-runner=default";
        for (target, code) in [
            (format!("c/action/x?{get}&rvt-nope=1"), "query_invalid_params"),
            ("c/action/x?rvt-method=get".into(), "query_invalid_params"),
            ("c/action/x?rvt-namespace=default".into(), "query_invalid_params"),
            (
                "c/action/x?rvt-namespace=default&rvt-method=put".into(),
                "query_invalid_params",
            ),
            (
                format!("c/action/x?{create}&rvt-crash-policy=burn"),
                "query_invalid_params",
            ),
            (
                format!("c/action/x?{get}&rvt-key=a&rvt-key=b"),
                "query_duplicate_param",
            ),
            (format!("c/action/x?{get}&rvt-key"), "query_param_missing_equals"),
            (
                format!("c/action/x?{get}&rvt-key=%f"),
                "query_invalid_percent_encoding",
            ),
            (format!("%f/action/x?{get}"), "query_invalid_percent_encoding"),
            (format!("?{get}"), "query_empty_actor_name"),
            (format!("c@token/action/x?{get}"), "query_path_token_syntax"),
            (
                format!("c/action/x?{get}&rvt-input=AA"),
                "query_get_disallowed_params",
            ),
            (
                format!("c/action/x?{get}&rvt-region=0"),
                "query_get_disallowed_params",
            ),
            (
                format!("c/action/x?{get}&rvt-crash-policy=sleep"),
                "query_get_disallowed_params",
            ),
            (
                format!("c/action/x?{get}&rvt-pool=p"),
                "query_get_disallowed_params",
            ),
            (
                "c/action/x?rvt-namespace=default&rvt-method=getOrCreate".into(),
                "query_missing_pool",
            ),
            (
                format!("c/action/x?{create}&rvt-input=a%3D"),
                "query_invalid_base64_input",
            ),
            (
                format!("c/action/x?{create}&rvt-input=gg"),
                "query_invalid_cbor_input",
            ),
        ] {
            refused(&format!("/gateway/{target}"), "guard", code);
        }
        let long = "x".repeat(limits::KEY_COMPONENT_MAX + 1);
        refused(
            &format!("/gateway/c/action/x?{get}&rvt-key={long}"),
            "actor",
            "key_too_large",
        );
        refused(
            &format!("/gateway/{long}/action/x?{get}"),
            "actor",
            "invalid_request",
        );
    }

    #[test]
    fn a_path_appended_to_a_gateway_url_is_a_path() {
        let two = found("/gateway/c?rvt-namespace=default&rvt-method=get&rvt-key=k/request/a?x=/b&y=2");
        assert_eq!(
            (two.path.as_str(), two.query.as_str()),
            ("/request/a", "x=/b&y=2")
        );
        let found = found("/gateway/c?rvt-namespace=default&rvt-method=get&rvt-key=k/request/a?x=1");
        assert_eq!((found.path.as_str(), found.query.as_str()), ("/request/a", "x=1"));
        assert!(matches!(found.who, Who::Key { key: k, .. } if k == key(&["k"])));
    }

    #[test]
    fn a_header_addresses_when_the_path_does_not() {
        let mut headers = HeaderMap::new();
        headers.insert(TARGET, "actor".parse().unwrap());
        let uri: Uri = "/action/x".parse().unwrap();
        assert!(parse(&uri, &headers).unwrap_err().is("guard", "missing_header"));
        headers.insert(ACTOR, ID.parse().unwrap());
        let address = parse(&uri, &headers).unwrap().unwrap();
        assert_eq!(address.path, "/action/x");
        // The path form wins.
        let other = "000703ff0123456789abcdef00112234";
        let uri: Uri = format!("/gateway/{other}/action/x").parse().unwrap();
        let address = parse(&uri, &headers).unwrap().unwrap();
        assert_eq!(address.who, Who::Id(other.parse().unwrap()));
    }

    proptest! {
        #[test]
        fn arbitrary_queries_never_panic(query in "(rvt-[a-z]{0,9}=?[a-zA-Z0-9%/+,&]{0,12}&?){0,6}") {
            if let Ok(uri) = format!("/gateway/c?{query}").parse::<Uri>() {
                let _ = parse(&uri, &HeaderMap::new());
            }
        }
    }
}
