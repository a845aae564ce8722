//! What the rows of an image file mean.
//!
//! Each actor begins with a row that has an empty key and its [`Identity`]. The image of a namespace has a [`Header`] before the first one.
//! Invariant: each row that an `Entries` returns was decoded.

use std::io::{Read, Seek, Write};

use anyhow::{Context as _, Result, ensure};
use bincode::{Decode, Encode};
use clinch_backup::image::{Reader, Writer};
use clinch_shard::images::{ActorCopy, Fold, Folded, Identity, Row, Summary};
use clinch_types::{Version, WallMs, codec};

use super::erased::Erasure;

const HEADER: &[u8] = b"namespace";
/// In images of earlier releases, this row follows those of an actor that has causes. It says nothing.
const HAS_CAUSES: &[u8] = b"~causes";

pub(super) const CHANGED: &str = "the image has changed while it was read";

/// The first row in the image of a namespace.
#[derive(Debug, Clone, Encode, Decode)]
pub struct Header {
    pub namespace: String,
    /// The time of its cut.
    pub at: WallMs,
    /// The highest version of its actors.
    pub(super) highest: Version,
}

impl Header {
    pub(super) fn write(&self, image: &mut Writer<impl Write>) -> Result<()> {
        Ok(image.push(HEADER, &codec::encode(self)?)?)
    }
}

/// Adds an actor to an image. Returns `false` if its state is damaged, or an import was replacing it.
pub(super) fn write_actor(image: &mut Writer<impl Write>, fold: &Fold, actor: &Folded) -> Result<bool> {
    let Some(mut rows) = fold.rows(actor)? else {
        return Ok(false);
    };
    let mut erasure = Erasure::of(
        &actor.identity.name,
        std::iter::from_fn(|| rows.row().transpose()),
    )?;
    let mut rows = fold
        .rows(actor)?
        .context("the rows of an actor cannot be read again")?;
    let erased = std::iter::from_fn(|| rows.row().transpose()).filter_map(|row| match &mut erasure {
        Some(erasure) => row.and_then(|row| erasure.apply(row)).transpose(),
        None => Some(row),
    });
    write_rows(image, &actor.identity, erased)?;
    Ok(true)
}

fn write_rows(
    image: &mut Writer<impl Write>,
    actor: &Identity,
    rows: impl Iterator<Item = std::io::Result<Row>>,
) -> Result<()> {
    image.push(&[], &codec::encode(actor)?)?;
    for row in rows {
        let (key, value) = row?;
        image.push(&key, &value)?;
    }
    Ok(())
}

/// Reads an image actor by actor. An error says what is wrong with the file.
pub(super) struct Entries<R> {
    reader: Reader<R>,
    next: Option<Row>,
    pub(super) header: Option<Header>,
}

impl<R: Read + Seek> Entries<R> {
    pub(super) fn new(mut file: R) -> Result<Self> {
        file.rewind()?;
        let mut entries = Self {
            reader: Reader::new(file)?,
            next: None,
            header: None,
        };
        entries.advance()?;
        if let Some((_, header)) = entries.take(|key| key == HEADER)? {
            entries.header =
                Some(codec::decode(&header).context("the name of its namespace cannot be read")?);
        }
        Ok(entries)
    }

    fn advance(&mut self) -> Result<Option<Row>> {
        let next = self
            .reader
            .row()?
            .map(|(key, value)| (key.to_vec(), value.to_vec()));
        Ok(std::mem::replace(&mut self.next, next))
    }

    fn take(&mut self, fits: impl Fn(&[u8]) -> bool) -> Result<Option<Row>> {
        match &self.next {
            Some((key, _)) if fits(key) => self.advance(),
            _ => Ok(None),
        }
    }

    /// Begins the next actor.
    pub(super) fn actor(&mut self) -> Result<Option<Summary>> {
        let Some((key, value)) = self.take(|_| true)? else {
            return Ok(None);
        };
        ensure!(
            key.is_empty(),
            "it has more than actors: use the release that has written it"
        );
        let identity: Identity = codec::decode(&value).context("the name of an actor cannot be read")?;
        Ok(Some(Summary::new(identity)))
    }

    /// The next row of that actor.
    pub(super) fn row(&mut self, actor: &mut Summary) -> Result<Option<Row>> {
        self.take(|key| key == HAS_CAUSES)?;
        let row = self.take(|key| !key.is_empty())?;
        match &row {
            Some((key, value)) => actor.add(key, value).map_err(anyhow::Error::msg)?,
            None => ensure!(
                actor.code.is_some() || actor.identity.is_destroyed(),
                "{} has no state",
                actor.identity.name
            ),
        }
        Ok(row)
    }

    /// Reads the next actor to its end.
    pub(super) fn summary(&mut self) -> Result<Option<Summary>> {
        let mut actor = self.actor()?;
        while let Some(actor) = &mut actor
            && self.row(actor)?.is_some()
        {}
        Ok(actor)
    }

    /// At the end, it stands for the whole file.
    pub(super) fn checksum(&self) -> u128 {
        self.reader.checksum()
    }
}

/// Reads an image with all rows of one actor at a time.
pub struct Copies<R>(Entries<R>);

impl<R: Read + Seek> Copies<R> {
    pub fn new(file: R) -> Result<Self> {
        Entries::new(file).map(Self)
    }

    pub fn actor(&mut self) -> Result<Option<(Summary, ActorCopy)>> {
        let Some(mut actor) = self.0.actor()? else {
            return Ok(None);
        };
        let copy = ActorCopy::read(actor.identity.name.clone(), || self.0.row(&mut actor))?;
        Ok(Some((actor, copy)))
    }

    /// Adds the image to another one, after a change of each actor that is not destroyed.
    pub fn write(
        mut self,
        image: &mut Writer<impl Write>,
        mut change: impl FnMut(&Summary, &mut ActorCopy) -> Result<()>,
    ) -> Result<()> {
        self.0.header.iter().try_for_each(|header| header.write(image))?;
        while let Some((actor, mut copy)) = self.actor()? {
            if !actor.identity.is_destroyed() {
                change(&actor, &mut copy)?;
            }
            write_rows(image, &actor.identity, copy.iter())?;
        }
        Ok(())
    }
}
