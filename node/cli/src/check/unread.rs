//! Finds the types of TypeScript actors that are stored. Only a runner has their code, so the check cannot read them.
//!
//! Invariant: it works against the last release, because a new build is checked before it is deployed.

use std::collections::{BTreeMap, BTreeSet};

use clinch_client::{HttpClient, percent_encode};
use clinch_server::internal::model::NamespaceList;
use clinch_types::{ActorError, ActorId, code};
use serde::Deserialize;
use serde::de::IgnoredAny;

use super::pages::{Pages, get};

#[derive(Deserialize)]
struct Names {
    names: BTreeMap<String, IgnoredAny>,
}

#[derive(Deserialize)]
struct Listing {
    actors: Vec<Listed>,
}

#[derive(Deserialize)]
struct Listed {
    actor_id: ActorId,
}

/// The TypeScript types that have actors in these namespaces, or else in any.
pub(super) async fn types(
    client: &HttpClient,
    namespaces: Option<Vec<String>>,
) -> Result<BTreeSet<String>, ActorError> {
    let namespaces = match namespaces {
        Some(namespaces) => namespaces,
        None => all_namespaces(client).await?,
    };
    let mut found = BTreeSet::new();
    for namespace in &namespaces {
        match add_types(client, namespace, &mut found).await {
            // The namespace was removed meanwhile.
            Err(error) if error.is("namespace", code::NOT_FOUND) => {}
            added => added?,
        }
    }
    Ok(found)
}

/// This needs an admin token.
async fn all_namespaces(client: &HttpClient) -> Result<Vec<String>, ActorError> {
    let list: NamespaceList = get(client, "/namespaces").await?;
    Ok(list.namespaces.into_iter().map(|one| one.name).collect())
}

async fn add_types(
    client: &HttpClient,
    namespace: &str,
    found: &mut BTreeSet<String>,
) -> Result<(), ActorError> {
    let query = format!("namespace={}", percent_encode(namespace));
    let Names { names } = get(client, &format!("/actors/names?{query}")).await?;
    for name in names.into_keys() {
        if found.contains(&name) {
            continue;
        }
        let path = format!("/actors?{query}&name={}&limit=1", percent_encode(&name));
        let Listing { actors } = get(client, &path).await?;
        let Some(first) = actors.first() else { continue };
        // These pages have only Rust actors. No database has a page with this number.
        let mut pages = Pages::of_database(client, namespace, first.actor_id, u32::MAX);
        if pages.next().await?.is_none_or(|page| page.is_empty()) {
            found.insert(name);
        }
    }
    Ok(())
}
