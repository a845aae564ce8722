//! Reads cuts of a backup for a search, for the history of an actor, and for the restore of a tenant.
//!
//! Invariant: a file is read once, unless its shard gives a wanted slot away.
//! Not here: reading an actor (`clinch-shard`).

use std::collections::BTreeMap;
use std::io::Write;

use anyhow::{Result, bail, ensure};
use clinch_backup::{Archive, Manifest};
use clinch_membership::ClusterState;
use clinch_shard::Past;
use clinch_shard::images::{Fold, ShardMark};
use clinch_types::{Key, RegionId, ShardId};
use futures_util::TryStreamExt as _;

use super::export::{Export, LeftOut, Wanted, apply, elsewhere, fold_cut};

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
    // A lost region may still have old records.
    let home = state.pinned_to(namespace);
    let is_read = |shard| home.is_none_or(|home| home == state.region_of(shard));
    fold_cut(archive, cut, is_read, &mut fold).await?;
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

/// Takes a fold from cut to cut.
#[derive(Default)]
pub struct Replay {
    last: Option<Manifest>,
    marks: BTreeMap<ShardId, ShardMark>,
}

impl Replay {
    /// Reads only the files that this cut has added. A shard that was copied anew is read from its start.
    pub async fn advance(&mut self, archive: Archive<'_>, cut: &Manifest, past: &Past) -> Result<()> {
        let state = ClusterState::decode(cut.state())?;
        let mut marks = std::mem::take(&mut self.marks);
        past.with_fold(Fold::begin_cut)?;
        for (shard, last_record) in cut.last_records() {
            if !past.with_fold(|fold| fold.begin_shard(Some(last_record)))? {
                continue;
            }
            let shared = self.last.as_ref().and_then(|last| cut.continues(last, shard));
            let resume =
                |(files, mark): (usize, ShardMark)| past.with_fold(|fold| fold.resume(mark)).then_some(files);
            let known = shared.zip(marks.remove(&shard)).and_then(resume);
            let mut files = archive.writes_after(cut, shard, known.unwrap_or(0));
            while let Some(writes) = files.try_next().await? {
                past.with_fold(|fold| apply(fold, &writes))?;
            }
            past.with_fold(|fold| {
                self.marks.insert(shard, fold.mark());
                fold.elsewhere = elsewhere(&state, shard);
                fold.end_shard()
            })?;
        }
        self.last = Some(cut.clone());
        Ok(())
    }
}
