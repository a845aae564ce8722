//! Reads cuts of a backup for a search, and for the restore of a tenant.
//!
//! Not here: reading an actor (`clinch-shard`).

use std::io::Write;

use anyhow::{Result, bail, ensure};
use clinch_backup::{Archive, Manifest};
use clinch_membership::ClusterState;
use clinch_shard::images::Fold;
use clinch_types::{Key, RegionId};

use super::export::{Export, LeftOut, Replay, Wanted};

/// Why a cut may lack actors of a namespace.
pub fn gap(cut: &Manifest, namespace: &str) -> Result<Option<String>> {
    let (state, number) = (ClusterState::decode(cut.state())?, cut.number);
    if state.imports.contains_key(namespace) {
        return Ok(Some(format!(
            "namespace {namespace:?} was being imported at cut {number}"
        )));
    }
    let home = state.pinned_to(namespace);
    let mut lacked = cut.regions.iter().filter(|region| region.is_left_out);
    let lacked = lacked.find(|region| home.is_none_or(|home| home == RegionId(region.number)));
    Ok(lacked.map(|region| format!("cut {number} was taken without region {:?}", region.name)))
}

/// Fills the fold of a namespace from one cut.
pub async fn read(archive: Archive<'_>, cut: &Manifest, namespace: &str, mut fold: Fold) -> Result<Fold> {
    let state = ClusterState::decode(cut.state())?;
    ensure!(
        state.serves_namespace(namespace),
        "cut {} has no namespace {namespace:?}: check --namespace and --at",
        cut.number
    );
    let mut replay = Replay::default();
    replay.advance(archive, cut, Some(namespace), &mut fold).await?;
    Ok(fold)
}

/// Whether the first parts of a key are those of a tenant.
pub fn is_of_tenant(key: &Key, tenant: &Key) -> bool {
    key.components().starts_with(tenant.components())
}

/// Writes the image of all actors of a tenant. Fails if the cut has none, or may lack some.
pub async fn export_tenant(
    archive: Archive<'_>,
    cut: &Manifest,
    (namespace, tenant): (&str, &Key),
    out: &mut (dyn Write + Send),
) -> Result<LeftOut> {
    if let Some(gap) = gap(cut, namespace)? {
        bail!(
            "{gap}, so it may lack actors of the tenant: choose another cut with --at, or name actors with --list"
        );
    }
    let parts = tenant.clone();
    let fold = Fold::of_namespace(namespace).only(move |name| is_of_tenant(&name.key, &parts));
    let fold = read(archive, cut, namespace, fold).await?;
    let (mut export, mut last) = (Export::new(out)?, None);
    while let Some(actor) = fold.next_actor(last.as_ref())? {
        export.add(&fold, &Wanted::exactly(actor.identity.name.clone()))?;
        last = Some(actor);
    }
    ensure!(
        last.is_some(),
        "in cut {}, no key begins with the whole parts {}: check --tenant, --namespace and --at",
        cut.number,
        tenant.escaped()
    );
    export.finish()
}
