//! How commands name an actor: by its id, by its type and key, or as `NAMESPACE/TYPE/KEY`.
//!
//! Invariant: if an actor has exactly the given words as the parts of its key, no other actor is chosen. A new actor gets that key.

use clinch_client::{HttpClient, percent_encode};
use clinch_server::internal::model::{ActorList, NamespaceList};
use clinch_shard::images::Name;
use clinch_types::text::visible;
use clinch_types::{ActorError, ActorId, Key, group};

use crate::exit::{Failure, Outcome, ResultExt as _};
use crate::terminal::say;
use crate::typed::Ask as _;

/// The length of the ids of Rivet, which imported actors keep.
const RIVET_ID_LEN: usize = 30;

#[derive(Debug, clap::Args)]
pub(crate) struct InNamespace {
    /// Namespace of the actor; default: `default`, or that of its id
    #[arg(long, value_name = "NAME")]
    pub(crate) namespace: Option<String>,
}

#[derive(Debug, clap::Args)]
pub(crate) struct ActorArgs {
    /// The actor's type or id, or NAMESPACE/TYPE/KEY
    actor: String,
    /// The parts of the key, or the key as commands print it
    key: Vec<String>,
    #[command(flatten)]
    within: InNamespace,
}

impl ActorArgs {
    pub(crate) fn address(&self) -> Outcome<Address> {
        self.within.address(&self.actor, &self.key)
    }
}

impl InNamespace {
    pub(crate) fn name(&self) -> &str {
        self.namespace.as_deref().unwrap_or("default")
    }

    pub(crate) fn address(&self, first: &str, key: &[String]) -> Outcome<Address> {
        let name = |namespace: &str, actor_type: &str, key| Name {
            namespace: namespace.to_owned(),
            actor_type: actor_type.to_owned(),
            key,
        };
        let printed = match (key, &Vec::from_iter(first.splitn(3, '/'))[..]) {
            ([key], _) => printed_key(key).map(|key| name(self.name(), first, key)),
            ([], [namespace, actor_type, key])
                if self.namespace.as_ref().is_none_or(|given| given == namespace) =>
            {
                printed_key(key).map(|key| name(namespace, actor_type, key))
            }
            _ => None,
        };
        // With its escapes, a printed key may be too long for one part.
        let literal = Key::new(key).map(|key| name(self.name(), first, key));
        let literal = literal.or_else(|error| printed.clone().ok_or(error)).usage()?;
        let is_rivet_id = first.len() == RIVET_ID_LEN
            && first
                .bytes()
                .all(|b| b.is_ascii_digit() || b.is_ascii_lowercase());
        Ok(Address {
            id: (key.is_empty() && (is_rivet_id || first.parse::<ActorId>().is_ok()))
                .then(|| first.to_owned()),
            printed: printed.filter(|printed| *printed != literal),
            literal,
            is_in_any_namespace: self.namespace.is_none(),
        })
    }
}

/// Reads a key as commands print it: the form of [`Key::parse`], with the escapes of [`visible`].
pub(crate) fn printed_key(text: &str) -> Option<Key> {
    let (mut plain, mut rest) = (String::new(), text);
    while let Some((before, after)) = rest.split_once('\\') {
        let (escaped, len) = match after.chars().next()? {
            'n' => ('\n', 1),
            'r' => ('\r', 1),
            't' => ('\t', 1),
            'u' => (
                char::from_u32(u32::from_str_radix(after.get(1..5)?, 16).ok()?)?,
                5,
            ),
            other => (other, other.len_utf8()),
        };
        plain.extend(before.chars().chain(['\\', escaped]));
        rest = &after[len..];
    }
    Key::parse(&(plain + rest))
        .ok()
        .filter(|key| visible(&key.escaped()) == visible(text))
}

/// What the words of a user may mean.
pub(crate) struct Address {
    /// A type and the parts of a key.
    pub(crate) literal: Name,
    /// Another actor, for which commands print these words.
    pub(crate) printed: Option<Name>,
    pub(crate) id: Option<String>,
    pub(crate) is_in_any_namespace: bool,
}

/// An actor that exists.
pub(crate) struct Actor {
    pub(crate) id: ActorId,
    pub(crate) name: Name,
}

/// The path that lists the actor with this name.
pub(crate) fn path_of(name: &Name) -> String {
    let [namespace, actor_type, key] =
        [&name.namespace, &name.actor_type, &name.key.escaped()].map(|text| percent_encode(text));
    format!("/actors?namespace={namespace}&name={actor_type}&key={key}")
}

async fn first(client: &HttpClient, namespace: &str, path: &str) -> Result<Option<Actor>, ActorError> {
    let found = client
        .get::<ActorList>(path)
        .await?
        .value
        .actors
        .into_iter()
        .next();
    Ok(found.and_then(|actor| {
        let name = Name {
            namespace: namespace.to_owned(),
            actor_type: actor.name,
            key: Key::parse(&actor.key).ok()?,
        };
        Some(Actor {
            id: actor.actor_id.parse().ok()?,
            name,
        })
    }))
}

pub(crate) async fn by_name(client: &HttpClient, name: &Name) -> Result<Option<Actor>, ActorError> {
    first(client, &name.namespace, &path_of(name)).await
}

pub(crate) async fn by_id_in(
    client: &HttpClient,
    namespace: &str,
    id: ActorId,
) -> Result<Option<Actor>, ActorError> {
    let path = format!("/actors?namespace={}&actor_ids={id}", percent_encode(namespace));
    first(client, namespace, &path).await
}

/// Takes the refusal of a lookup for an empty answer: a token may allow the command, and not the lookup.
fn unless_refused<T: Default>(answer: Result<T, ActorError>) -> Outcome<T> {
    match answer {
        Err(error) if ["api", "validation", group::AUTH, group::NAMESPACE].contains(&&*error.group) => {
            Ok(T::default())
        }
        answer => Ok(answer?),
    }
}

impl Address {
    async fn by_id(&self, client: &HttpClient, id: &str) -> Outcome<Option<Actor>> {
        let path =
            |namespace: &str| format!("/actors?namespace={}&actor_ids={id}", percent_encode(namespace));
        let usual = &self.literal.namespace;
        let mut found = unless_refused(first(client, usual, &path(usual)).await)?;
        if found.is_none() && self.is_in_any_namespace {
            let mut all = unless_refused(client.get::<NamespaceList>("/namespaces").await)?
                .value
                .namespaces;
            while found.is_none()
                && let Some(other) = all.pop()
            {
                found = unless_refused(first(client, &other.name, &path(&other.name)).await)?;
            }
        }
        Ok(found)
    }

    /// The actor that is meant, if it is not [`Address::literal`]. If both exist, a command that `is_strict` fails.
    async fn other(&self, client: &HttpClient, is_strict: bool) -> Outcome<Option<Actor>> {
        let found = match (&self.id, &self.printed) {
            (Some(id), _) => return self.by_id(client, id).await,
            (None, Some(printed)) => unless_refused(by_name(client, printed).await)?,
            (None, None) => None,
        };
        if let Some(other) = &found
            && let Some(literal) = unless_refused(by_name(client, &self.literal).await)?
        {
            let both = format!(
                "this key fits {} (id {}) and {} (id {})",
                literal.name, literal.id, other.name, other.id
            );
            if is_strict {
                return Err(Failure::usage(format!("{}: give the id", visible(&both))));
            }
            say(&format!("note: {}. The first one is used", visible(&both)));
            return Ok(None);
        }
        Ok(found)
    }

    /// The error if there is no such actor.
    pub(crate) fn missing(&self) -> Failure {
        let Name { actor_type, key, .. } = self.printed.as_ref().unwrap_or(&self.literal);
        Failure::failed(match &self.id {
            Some(id) => format!("there is no actor {id}: check the id and --namespace"),
            None => format!("there is no {actor_type} with the key {}", key.escaped()),
        })
    }

    async fn find(&self, client: &HttpClient, is_strict: bool) -> Outcome<Actor> {
        match self.other(client, is_strict).await? {
            Some(actor) => Ok(actor),
            None => by_name(client, &self.literal)
                .await?
                .ok_or_else(|| self.missing()),
        }
    }

    /// The actor, which must exist.
    pub(crate) async fn existing(&self, client: &HttpClient) -> Outcome<Actor> {
        self.find(client, false).await
    }

    /// The name of the actor, for requests by key. It need not exist, unless it is given by its id.
    pub(crate) async fn name(&self, client: &HttpClient) -> Outcome<Name> {
        let found = match self.own_id() {
            Some(_) => Some(self.existing(client).await?),
            None => self.other(client, false).await?,
        };
        let Some(Actor { id, name }) = found else {
            if self.printed.is_some() && !self.literal.key.components().is_empty() {
                say(&format!(
                    "note: the key is read as one part, which is printed as {}",
                    visible(&self.literal.key.escaped())
                ));
            }
            return Ok(self.literal.clone());
        };
        if self.id.is_some() && by_name(client, &name).await?.is_none_or(|now| now.id != id) {
            return Err(Failure::failed(format!(
                "{name} no longer leads to actor {id}: a Rust type may hide its TypeScript type"
            )));
        }
        Ok(name)
    }

    /// The id that was given, unless it is one of Rivet.
    pub(crate) fn own_id(&self) -> Option<ActorId> {
        self.id.as_ref()?.parse().ok()
    }

    /// The id and the namespace of the actor, for requests by id. They may destroy it, so its key must be given and unambiguous.
    pub(crate) async fn id(&self, client: &HttpClient) -> Outcome<(ActorId, String)> {
        if let Some(id) = self.own_id() {
            let found = self.other(client, true).await?;
            return Ok((
                id,
                found.map_or_else(|| self.literal.namespace.clone(), |actor| actor.name.namespace),
            ));
        }
        if self.id.is_none() && self.printed.is_none() && self.literal.key.components().is_empty() {
            return Err(Failure::usage(
                "give the id of an actor (32 hexadecimal digits), or its type and key; / is the empty key",
            ));
        }
        let Actor { id, name } = self.find(client, true).await?;
        Ok((id, name.namespace))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    proptest::proptest! {
        #[test]
        fn a_printed_key_is_read_as_the_same_key(parts in proptest::collection::vec("[/\\\\0nu1é \n\u{1b}\u{202e}]{0,7}", 0..4)) {
            let key = Key::new(parts).unwrap();
            proptest::prop_assert_eq!(printed_key(&visible(&key.escaped())), Some(key.clone()));
            proptest::prop_assert_eq!(printed_key(&key.escaped()), Some(key));
        }
    }
}
