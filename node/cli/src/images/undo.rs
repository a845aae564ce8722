//! The files and commands that undo a replacement.
//!
//! While actors are replaced, the file is a *journal*: `CLINCHUN`, and for each actor the time and a length (`u64`, little-endian), an image
//! of that length, and one more byte once the actor is replaced. In the end it becomes one image.
//! Invariant: an actor is durable in the journal before it is replaced, and the import of a journal leaves out one that was not.

use std::fs::File;
use std::io::{Read as _, Seek as _, SeekFrom, Write};
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};

use anyhow::Result;
use clinch_backup::image::Writer;
use clinch_shard::images::{Fold, Name, Summary, unused_version};
use clinch_types::{Clock as _, WallMs};
use futures_util::future::BoxFuture;

use super::edit::blocking;
use super::{Gateway, NewFile};
use crate::exit::Outcome;
use crate::remote::Remote;
use crate::terminal::say;
use clinch_server::SystemClock;
use clinch_server::internal::images::export::{self, Export, Wanted};
use clinch_server::internal::images::file::Copies;
use clinch_server::internal::images::import::{Image, Undo};
use clinch_server::internal::images::scratch;

const MAGIC: [u8; 8] = *b"CLINCHUN";

#[derive(Debug, Default, clap::Args)]
pub(crate) struct UndoTo {
    /// File for the data that are replaced [default: undo-TIME.EXTENSION]
    #[arg(long, value_name = "FILE")]
    undo_to: Option<PathBuf>,
}

impl UndoTo {
    /// The file of the flag, if it exists.
    pub(super) fn existing(&self) -> Option<&Path> {
        self.undo_to.as_deref().filter(|path| path.exists())
    }

    /// A file that can be created. By default it is in this folder, or else in `TMPDIR`.
    pub(super) fn path(&self, ending: &str) -> Outcome<PathBuf> {
        let checked = |path: PathBuf| NewFile::create(&path).map(|_| Path::new(".").join(&path));
        // Commands may run side by side.
        let name = format!("undo-{}-{}.{ending}", SystemClock.wall().0, std::process::id());
        match self.undo_to.clone() {
            Some(path) => checked(path),
            None => checked(name.clone().into()).or_else(|_| checked(std::env::temp_dir().join(name))),
        }
    }

    /// The same for a command that also works without an undo, as in a read-only container.
    pub(super) fn path_if_possible(&self, ending: &str) -> Outcome<Option<PathBuf>> {
        match self.path(ending) {
            Err(_) if self.undo_to.is_none() => {
                say(
                    "warning: no undo is kept, because neither this folder nor TMPDIR is writable. --undo-to names another place",
                );
                Ok(None)
            }
            path => path.map(Some),
        }
    }

    /// Writes the whole file if there is a place for it, and returns its name.
    pub(crate) fn write(&self, ending: &str, bytes: &[u8]) -> Outcome<Option<String>> {
        let Some(path) = self.path_if_possible(ending)? else {
            return Ok(None);
        };
        let mut new = NewFile::create(&path)?;
        new.file.write_all(bytes)?;
        new.keep().map(|()| Some(path.display().to_string()))
    }
}

/// A command for the same gateway.
pub(super) fn command(remote: &Remote, words: &[&str]) -> String {
    let all = [&["clinch"], words, &remote.address_flags()].concat();
    Vec::from_iter(all.into_iter().map(for_shell)).join(" ")
}

/// A subcommand of `clinch actors` for one actor.
pub(crate) fn for_actor(remote: &Remote, words: &[&str], actor: &Name) -> String {
    let start = command(
        remote,
        &[&["actors"], words, &["--namespace", &actor.namespace]].concat(),
    );
    let key = actor.key.components().iter().map(|part| for_shell(part));
    Vec::from_iter(
        [start, "--".to_owned(), for_shell(&actor.actor_type)]
            .into_iter()
            .chain(key),
    )
    .join(" ")
}

pub(crate) fn for_shell(word: &str) -> String {
    match !word.is_empty()
        && word
            .chars()
            .all(|c| c.is_ascii_alphanumeric() || "-_./:".contains(c))
    {
        true => word.to_owned(),
        false => format!("'{}'", word.replace('\'', r"'\''")),
    }
}

/// See the module.
pub(super) struct Journal {
    file: File,
    /// The end of the last actor that is replaced.
    end: u64,
}

impl Journal {
    pub(super) fn create(path: &Path) -> Outcome<Self> {
        let mut new = NewFile::create(path)?;
        new.file.write_all(&MAGIC)?;
        let file = new.file.as_file().try_clone()?;
        new.keep()?;
        Ok(Self {
            file,
            end: MAGIC.len() as u64,
        })
    }

    pub(super) fn is_in(file: &File) -> bool {
        let mut magic = [0; 8];
        file.read_exact_at(&mut magic, 0).is_ok() && magic == MAGIC
    }

    /// Writes the image of the actors that were replaced.
    pub(super) async fn read(gateway: &Gateway, mut file: File, out: impl Write) -> Result<()> {
        let (mut all, len) = (Writer::new(out)?, file.metadata()?.len());
        file.seek(SeekFrom::Start(MAGIC.len() as u64))?;
        while len - file.stream_position()? >= 16 {
            let (mut head, mut one) = ([[0; 8]; 2], scratch());
            file.read_exact(head.as_flattened_mut())?;
            let [time, bytes] = head.map(u64::from_le_bytes);
            if std::io::copy(&mut (&file).take(bytes), &mut one)? < bytes {
                break;
            }
            let is_certain = file.read(&mut [0])? == 1;
            if let Some(actor) = Image::open(&mut one)?.actors.first()
                && (is_certain || was_replaced(gateway, actor, WallMs(time)).await?)
            {
                Copies::new(one)?.write(&mut all, |_, _| Ok(()))?;
            }
        }
        Ok(all.finish()?)
    }
}

/// An import raises the version to the microseconds of its time, which turns alone do not come near.
async fn was_replaced(gateway: &Gateway, old: &Summary, at: WallMs) -> Result<bool> {
    let mut file = scratch();
    export::live(
        gateway,
        &[Wanted::exactly(old.identity.name.clone())],
        usize::MAX,
        &mut file,
    )
    .await?;
    let half_way = old.version.0.midpoint(unused_version(old.version, at).0);
    Ok(Image::open(file)?
        .actors
        .first()
        .is_none_or(|now| now.identity.id != old.identity.id || now.version.0 > half_way))
}

impl Undo for Journal {
    fn prepare<'a>(&'a mut self, present: Fold, actor: &'a Wanted) -> BoxFuture<'a, Result<Fold>> {
        let (file, end, actor) = (self.file.try_clone(), self.end, actor.clone());
        Box::pin(blocking(move || {
            let (mut file, mut one) = (file?, scratch());
            let mut image = Export::new(&mut one)?;
            image.add(&present, &actor)?;
            image.finish()?;
            file.set_len(end)?;
            file.seek(SeekFrom::Start(end))?;
            file.write_all(
                [SystemClock.wall().0, one.stream_position()?]
                    .map(u64::to_le_bytes)
                    .as_flattened(),
            )?;
            one.rewind()?;
            std::io::copy(&mut one, &mut file)?;
            file.sync_all()?;
            Ok(present)
        }))
    }

    fn keep(&mut self, _: &Fold, _: &Wanted, is_certain: bool) -> Result<()> {
        if is_certain {
            self.file.write_all(&[1])?;
            self.end = self.file.stream_position()?;
        }
        Ok(())
    }
}
