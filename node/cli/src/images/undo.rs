//! The files and commands that undo a replacement.
//!
//! While actors are replaced, the file is a *journal*: [`MAGIC`], and for each actor the time and a length (`u64`, little-endian), an image
//! of that length, and a byte with its fate. In the end it becomes one image.
//! Invariant: an actor is durable in the journal before it is replaced, and the import of a journal leaves out one that was not.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{Read as _, Seek as _, SeekFrom, Write};
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use anyhow::{Context as _, Result};
use clinch_backup::image::Writer;
use clinch_shard::images::{Fold, Name, Summary, unused_version};
use clinch_types::{Clock as _, WallMs};
use futures_util::future::BoxFuture;
use parking_lot::Mutex;

use super::{Gateway, NewFile};
use crate::exit::Outcome;
use crate::remote::Remote;
use crate::terminal::say;
use clinch_server::SystemClock;
use clinch_server::internal::images::edit::blocking;
use clinch_server::internal::images::export::{self, Export, Wanted};
use clinch_server::internal::images::file::Copies;
use clinch_server::internal::images::import::{Image, Undo};
use clinch_server::internal::images::scratch;

const MAGIC: [u8; 8] = *b"CLINCHU2";
/// That of release 0.1.3, which writes only the fate [`REPLACED`], and takes any other for that.
const MAGIC_OLD: [u8; 8] = *b"CLINCHUN";
/// The fates of an actor. If it is unknown or missing, the cluster tells.
const UNKNOWN: u8 = 0;
const REPLACED: u8 = 1;
const NOT_REPLACED: u8 = 2;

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
pub(super) struct Journal(Arc<Appender>);

struct Appender {
    file: File,
    /// Locked while an actor is appended.
    appending: Mutex<()>,
    /// The end of the last whole actor.
    end: AtomicU64,
    /// The same when the last sync began, unless it has failed. Locked during a sync, so that the actors that wait share the next one.
    synced: Mutex<Option<u64>>,
    /// Where the fates of the prepared actors are.
    fates: Mutex<BTreeMap<Wanted, u64>>,
}

impl Appender {
    /// Returns when the actor is durable.
    fn append(&self, present: &Fold, actor: Wanted) -> Result<()> {
        let mut one = scratch();
        let mut image = Export::new(&mut one)?;
        image.add(present, &actor)?;
        image.finish()?;
        let head = [SystemClock.wall().0, one.stream_position()?].map(u64::to_le_bytes);
        one.rewind()?;
        let earlier = self.fates.lock().remove(&actor);
        if let Some(fate) = earlier {
            self.file.write_all_at(&[NOT_REPLACED], fate)?;
        }
        let (mut file, appending) = (&self.file, self.appending.lock());
        // A write that has failed may have left a part of its actor.
        let start = self.end.load(Ordering::SeqCst);
        if file.stream_position()? != start {
            file.set_len(start)?;
            file.seek(SeekFrom::Start(start))?;
        }
        std::io::copy(
            &mut head.as_flattened().chain(one).chain(&[UNKNOWN][..]),
            &mut file,
        )?;
        let end = file.stream_position()?;
        self.end.store(end, Ordering::SeqCst);
        drop(appending);
        self.fates.lock().insert(actor, end - 1);
        let mut synced = self.synced.lock();
        if (*synced).context("an earlier sync of the undo file has failed")? < end {
            let written = self.end.load(Ordering::SeqCst);
            *synced = None;
            file.sync_all()?;
            *synced = Some(written);
        }
        Ok(())
    }
}

impl Journal {
    pub(super) fn create(path: &Path) -> Outcome<Self> {
        let mut new = NewFile::create(path)?;
        new.file.write_all(&MAGIC)?;
        let file = new.file.as_file().try_clone()?;
        new.keep()?;
        Ok(Self(Arc::new(Appender {
            file,
            appending: Mutex::default(),
            end: AtomicU64::new(MAGIC.len() as u64),
            synced: Mutex::new(Some(0)),
            fates: Mutex::default(),
        })))
    }

    pub(super) fn is_in(file: &File) -> bool {
        let mut magic = [0; 8];
        file.read_exact_at(&mut magic, 0).is_ok() && [MAGIC, MAGIC_OLD].contains(&magic)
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
            let mut fate = Vec::new();
            (&file).take(1).read_to_end(&mut fate)?;
            if let Some(actor) = Image::open(&mut one)?.actors.first()
                && fate != [NOT_REPLACED]
                && (fate == [REPLACED] || was_replaced(gateway, actor, WallMs(time)).await?)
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
    fn prepare<'a>(&'a self, present: Fold, actor: &'a Wanted) -> BoxFuture<'a, Result<Fold>> {
        let (journal, actor) = (self.0.clone(), actor.clone());
        Box::pin(blocking(move || {
            journal.append(&present, actor).map(|()| present)
        }))
    }

    fn keep(&self, _: &Fold, actor: &Wanted, is_certain: bool) -> Result<()> {
        let fate = self
            .0
            .fates
            .lock()
            .remove(actor)
            .context("the actor is not in the journal")?;
        if is_certain {
            self.0.file.write_all_at(&[REPLACED], fate)?;
        }
        Ok(())
    }
}
