//! Requests to hosted actors, whose code runs in a RivetKit process. That process speaks the protocol of clients itself, so bodies and
//! frames pass unchanged, except for the spelling of some JSON (`json`).
//!
//! Invariant: a runner sees no token of Clinch, and clients reach only the paths that they have for Rust actors.
//! Not here: the sockets of clients and of runners (`socket`), finding and starting the actor (`clinch-runner`).

pub(crate) mod counting;
mod from_rust;
pub(crate) mod json;
mod markers;
mod request;
mod state_edit;

use std::collections::BTreeMap;
use std::sync::Arc;

use clinch_runner::{
    Headers, HostedActor, Runners, SKIP_READY_WAIT, UnknownPools, check_pool_name, creation_input,
};
use clinch_types::{ActorId, CallError, CreateSpec, Target, code, group, hosted};
use http::HeaderMap;

pub use self::from_rust::ACTION_CODEC;
pub(crate) use self::request::{answer, inspect};
pub(crate) use self::state_edit::lost_value;
use crate::backend::Scope;
use crate::call::{self, latin_1};
use crate::codec::percent;
use crate::http::address::{Address, Create, Who, shown};
use crate::http::error::HttpError;
use crate::routes::inspector::is_own_token;
use crate::scoped::{self, ScopedToken};
use crate::state::Gateway;

/// Headers that concern the connection to the gateway, or the gateway itself.
const HIDDEN: [&str; 13] = [
    "connection",
    "keep-alive",
    "upgrade",
    "te",
    "trailer",
    "transfer-encoding",
    "expect",
    "proxy-authorization",
    "proxy-connection",
    "sec-websocket-extensions",
    "x-rivet-token",
    "x-rivet-target",
    "x-rivet-actor",
];

/// Opens every inspector of a runner in RivetKit's test mode.
const TEST_MODE_TOKEN: &str = "token";

/// A hosted actor that the caller may call.
pub(crate) struct Hosted<'a> {
    pub(crate) runners: &'a Arc<Runners>,
    pub(crate) actor: HostedActor,
}

/// Whether [`find`] is worth asking. It costs next to nothing.
pub(crate) fn may_be(gateway: &Gateway, who: &Who) -> bool {
    gateway.backend.runners().is_some_and(|runners| match who {
        Who::Id(_) => runners.may_host(None),
        Who::Key { name, .. } => runners.may_host(Some(name)),
    })
}

/// The actor of a request, if it is hosted. `token` is that of the address.
///
/// # Errors
/// When the token is not valid for the actor, or it cannot be said where the actor runs.
pub(crate) async fn find<'a>(
    gateway: &'a Gateway,
    headers: &HeaderMap,
    who: &Who,
    token: Option<String>,
) -> Result<Option<Hosted<'a>>, HttpError> {
    let (target, token) = call::admit(gateway, headers, who.clone(), token)?;
    let hosted = of_target(gateway, who, target).await?;
    if let (Some(hosted), Who::Id(id)) = (&hosted, who) {
        check_namespace(gateway, token.as_deref(), hosted, *id)?;
    }
    Ok(hosted)
}

/// As [`find`], for the target that [`call::admit`] has made of `who`.
pub(crate) async fn of_target<'a>(
    gateway: &'a Gateway,
    who: &Who,
    target: Target,
) -> Result<Option<Hosted<'a>>, HttpError> {
    let Some(runners) = gateway.backend.runners().filter(|_| may_be(gateway, who)) else {
        return Ok(None);
    };
    let actor = match (target, who) {
        (Target::Id(id), _) => runners.hosted_by_id(id).await?,
        (
            Target::Key {
                namespace,
                name,
                key,
                create: spec,
            },
            Who::Key { create, .. },
        ) if runners.hosts(&namespace, &name).await? => {
            let create = spec
                .zip(create.as_ref())
                .map(|(spec, create)| creation(spec, create));
            let actor = HostedActor::by_key(&namespace, &name, key, create.transpose()?);
            Some(UnknownPools(runners).check(actor).await?)
        }
        (Target::Key { .. }, _) => None,
    };
    Ok(actor.map(|actor| Hosted { runners, actor }))
}

/// An actor outside of the namespace of a token seems not to exist.
pub(crate) fn check_namespace(
    gateway: &Gateway,
    token: Option<&str>,
    hosted: &Hosted<'_>,
    id: ActorId,
) -> Result<(), HttpError> {
    let namespace = hosted.actor.namespace();
    let allowed = match ScopedToken::of(gateway, token)? {
        Some(scoped) => scoped.check_namespace(namespace),
        None => gateway
            .backend
            .authorize(token, Scope::Publishable, Some(namespace))
            .map_err(HttpError::from),
    };
    allowed.map_err(|_| HttpError::new(group::ACTOR, code::NOT_FOUND, format!("there is no actor {id}")))
}

/// How the storage actor of a hosted actor is created.
pub(crate) fn creation(spec: CreateSpec, create: &Create) -> Result<CreateSpec, HttpError> {
    let pool = create
        .pool
        .as_deref()
        .filter(|pool| !pool.is_empty())
        .unwrap_or(clinch_runner::DEFAULT_POOL);
    check_pool_name(pool)?;
    let input = create.input_as_sent.clone().or(spec.input);
    Ok(CreateSpec {
        input: creation_input(pool, input),
        ..spec
    })
}

/// The name under which actors of this name are stored, for the manager API. A name that is not known stays as it is.
pub(crate) async fn stored_name(
    gateway: &Gateway,
    namespace: &str,
    name: String,
    waits: bool,
) -> Result<String, HttpError> {
    let is_hosted = match gateway.backend.runners() {
        Some(runners) if waits => runners.hosts(namespace, &name).await?,
        Some(runners) if runners.may_host(Some(&name)) => {
            runners.hosted_names(namespace).await?.contains(&name)
        }
        _ => false,
    };
    Ok(if is_hosted {
        hosted::stored_name(&name)
    } else {
        name
    })
}

/// The path inside the actor, with its query. A runner would resolve `..`, and so serve a path that was not checked.
pub(crate) fn path_of(address: &Address) -> Result<String, HttpError> {
    let Address { path, query, .. } = address;
    if path
        .split(['/', '\\'])
        .any(|segment| percent::path(segment).is_ok_and(|segment| segment == ".."))
    {
        return Err(HttpError::bad_request(format!(
            "the path {} has the segment `..`: resolve it first",
            shown(path)
        )));
    }
    Ok(if query.is_empty() {
        path.clone()
    } else {
        format!("{path}?{query}")
    })
}

/// The token that the runner wants for the inspector of an actor. `given` is the token with which the caller was admitted.
pub(crate) async fn inspector_token(
    gateway: &Gateway,
    hosted: &Hosted<'_>,
    who: &Who,
    given: Option<&str>,
) -> Result<String, CallError> {
    if let Some(stored) = hosted.runners.inspector_token(&hosted.actor).await? {
        return Ok(stored);
    }
    // In its test mode RivetKit stores none. A test may choose another word than the usual one, and sends it to an open gateway.
    let is_ours = gateway.backend.authorize(None, Scope::Admin, None).is_err()
        || matches!(who, Who::Id(id) if is_own_token(gateway, *id, given));
    Ok(given.filter(|_| !is_ours).unwrap_or(TEST_MODE_TOKEN).to_owned())
}

/// As [`headers_of`], with what the address says to the node of the runner.
pub(crate) fn headers_for(gateway: &Gateway, headers: &HeaderMap, address: &Address) -> Headers {
    let mut all = headers_of(gateway, headers);
    if address.skips_ready_wait && !headers.contains_key(SKIP_READY_WAIT) {
        all.push((SKIP_READY_WAIT.to_owned(), "1".to_owned()));
    }
    all
}

/// The headers of a request that its runner gets.
pub(crate) fn headers_of(gateway: &Gateway, headers: &HeaderMap) -> Headers {
    let is_valid = |token: Option<&str>| gateway.backend.authorize(token, Scope::Publishable, None).is_ok();
    let mut joined = BTreeMap::<&str, String>::new();
    for (name, value) in headers
        .iter()
        .filter(|(name, _)| !HIDDEN.contains(&name.as_str()))
    {
        let name = name.as_str();
        let mut value = match name {
            "x-rivet-conn-params" => json::params(value.as_bytes()),
            _ => latin_1(value.as_bytes()),
        };
        match name {
            "authorization" if value.contains(scoped::PREFIX) => continue,
            "authorization" if !is_valid(None) && is_valid(value.split_whitespace().last()) => continue,
            "sec-websocket-protocol" => {
                let protocols = value.split(',').map(str::trim);
                let shown = protocols.filter(|protocol| !protocol.starts_with("rivet_token."));
                value = Vec::from_iter(shown.map(json::protocol)).join(", ");
            }
            _ => {}
        }
        let separator = if name == "cookie" { "; " } else { ", " };
        joined
            .entry(name)
            .and_modify(|all| all.extend([separator, &value]))
            .or_insert(value);
    }
    joined
        .into_iter()
        .map(|(name, value)| (name.to_owned(), value))
        .collect()
}
