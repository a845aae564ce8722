//! Writes an image of some actors, from a running cluster or from a cut of a backup.
//!
//! Invariant: each actor is of one moment. From a backup, all are of the same one, and no file is read twice.

use std::io::Write;

use anyhow::{Result, bail};
use clinch_backup::image::Writer;
use clinch_backup::{Archive, Manifest, rows};
use clinch_shard::images::{Fold, Name, Reply, Step};
use clinch_types::{ActorId, codec, hosted};
use futures_util::TryStreamExt as _;
use tempfile::SpooledTempFile;

use super::{Owners, Session, scratch};

/// How often the export of an actor begins.
const ATTEMPTS: usize = 10;

/// An actor to export: the stored names that it may have. If several actors have them, the newest is meant.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Wanted(Vec<Name>);

impl Wanted {
    pub(crate) fn exactly(name: Name) -> Self {
        Self(vec![name])
    }

    /// The Rust or TypeScript actor that users know by this name. An id that it has had tells which.
    pub(crate) fn shown_as(name: Name, id: Option<ActorId>) -> Self {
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
}

/// The wanted actors that an image lacks.
#[derive(Debug, Default)]
pub(crate) struct LeftOut {
    pub(crate) missing: Vec<Name>,
    /// Their state is damaged, or an import was replacing them.
    pub(crate) incomplete: Vec<Name>,
}

fn add(
    image: &mut Writer<impl Write>,
    fold: &mut Fold<SpooledTempFile>,
    wanted: &Wanted,
    left_out: &mut LeftOut,
) -> Result<()> {
    let found = wanted.0.iter().filter_map(|name| fold.take(name));
    let Some(actor) = found.max_by_key(|actor| actor.identity.created) else {
        left_out.missing.push(wanted.0[0].clone());
        return Ok(());
    };
    let Some(state) = fold.state(&actor)? else {
        left_out.incomplete.push(actor.identity.name);
        return Ok(());
    };
    image.push(&[], &codec::encode(&actor.identity)?)?;
    Ok(fold.rows(&actor, &state, |key, value| image.push(key, value))?)
}

pub(crate) async fn from_backup(
    archive: Archive<'_>,
    cut: &Manifest,
    wanted: &[Wanted],
    out: impl Write,
) -> Result<LeftOut> {
    let mut fold = Fold::new(scratch(), wanted.iter().flat_map(|wanted| wanted.0.clone()));
    for (last_record, mut files) in archive.shards(cut) {
        if fold.begin_shard(Some(last_record))? {
            while let Some(writes) = files.try_next().await? {
                let mut rest = &writes[..];
                while let Some((key, value)) = rows::next(&mut rest)? {
                    fold.apply(key, value)?;
                }
            }
            fold.end_shard()?;
        }
    }
    let (mut image, mut left_out) = (Writer::new(out)?, LeftOut::default());
    for wanted in wanted {
        add(&mut image, &mut fold, wanted, &mut left_out)?;
    }
    image.finish()?;
    Ok(left_out)
}

/// Fails for an actor of which more than `bytes_max` must be read.
pub(crate) async fn live(
    owners: &dyn Owners,
    wanted: &[Wanted],
    bytes_max: usize,
    out: impl Write,
) -> Result<LeftOut> {
    let (mut image, mut left_out) = (Writer::new(out)?, LeftOut::default());
    for wanted in wanted {
        let mut fold = Fold::new(scratch(), wanted.0.clone());
        for name in &wanted.0 {
            read(owners, name, bytes_max, &mut fold).await?;
        }
        add(&mut image, &mut fold, wanted, &mut left_out)?;
    }
    image.finish()?;
    Ok(left_out)
}

async fn read(
    owners: &dyn Owners,
    name: &Name,
    bytes_max: usize,
    fold: &mut Fold<SpooledTempFile>,
) -> Result<()> {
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
                bail!(
                    "{name} has at least {bytes} bytes, at most {bytes_max} are allowed here: `clinch actors fork` has no limit"
                );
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
