//! Admits a request to an actor that has a scoped token, and tells the actor its subject.
//!
//! Invariant: a token for one actor calls it by id. Its key may belong to another actor by the time that the call arrives.

use clinch_types::{Target, code, group, token_headers};
use http::Method;
use http::header::{AUTHORIZATION, HeaderMap, HeaderName, HeaderValue};

use super::Operation::{Create, Read};
use super::Resource::{Actor, ActorGateway};
use super::narrowed::{Allowed, Narrowed};
use super::{Grant, PREFIX, ScopedToken, insufficient, is_scoped};
use crate::call::actor_token;
use crate::http::address::{Address, Who};
use crate::http::error::HttpError;
use crate::resolve;
use crate::routes::actor::status::status_of;
use crate::state::Gateway;

/// The subject of the caller's token. The router removes this header from every request, so only [`admit`] sets it.
pub(crate) static SUBJECT: HeaderName = HeaderName::from_static(token_headers::SUBJECT);

/// The token of a request to an actor, if it is a scoped one.
pub(crate) fn token_in<'a>(headers: &'a HeaderMap, address: &'a Address) -> Option<&'a str> {
    address
        .token
        .as_deref()
        .or_else(|| actor_token(headers))
        .filter(|token| is_scoped(token))
}

/// Checks that a token may call this actor. A key needs a grant for any actor.
pub(crate) fn check(token: &ScopedToken, who: &Who) -> Result<(), HttpError> {
    match who {
        Who::Id(id) => token.check(ActorGateway, Read, Some(*id)),
        Who::Key {
            namespace, create, ..
        } => {
            token.check_namespace(namespace)?;
            token.check(ActorGateway, Read, None)?;
            create.iter().try_for_each(|_| token.check(Actor, Create, None))
        }
    }
}

/// Prepares a request for its handler: its address passes [`check`] and has the token, and its headers say what the actor must
/// know of the token. A request without a scoped token stays as it is. Returns the limits for the actions of a connection.
pub(crate) async fn admit(
    gateway: &Gateway,
    method: &Method,
    headers: &mut HeaderMap,
    address: &mut Address,
) -> Result<Option<Narrowed>, HttpError> {
    let text = token_in(headers, address).map(str::to_owned);
    let Some(token) = ScopedToken::of(gateway, text.as_deref())? else {
        return Ok(None);
    };
    if let Some(who) = granted_id(gateway, &token, &address.who).await? {
        address.who = who;
    }
    let narrowed = Narrowed::of(&token, &address.who);
    if let Some(narrowed) = &narrowed
        && narrowed.request(method, &address.path)? == Allowed::IfItReads
    {
        headers.insert(token_headers::READ_ONLY, HeaderValue::from_static("1"));
    }
    address.token = text;
    if headers
        .get(AUTHORIZATION)
        .is_some_and(|value| value.to_str().is_ok_and(|value| value.contains(PREFIX)))
    {
        headers.remove(AUTHORIZATION);
    }
    if let Some(subject) = &token.subject {
        let escaped = token_headers::escaped(subject);
        headers.insert(
            &SUBJECT,
            HeaderValue::try_from(escaped).expect("it is printable ASCII"),
        );
    }
    Ok(narrowed)
}

/// Checks that a token may call this actor. Returns the id behind a key, if only that shows what the token allows.
async fn granted_id(gateway: &Gateway, token: &ScopedToken, who: &Who) -> Result<Option<Who>, HttpError> {
    let Who::Key {
        namespace, name, key, ..
    } = who
    else {
        return check(token, who).map(|()| None);
    };
    let is_granted = check(token, who).is_ok();
    let has_ids = token.grants.iter().any(|grant| grant.actor().is_some());
    if is_granted && (!has_ids || Narrowed::of(token, who).is_none()) {
        return Ok(None);
    }
    token.check_namespace(namespace)?;
    let found = resolve::find(gateway, namespace, name, key).await?;
    let id = found
        .map(|actor| Who::Id(actor.id))
        .filter(|id| check(token, id).is_ok());
    if id.is_none() && !is_granted {
        return Err(refusal_of_key(gateway, token).await);
    }
    Ok(id)
}

/// The refusal of a key. It is the same whether or not its actor exists, and has no id.
async fn refusal_of_key(gateway: &Gateway, token: &ScopedToken) -> HttpError {
    for id in token
        .grants
        .iter()
        .filter(|grant| grant.has(ActorGateway, Read))
        .filter_map(Grant::actor)
    {
        if status_of(gateway, Target::Id(id), None)
            .await
            .is_err_and(|error| error.is_missing_actor())
        {
            // Its key may have a new actor. Clients ask for a new token only after this code.
            return HttpError::new(
                group::AUTH,
                code::INVALID_TOKEN,
                "the token is for an actor that no longer exists: get a new token",
            );
        }
    }
    insufficient("the token has no grant to call or create the actor with this key").into()
}
