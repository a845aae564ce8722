//! Admits a request to an actor that has a scoped token, and tells the actor its subject.
//!
//! Invariant: a token for one actor calls it by id. Its key may belong to another actor by the time that the call arrives.

use clinch_types::{ActorId, Key, Target, code, group};
use http::header::{AUTHORIZATION, HeaderMap, HeaderName, HeaderValue};
use percent_encoding::{AsciiSet, CONTROLS, utf8_percent_encode};

use super::Operation::{Create, Read};
use super::Resource::{Actor, ActorGateway};
use super::{PREFIX, ScopedToken, insufficient, is_scoped};
use crate::call::actor_token;
use crate::hosted;
use crate::http::address::{Address, Who};
use crate::http::error::HttpError;
use crate::routes::actor::status::status_of;
use crate::state::Gateway;

/// The subject of the caller's token. The router removes this header from every request, so only [`admit`] sets it.
pub(crate) static SUBJECT: HeaderName = HeaderName::from_static("x-clinch-subject");
/// Escaped in a subject, with all that is not ASCII: the headers of JavaScript cannot hold other text.
const ESCAPED: &AsciiSet = &CONTROLS.add(b'%');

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

/// Prepares a request for its handler: its address passes [`check`] and has the token, and its headers have the subject. A request
/// without a scoped token stays as it is.
pub(crate) async fn admit(
    gateway: &Gateway,
    headers: &mut HeaderMap,
    address: &mut Address,
) -> Result<(), HttpError> {
    let text = token_in(headers, address).map(str::to_owned);
    let Some(token) = ScopedToken::of(gateway, text.as_deref())? else {
        return Ok(());
    };
    if let Err(refusal) = check(&token, &address.who) {
        let Who::Key {
            namespace, name, key, ..
        } = &address.who
        else {
            return Err(refusal);
        };
        token.check_namespace(namespace)?;
        let found = id_of(gateway, namespace, name, key).await?.map(Who::Id);
        // The same answer whether or not the actor exists, and without its id.
        let refusal = || insufficient("the token has no grant to call or create the actor with this key");
        address.who = found
            .filter(|who| check(&token, who).is_ok())
            .ok_or_else(refusal)?;
    }
    address.token = text;
    if headers
        .get(AUTHORIZATION)
        .is_some_and(|value| value.to_str().is_ok_and(|value| value.contains(PREFIX)))
    {
        headers.remove(AUTHORIZATION);
    }
    if let Some(subject) = &token.subject {
        let escaped = utf8_percent_encode(subject, ESCAPED).to_string();
        headers.insert(
            &SUBJECT,
            HeaderValue::try_from(escaped).expect("it is printable ASCII"),
        );
    }
    Ok(())
}

/// Finds an actor without creating or waking it.
async fn id_of(
    gateway: &Gateway,
    namespace: &str,
    name: &str,
    key: &Key,
) -> Result<Option<ActorId>, HttpError> {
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
        Ok(look) => Ok(Some(look.view.info.id)),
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
