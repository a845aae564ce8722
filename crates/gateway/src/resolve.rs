//! Decides the actor of an address whose text does not tell: an id from before an import, or a key with backslashes.
//!
//! Invariant: only namespaces for which the token is valid are searched, and the result passes the same checks as any other address.

use clinch_types::{ActorId, ActorInfo, Key, Target, code, group};
use http::header::{HeaderMap, SEC_WEBSOCKET_PROTOCOL, USER_AGENT};

use crate::backend::Scope;
use crate::http::address::{Address, Doubt, Who, is_rivet_id};
use crate::http::error::HttpError;
use crate::routes::actor::status::status_of;
use crate::scoped::ScopedToken;
use crate::state::Gateway;
use crate::{access, call, hosted};

/// How the user agents of JavaScript's runtimes begin.
const RUNTIMES: [&str; 5] = ["Mozilla/", "node", "undici", "Bun/", "Deno/"];

/// Removes the doubt of an address, if it has one.
pub(crate) async fn address(
    gateway: &Gateway,
    headers: &HeaderMap,
    address: &mut Address,
) -> Result<(), HttpError> {
    let Some(doubt) = address.doubt.take() else {
        return Ok(());
    };
    let token = address.token.as_deref().or_else(|| call::actor_token(headers));
    match (*doubt, &mut address.who) {
        (Doubt::RivetId(old), who) => {
            access::caller(gateway, headers, token)?;
            let missing = || {
                HttpError::new(
                    group::ACTOR,
                    code::NOT_FOUND,
                    format!("There is no such actor: none was imported with the id {old}."),
                )
            };
            *who = Who::Id(imported(gateway, token, &old).await?.ok_or_else(missing)?);
        }
        (
            Doubt::Escapes {
                literal,
                is_well_escaped,
                is_like_rivetkit,
            },
            Who::Key {
                namespace, name, key, ..
            },
        ) if opens(gateway, token, namespace) && gateway.backend.namespace_exists(namespace) => {
            let is_old = match Client::of(headers) {
                Client::RivetKit2 => true,
                Client::JavaScript if is_like_rivetkit => !is_well_escaped,
                Client::JavaScript | Client::Other => return Ok(()),
            };
            if is_literal(gateway, (namespace, name), [&literal, key], is_old).await? {
                *key = literal;
            }
        }
        (Doubt::Escapes { .. }, _) => {}
    }
    Ok(())
}

/// What the headers tell of a client. RivetKit names itself neither in WebSockets and raw requests, nor in some browsers.
enum Client {
    RivetKit2,
    JavaScript,
    Other,
}

impl Client {
    fn of(headers: &HeaderMap) -> Self {
        let text = |name| {
            headers
                .get(name)
                .and_then(|value| value.to_str().ok())
                .unwrap_or_default()
        };
        let agent = text(USER_AGENT);
        if agent.starts_with("RivetKit/2.") {
            Self::RivetKit2
        } else if RUNTIMES.iter().any(|runtime| agent.starts_with(runtime))
            || (agent.is_empty() && text(SEC_WEBSOCKET_PROTOCOL).contains("rivet_encoding."))
        {
            Self::JavaScript
        } else {
            Self::Other
        }
    }
}

/// Whether a client of RivetKit means the literal key. Unless it `is_old` for certain, it is taken to have the version of the runners.
async fn is_literal(
    gateway: &Gateway,
    (namespace, name): (&str, &str),
    [literal, escaped]: [&Key; 2],
    is_old: bool,
) -> Result<bool, HttpError> {
    access::has_actors(gateway)?;
    let Some(runners) = gateway.backend.runners() else {
        return Ok(is_old);
    };
    let seems_old = is_old || {
        let _permit = gateway.admit()?;
        runners.hosts(namespace, name).await? && runners.runs_on_rivetkit_2(namespace, name).await?
    };
    // The keys of one type rarely differ in their number of parts. So an actor that exists says more than the version of the runners.
    let follows_actor = !is_old && literal.components().len() != escaped.components().len();
    let find = |key| find(gateway, namespace, name, key);
    if !seems_old {
        return Ok(follows_actor && find(escaped).await?.is_none() && find(literal).await?.is_some());
    }
    if find(literal).await?.is_some() {
        return Ok(true);
    }
    // Releases before layout 8 took every key as escaped, so an actor from that time may have the data of this client.
    let Some(since) = runners.literal_keys_since() else {
        return Ok(false);
    };
    Ok(find(escaped)
        .await?
        .is_none_or(|other| other.created >= since && !follows_actor))
}

/// The actor that had this id at Rivet, in a namespace of the token. `None` at once for a text of another form.
pub(crate) async fn imported(
    gateway: &Gateway,
    token: Option<&str>,
    old: &str,
) -> Result<Option<ActorId>, HttpError> {
    if !is_rivet_id(old) {
        return Ok(None);
    }
    access::has_actors(gateway)?;
    let Some(runners) = gateway.backend.runners() else {
        return Ok(None);
    };
    let mut namespaces = gateway.backend.namespaces();
    namespaces.retain(|namespace| opens(gateway, token, namespace));
    let found = Box::pin(runners.imported(old.to_owned(), namespaces));
    call::with_permit(gateway, gateway.config.call_timeout(), found).await
}

fn opens(gateway: &Gateway, token: Option<&str>, namespace: &str) -> bool {
    match ScopedToken::of(gateway, token) {
        Ok(Some(scoped)) => scoped.namespace == namespace,
        Ok(None) => gateway
            .backend
            .authorize(token, Scope::Publishable, Some(namespace))
            .is_ok(),
        Err(_) => false,
    }
}

/// Finds an actor without creating or waking it.
pub(crate) async fn find(
    gateway: &Gateway,
    namespace: &str,
    name: &str,
    key: &Key,
) -> Result<Option<ActorInfo>, HttpError> {
    let found = async {
        let target = Target::Key {
            name: hosted::stored_name(gateway, namespace, name.to_owned(), true).await?,
            namespace: namespace.to_owned(),
            key: key.clone(),
            create: None,
        };
        status_of(gateway, target, None).await
    };
    match found.await {
        Ok(look) => Ok(Some(look.view.info)),
        Err(error) if error.is_missing_actor() || error.error().is(group::ACTOR, code::NOT_REGISTERED) => {
            Ok(None)
        }
        // The call itself was not sent, so the client may repeat it.
        Err(error) if error.status().is_server_error() => {
            let message = format!(
                "the call was not sent, because its key cannot be looked up now ({})",
                error.error().code
            );
            Err(HttpError::guard(code::SERVICE_UNAVAILABLE, message))
        }
        Err(error) => Err(error),
    }
}
