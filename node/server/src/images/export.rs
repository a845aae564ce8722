//! Writes an image of some actors, from a running cluster or from a cut of a backup.
//!
//! Invariant: each actor is of one moment. From a backup, all are of the same one, and no file is read twice.

use std::collections::BTreeMap;
use std::io::Write;

use anyhow::{Result, bail};
use clinch_backup::image::Writer;
use clinch_backup::{Archive, Manifest, rows};
use clinch_membership::ClusterState;
use clinch_shard::images::{Fold, Folded, Name, Reply, ShardMark, Step};
use clinch_types::{ActorId, ShardId, hosted};
use futures_util::TryStreamExt as _;
use futures_util::future::join_all;

use super::file::write_actor;
use super::session::{ATTEMPTS, Session};
use super::{ACTORS_AT_ONCE, Owners, SMALL_BYTES};

/// An actor to export: the stored names that it may have. If several actors have them, the newest is meant.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Wanted(Vec<Name>);

impl Wanted {
    pub fn exactly(name: Name) -> Self {
        Self(vec![name])
    }

    /// The Rust or TypeScript actor that users know by this name. An id that it has had tells which.
    pub fn shown_as(name: Name, id: Option<ActorId>) -> Self {
        let hosted = Name {
            actor_type: hosted::stored_name(&name.actor_type),
            ..name.clone()
        };
        let mut names = vec![name, hosted];
        let fits = |name: &Name| id.is_some_and(|id| id.slot() == name.slot());
        if names.iter().any(fits) {
            names.retain(fits);
        }
        Self(names)
    }

    pub fn names(&self) -> &[Name] {
        &self.0
    }

    pub fn in_fold(&self, fold: &Fold) -> std::io::Result<Option<Folded>> {
        let found = self.0.iter().map(|name| fold.actor(name));
        let found = found.collect::<Result<Vec<_>, _>>()?.into_iter().flatten();
        Ok(found.max_by_key(|actor| actor.identity.created))
    }
}

/// The wanted actors that an image lacks.
#[derive(Debug, Default)]
pub struct LeftOut {
    pub missing: Vec<Name>,
    /// Their state is damaged, or an import was replacing them.
    pub incomplete: Vec<Name>,
}

/// An image of actors that is being written.
pub struct Export<'a> {
    image: Writer<&'a mut (dyn Write + Send)>,
    left_out: LeftOut,
    /// Whether it lacks an actor, or a part of one, because a file has failed.
    has_failed: bool,
}

impl<'a> Export<'a> {
    pub fn new(out: &'a mut (dyn Write + Send)) -> Result<Self> {
        Ok(Self {
            image: Writer::new(out)?,
            left_out: LeftOut::default(),
            has_failed: false,
        })
    }

    pub fn add(&mut self, fold: &Fold, wanted: &Wanted) -> Result<()> {
        self.has_failed = true;
        match wanted.in_fold(fold)? {
            None => self.left_out.missing.push(wanted.0[0].clone()),
            Some(actor) if write_actor(&mut self.image, fold, &actor)? => {}
            Some(actor) => self.left_out.incomplete.push(actor.identity.name),
        }
        self.has_failed = false;
        Ok(())
    }

    pub fn finish(self) -> Result<LeftOut> {
        anyhow::ensure!(!self.has_failed, "an actor could not be written");
        self.image.finish()?;
        Ok(self.left_out)
    }
}

/// Applies the writes of a cut to a fold, and then those that each later cut adds.
#[derive(Default)]
pub struct Replay {
    last: Option<Manifest>,
    marks: BTreeMap<ShardId, ShardMark>,
}

impl Replay {
    /// With a namespace, only its region is read: a lost one may still have old records.
    pub async fn advance(
        &mut self,
        archive: Archive<'_>,
        cut: &Manifest,
        only: Option<&str>,
        fold: &mut Fold,
    ) -> Result<()> {
        let (state, mut marks) = (
            ClusterState::decode(cut.state())?,
            std::mem::take(&mut self.marks),
        );
        let (pinned, home) = (state.homes().pinned, only.and_then(|name| state.pinned_to(name)));
        fold.begin_cut()?;
        for (shard, last_record) in cut.last_records() {
            let region = state.region_of(shard);
            if home.is_some_and(|home| home != region) || !fold.begin_shard(Some(last_record))? {
                continue;
            }
            let shared = self.last.as_ref().and_then(|last| cut.continues(last, shard));
            let known = shared.filter(|_| marks.remove(&shard).is_some_and(|mark| fold.resume(mark)));
            let elsewhere = pinned.iter().filter(|(_, home)| **home != region);
            fold.elsewhere = elsewhere.map(|(name, _)| name.clone()).collect();
            let mut files = archive.writes_after(cut, shard, known.unwrap_or(0));
            while let Some(writes) = files.try_next().await? {
                let mut rest = &writes[..];
                while let Some((key, value)) = rows::next(&mut rest)? {
                    fold.apply(key, value)?;
                }
            }
            self.marks.insert(shard, fold.mark());
            fold.end_shard()?;
        }
        self.last = Some(cut.clone());
        Ok(())
    }
}

/// The stored name that an id has, or has had, in a cut.
pub async fn name_in_backup(archive: Archive<'_>, cut: &Manifest, id: ActorId) -> Result<Option<Name>> {
    let find = Name::finder(id);
    for (shard, _) in cut.last_records() {
        let mut files = archive.writes_after(cut, shard, 0);
        while let Some(writes) = files.try_next().await? {
            let mut rest = &writes[..];
            while let Some((key, value)) = rows::next(&mut rest)? {
                if let Some(name) = value.and_then(|value| find(key, value)) {
                    return Ok(Some(name));
                }
            }
        }
    }
    Ok(None)
}

pub async fn from_backup(
    archive: Archive<'_>,
    cut: &Manifest,
    wanted: &[Wanted],
    out: &mut (dyn Write + Send),
) -> Result<LeftOut> {
    let (mut fold, mut export) = (
        Fold::of_names(wanted.iter().flat_map(|wanted| &wanted.0)),
        Export::new(out)?,
    );
    Replay::default().advance(archive, cut, None, &mut fold).await?;
    wanted.iter().try_for_each(|wanted| export.add(&fold, wanted))?;
    export.finish()
}

#[derive(Debug, thiserror::Error)]
#[error(
    "{name} has at least {bytes} bytes, at most {bytes_max} are allowed here: `clinch actors fork` and `clinch workflows` have no limit"
)]
struct TooLarge {
    name: Name,
    bytes: usize,
    bytes_max: usize,
}

/// Fails for an actor of which more than `bytes_max` must be read.
pub async fn live(
    owners: &dyn Owners,
    wanted: &[Wanted],
    bytes_max: usize,
    out: &mut (dyn Write + Send),
) -> Result<LeftOut> {
    let mut export = Export::new(out)?;
    for some in wanted.chunks(ACTORS_AT_ONCE) {
        let shared_max = if some.len() == 1 {
            bytes_max
        } else {
            bytes_max.min(SMALL_BYTES)
        };
        let mut reads = Vec::new();
        for wanted in some {
            reads.push(fold_live(owners, wanted, shared_max));
        }
        let folds = join_all(reads).await;
        for (wanted, fold) in some.iter().zip(folds) {
            let is_large = shared_max < bytes_max && fold.as_ref().is_err_and(|error| error.is::<TooLarge>());
            // A large actor is read alone, because its owner keeps its writes meanwhile.
            let fold = match is_large {
                true => fold_live(owners, wanted, bytes_max).await?,
                false => fold?,
            };
            export.add(&fold, wanted)?;
        }
    }
    export.finish()
}

/// Reads an actor from the cluster.
pub async fn fold_live(owners: &dyn Owners, wanted: &Wanted, bytes_max: usize) -> Result<Fold> {
    let mut fold = Fold::of_names(&wanted.0);
    for name in &wanted.0 {
        read(owners, name, bytes_max, &mut fold).await?;
    }
    Ok(fold)
}

async fn read(owners: &dyn Owners, name: &Name, bytes_max: usize, fold: &mut Fold) -> Result<()> {
    for _ in 0..ATTEMPTS {
        let (session, mut page, mut bytes) = (Session::new(owners, name), 0, 0);
        if session.ask(Step::Watch).await? == Reply::Missing {
            return Ok(());
        }
        fold.begin_shard(None)?;
        while let Reply::Writes { writes, is_last } = session.ask(Step::Read(page)).await? {
            for (key, value) in writes {
                bytes += key.len() + value.as_ref().map_or(0, Vec::len);
                fold.apply(&key, value.as_deref())?;
            }
            if bytes > bytes_max {
                session.cancel().await;
                let name = name.clone();
                return Err(TooLarge {
                    name,
                    bytes,
                    bytes_max,
                }
                .into());
            }
            if is_last {
                return Ok(fold.end_shard()?);
            }
            page += 1;
        }
        session.cancel().await;
    }
    bail!(
        "the export of {name} was interrupted {ATTEMPTS} times: its owner changes, or it writes faster than it is read. Export it from a backup"
    )
}
