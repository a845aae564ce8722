//! The origins of all actors that were imported into a namespace, in the KV store of the actor with its pools.
//!
//! An entry outlasts its actor, so that a repeated import does not bring back an actor that was destroyed here.
//! On disk: the key is `o` and the origin, and the value is an [`Entry`].

use std::time::Duration;

use bincode::{Decode, Encode};
use clinch_actor::{Error, Kv};
use clinch_client::{Recent, Router};
use clinch_types::{ActorId, CallError, CreateSpec, code, codec, group};
use futures_util::{StreamExt as _, stream};
use tokio::time::Instant;

use super::{ACTION, Unlisted};
use crate::pools;
use crate::runners::Runners;
use crate::storage::{answer, ask};

const PREFIX: u8 = b'o';
/// Entries that one turn reads.
const SCAN_ENTRIES: usize = 256;
/// How long a node goes on with an id that it has found. An actor that is destroyed and imported again gets another one.
const FRESH: Duration = Duration::from_secs(5);
/// Namespaces that are searched at the same time.
const SEARCHES_MAX: usize = 16;

#[derive(Debug, PartialEq, Encode, Decode)]
struct Entry {
    id: ActorId,
    /// The last run that has found the actor at the other engine.
    run: u64,
}

/// Add cases only at the end.
#[derive(Encode, Decode)]
pub(crate) enum Turn {
    Note {
        origin: String,
        run: u64,
        id: Option<ActorId>,
    },
    Unlisted {
        run: u64,
        after: String,
    },
    Find(String),
}

/// The namespaces and ids that this node has found for origins, and when.
pub(crate) struct OriginCache(Recent<String, (String, ActorId, Instant)>);

impl Default for OriginCache {
    fn default() -> Self {
        Self(Recent::new(20_000))
    }
}

impl Runners {
    /// The actor that was imported with this id into one of these namespaces.
    ///
    /// # Errors
    /// When it is not found, and a namespace cannot be searched.
    pub async fn imported(
        &self,
        origin: String,
        mut namespaces: Vec<String>,
    ) -> Result<Option<ActorId>, CallError> {
        if !self.is_enabled() {
            return Ok(None);
        }
        match self
            .origins
            .0
            .get(&origin)
            .filter(|(namespace, ..)| namespaces.contains(namespace))
        {
            Some((_, id, at)) if at.elapsed() < FRESH => return Ok(Some(id)),
            Some((namespace, ..)) => namespaces = vec![namespace],
            None => {}
        }
        let turn = &Turn::Find(origin.clone());
        let search = |namespace: String| async move {
            (
                ask(
                    &self.router,
                    pools::target(&namespace, None),
                    (ACTION, turn),
                    false,
                )
                .await,
                namespace,
            )
        };
        let (mut answers, mut result) = (
            stream::iter(namespaces)
                .map(search)
                .buffer_unordered(SEARCHES_MAX),
            Ok(None),
        );
        while let Some((answer, namespace)) = answers.next().await {
            match answer {
                Ok((_, Some(id))) => {
                    self.origins.0.insert(origin, (namespace, id, Instant::now()));
                    return Ok(Some(id));
                }
                Ok((_, None)) => {}
                Err(CallError::Failed(error)) if error.is(group::ACTOR, code::NOT_FOUND) => {}
                Err(error) => result = Err(crate::callers::not_executed(error)),
            }
        }
        result
    }
}

/// Those of one namespace, from any node.
pub(super) struct Origins<'a>(pub(super) &'a Router, pub(super) &'a str);

impl Origins<'_> {
    /// Notes that a run has found this origin, and its new id if one is given. Returns the id that it then has.
    pub(super) async fn note(
        &self,
        origin: &str,
        run: u64,
        id: Option<ActorId>,
    ) -> Result<Option<ActorId>, CallError> {
        let origin = origin.to_owned();
        self.ask(Turn::Note { origin, run, id }).await
    }

    pub(super) async fn unlisted(&self, run: u64, after: String) -> Result<Unlisted, CallError> {
        self.ask(Turn::Unlisted { run, after }).await
    }

    async fn ask<A: codec::Decode<()>>(&self, turn: Turn) -> Result<A, CallError> {
        let target = pools::target(self.1, Some(CreateSpec::default()));
        Ok(ask(self.0, target, (ACTION, &turn), true).await?.1)
    }
}

pub(crate) fn run(kv: &Kv<'_>, turn: Turn) -> Result<Vec<u8>, Error> {
    let decode = |bytes: &[u8]| codec::decode::<Entry>(bytes).map_err(Error::internal);
    match turn {
        Turn::Find(origin) => {
            let entry = kv.get_bytes(key(&origin))?.as_deref().map(decode).transpose()?;
            answer(&entry.map(|entry| entry.id))
        }
        Turn::Note { origin, run, id } => {
            let old = kv.get_bytes(key(&origin))?.as_deref().map(decode).transpose()?;
            let id = id.or(old.map(|old| old.id));
            if let Some(id) = id {
                kv.put_bytes(key(&origin), answer(&Entry { id, run })?)?;
            }
            answer(&id)
        }
        Turn::Unlisted { run, after } => {
            let mut page = Unlisted::default();
            for stored in kv.list_range(key(&(after + "\0")), [PREFIX + 1], SCAN_ENTRIES, false)? {
                let origin = page
                    .next
                    .insert(String::from_utf8_lossy(&stored.key[1..]).into_owned());
                let entry = decode(&stored.value)?;
                page.actors
                    .extend((entry.run != run).then(|| (origin.clone(), entry.id)));
            }
            answer(&page)
        }
    }
}

fn key(origin: &str) -> Vec<u8> {
    [&[PREFIX], origin.as_bytes()].concat()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn import_origin_keeps_its_stored_form() {
        let entry = Entry {
            id: ActorId::default(),
            run: 7,
        };
        assert_eq!(key("a"), b"oa");
        assert_eq!(answer(&entry).unwrap(), [&[1][..], &[0; 16], &[7]].concat());
    }
}
