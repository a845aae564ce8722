//! The actors of a tenant in the cluster, and the end of those that a restored cut does not have.
//!
//! Invariant: such an actor is paused, and durable in the undo journal, before it is destroyed. So none of its hooks runs.

use std::collections::BTreeSet;
use std::sync::atomic::Ordering;

use clinch_client::percent_encode;
use clinch_server::internal::images::export::{Wanted, fold_live};
use clinch_server::internal::images::import::Undo as _;
use clinch_server::internal::images::past::is_of_tenant;
use clinch_shard::images::{Name, Summary};
use clinch_types::text::visible;
use clinch_types::{ActorId, Key, code, group, limits};
use http::Method;
use serde_json::json;

use super::undo::Journal;
use super::{Gateway, failure};
use crate::address::printed_key;
use crate::exit::{Failure, Outcome};
use crate::find::FoundPages;
use crate::terminal::say;

/// Reads the value of `--tenant`. The empty key would be the start of all keys.
pub(super) fn parse(text: &str) -> Result<Key, String> {
    let parts = printed_key(text).filter(|key| !key.components().is_empty());
    parts.ok_or_else(|| {
        "write the first parts of the keys as commands print them, as in acme or eu/acme".to_owned()
    })
}

/// The living actors of a tenant whose keys an image does not have, with their stored names.
pub(super) async fn newer(
    gateway: &Gateway,
    (namespace, tenant): (&str, &Key),
    image: &[Summary],
) -> Outcome<Vec<(Name, ActorId)>> {
    let restored = BTreeSet::from_iter(image.iter().map(|actor| &actor.identity.name));
    let query = json!({ "key_prefix": tenant.escaped(), "limit": limits::LIST_MAX });
    let mut pages = FoundPages::new(&gateway.client, namespace, query);
    let mut newer = BTreeSet::new();
    while let Some(page) = pages.page().await? {
        for found in page.actors.into_iter().chain(page.unreadable) {
            let shown = Name {
                key: Key::parse(&found.key).map_err(anyhow::Error::from)?,
                namespace: found.namespace,
                actor_type: found.name,
            };
            if is_of_tenant(&shown.key, tenant)
                && let Some(name) = stored_name(gateway, shown, found.actor_id).await?
                && !restored.contains(&name)
            {
                newer.insert((name, found.actor_id));
            }
        }
    }
    Ok(Vec::from_iter(newer))
}

/// `None` if the actor has ended.
async fn stored_name(gateway: &Gateway, shown: Name, id: ActorId) -> Outcome<Option<Name>> {
    let wanted = Wanted::shown_as(shown, Some(id));
    if let [only] = wanted.names() {
        return Ok(Some(only.clone()));
    }
    // The slot does not tell whether it is a TypeScript actor.
    let fold = fold_live(gateway, &wanted, usize::MAX).await.map_err(failure)?;
    for name in wanted.names() {
        if fold.actor(name)?.is_some_and(|actor| actor.identity.id == id) {
            return Ok(Some(name.clone()));
        }
    }
    Ok(None)
}

/// Stops at the first actor that fails. Those before it are in `done`.
pub(super) async fn destroy(
    gateway: &Gateway,
    actors: &[(Name, ActorId)],
    journal: &Journal,
    done: &mut Vec<(Name, ActorId)>,
) -> Outcome {
    for (name, id) in actors {
        if gateway.is_interrupted.load(Ordering::Relaxed) {
            return Err(Failure::failed("the command was interrupted"));
        }
        match destroy_one(gateway, name, *id, journal).await {
            Ok(true) => done.push((name.clone(), *id)),
            Ok(false) => {}
            Err(failed) => {
                say(&visible(&format!(
                    "no actor is restored yet, and {name} may be paused: run the command again, or `clinch actors resume {id}`"
                )));
                return Err(failed);
            }
        }
    }
    Ok(())
}

/// Returns `false` if the actor has ended by itself.
async fn destroy_one(gateway: &Gateway, name: &Name, id: ActorId, journal: &Journal) -> Outcome<bool> {
    let (wanted, namespace) = (Wanted::exactly(name.clone()), percent_encode(&name.namespace));
    let pause = format!("/actors/{id}/pause?namespace={namespace}");
    match gateway.client.request(Method::POST, &pause, None).await {
        Err(error) if error.is(group::ACTOR, code::NOT_FOUND) => return Ok(false),
        paused => drop(paused?),
    }
    let present = fold_live(gateway, &wanted, usize::MAX).await.map_err(failure)?;
    let present = journal.prepare(present, &wanted).await.map_err(failure)?;
    let skip = if name.is_hosted() { "&skip-hook=true" } else { "" };
    let path = format!("/actors/{id}?namespace={namespace}{skip}");
    gateway.client.request(Method::DELETE, &path, None).await?;
    journal.keep(&present, &wanted, true).map_err(failure)?;
    Ok(true)
}
