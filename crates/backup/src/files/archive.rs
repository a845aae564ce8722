//! The backup in a target: finds its cuts, and reads and checks their files.
//!
//! Not here: adding a cut, and deleting old ones (`take`); the check of all cuts (`verify`).

use std::collections::BTreeMap;
use std::io;

use bytes::Bytes;
use clinch_types::WallMs;
use futures_util::{Stream, StreamExt as _, stream};

use super::data;
use super::manifest::Manifest;
use crate::target::{Listed, Target};
use crate::{Error, Event, Report, time};

/// Reads or deletions that are in flight at the same time. Most files are small, so round trips decide how long they take.
pub(crate) const REQUESTS_MAX: usize = 32;
/// Files that are read ahead where memory matters more.
const AHEAD: usize = 4;

/// The writes of one file.
type Writes = Result<Vec<u8>, Error>;

/// The backup in a target.
#[derive(Clone, Copy)]
pub struct Archive<'a>(&'a dyn Target);

impl<'a> Archive<'a> {
    /// Reads nothing yet.
    pub fn new(target: &'a dyn Target) -> Self {
        Self(target)
    }

    /// The whole name of a file, for people.
    pub(crate) fn path(self, name: &str) -> String {
        format!("{}/{name}", self.0.to_string().trim_end_matches('/'))
    }

    fn damaged(self, name: &str, problem: impl Into<String>) -> Error {
        let (file, problem) = (self.path(name), problem.into());
        Error::Damaged { file, problem }
    }

    fn failed(self, what: &str, name: &str, error: &io::Error) -> Error {
        Error::Target(format!("{} cannot be {what}: {error}", self.path(name)))
    }

    async fn get(self, name: &str) -> Result<Bytes, Error> {
        self.0.get(name).await.map_err(|error| match error.kind() {
            io::ErrorKind::NotFound => self.damaged(name, "is missing"),
            io::ErrorKind::FileTooLarge => self.damaged(name, "is longer than any file of a backup"),
            _ => self.failed("read", name, &error),
        })
    }

    pub(crate) async fn list(self, folder: &str) -> Result<Vec<Listed>, Error> {
        let listed = self.0.list(folder).await;
        listed.map_err(|error| self.failed("listed", folder, &error))
    }

    pub(crate) async fn check_creation(self) -> Result<Option<String>, Error> {
        let checked = self.0.check_creation().await;
        checked.map_err(|error| Error::Target(format!("{} cannot be written: {error}", self.0)))
    }

    /// Stores a file. Returns `false` if another file has its name.
    pub(crate) async fn create(self, name: &str, bytes: Bytes) -> Result<bool, Error> {
        match self.0.create(name, bytes.clone()).await {
            Ok(()) => Ok(true),
            // A target may have repeated a request whose answer was lost.
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => Ok(self.get(name).await? == bytes),
            Err(error) => Err(self.failed("written", name, &error)),
        }
    }

    pub(crate) async fn delete(self, name: &str) -> Result<(), Error> {
        let deleted = self.0.delete(name).await;
        deleted.map_err(|error| self.failed("deleted", name, &error))
    }

    /// The numbers of all cuts, the oldest first.
    pub(crate) async fn numbers(self) -> Result<Vec<u64>, Error> {
        let number_of = |file: Listed| {
            let number = file
                .name
                .strip_prefix("cuts/")?
                .strip_suffix(".json")?
                .parse()
                .ok()?;
            (file.name == Manifest::file(number)).then_some(number)
        };
        let mut numbers: Vec<u64> = self
            .list("cuts")
            .await?
            .into_iter()
            .filter_map(number_of)
            .collect();
        numbers.sort_unstable();
        Ok(numbers)
    }

    /// Whether the target has a cut.
    ///
    /// # Errors
    /// When it cannot be read.
    pub async fn has_cuts(self) -> Result<bool, Error> {
        Ok(!self.numbers().await?.is_empty())
    }

    /// The numbers of all cuts, the oldest first. There is at least one.
    ///
    /// # Errors
    /// When the target cannot be read, or has no cut.
    pub async fn cuts(self) -> Result<Vec<u64>, Error> {
        let numbers = self.numbers().await?;
        if !numbers.is_empty() {
            return Ok(numbers);
        }
        Err(Error::Refused(if self.list("shards").await?.is_empty() {
            let (target, first) = (self.0, Manifest::file(1));
            format!(
                "{target} has no backup: it has no file such as {first}. Give what `clinch backup --to` was given"
            )
        } else {
            let (target, first) = (self.0, self.path(&Manifest::file(1)));
            format!(
                "{target} has no complete backup: a file such as {first} is missing. `clinch backup` was interrupted, or the copy is incomplete"
            )
        }))
    }

    /// The manifest of a cut.
    ///
    /// # Errors
    /// When it cannot be read, or is damaged.
    pub async fn manifest(self, number: u64) -> Result<Manifest, Error> {
        let name = Manifest::file(number);
        match Manifest::decode(&self.get(&name).await?) {
            Ok(manifest) if manifest.number == number => Ok(manifest),
            Ok(other) => Err(self.damaged(&name, format!("was written as {}", Manifest::file(other.number)))),
            Err(problem) => Err(self.damaged(&name, problem)),
        }
    }

    /// The manifests of these cuts, in their order. Several are read at a time.
    pub fn manifests(self, numbers: Vec<u64>) -> impl Stream<Item = (u64, Result<Manifest, Error>)> + 'a {
        let read = move |number: u64| async move { (number, self.manifest(number).await) };
        stream::iter(numbers).map(read).buffered(REQUESTS_MAX)
    }

    /// Whether a cut was deleted since it was listed. Its manifest is deleted before its files.
    ///
    /// # Errors
    /// When the target cannot be read.
    pub async fn has_deleted(self, number: u64) -> Result<bool, Error> {
        let name = Manifest::file(number);
        match self.0.get(&name).await {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(true),
            Err(error) if error.kind() != io::ErrorKind::FileTooLarge => {
                Err(self.failed("read", &name, &error))
            }
            _ => Ok(false),
        }
    }

    /// The last cut that is not later than `at`. Without a time, the newest one.
    ///
    /// # Errors
    /// When there is none, or when a damaged manifest may be that one.
    pub async fn find(self, at: Option<WallMs>) -> Result<Manifest, Error> {
        let numbers = self.cuts().await?;
        let Some(at) = at else {
            return self.manifest(numbers[numbers.len() - 1]).await;
        };
        // The cuts before `low` are not later, and those from `high` on are.
        let (mut low, mut high, mut found, mut first) = (0, numbers.len(), None, None);
        while low < high {
            match self.readable(&numbers, low..high).await {
                Ok((index, manifest)) if manifest.at <= at => (low, found) = (index + 1, Some(manifest)),
                Ok((index, manifest)) => (high, first) = (index, Some(manifest.at)),
                // Times grow, so no later cut has this time, too.
                Err(_) if found.as_ref().is_some_and(|found| found.at == at) => break,
                Err(error) => return Err(error),
            }
        }
        found.ok_or_else(|| {
            let (target, at, first) = (self.0, time::show(at), time::show(first.unwrap_or_default()));
            Error::Refused(format!(
                "{target} has no cut at or before {at}: its oldest cut is of {first}. `clinch backup ls` lists them"
            ))
        })
    }

    /// The newest cut after this one. Cuts with a damaged manifest are passed over, and reported.
    ///
    /// # Errors
    /// When the target cannot be read.
    pub async fn newest_after(self, cut: u64, report: Report<'_>) -> Result<Option<Manifest>, Error> {
        let numbers = self.numbers().await?;
        for number in numbers.into_iter().rev().take_while(|number| *number > cut) {
            match self.manifest(number).await {
                Err(error @ Error::Damaged { .. }) => report(Event::Note(format!(
                    "warning: {error}. If it alone knows that a token or a client is revoked, revoke that again"
                ))),
                other => return other.map(Some),
            }
        }
        Ok(None)
    }

    /// The first manifest that is not damaged, from the middle of a range on. The range must not be empty.
    async fn readable(
        self,
        numbers: &[u64],
        range: std::ops::Range<usize>,
    ) -> Result<(usize, Manifest), Error> {
        let middle = range.start.midpoint(range.end);
        let mut read = self
            .manifest(numbers[middle])
            .await
            .map(|manifest| (middle, manifest));
        for index in (middle + 1..range.end).chain((range.start..middle).rev()) {
            if !matches!(read, Err(Error::Damaged { .. })) {
                break;
            }
            read = self
                .manifest(numbers[index])
                .await
                .map(|manifest| (index, manifest));
        }
        read
    }

    /// The writes of these files, in their order, each with the name and the length of its file.
    pub(crate) fn read(
        self,
        cluster: &'a str,
        names: impl Iterator<Item = String> + 'a,
        at_once: usize,
    ) -> impl Stream<Item = (String, Result<(Vec<u8>, u64), Error>)> + 'a {
        let read = move |name: String| async move { (self.get(&name).await, name) };
        // Files wait in their compressed form.
        let decode = move |(file, name): (Result<Bytes, Error>, String)| {
            let rows = file.and_then(|file| {
                let rows =
                    data::decode(cluster, &name, &file).map_err(|problem| self.damaged(&name, problem))?;
                Ok((rows, file.len() as u64))
            });
            (name, rows)
        };
        stream::iter(names).map(read).buffered(at_once).map(decode)
    }

    /// Reads all files of one cut.
    ///
    /// # Errors
    /// The first file that is damaged, or cannot be read.
    pub async fn check(self, cut: &Manifest, report: Report<'_>) -> Result<(), Error> {
        let mut done = 0;
        let names: Vec<String> = cut.shards.iter().flat_map(|shard| shard.names()).collect();
        let mut files = Archive(self.0).read(&cut.cluster, names.into_iter(), REQUESTS_MAX);
        while let Some((_, file)) = files.next().await {
            done += file?.1;
            report(Event::Checking(done, cut.bytes()));
        }
        Ok(())
    }

    /// Reads the files that a cut needs, and an earlier one does not. The error is the first one that is damaged.
    pub(crate) async fn check_added(self, earlier: &Manifest, cut: &Manifest) -> Result<(), Error> {
        let had = earlier.runs().map(|(shard, run)| (run.prefix(shard), run.files));
        let had: BTreeMap<String, u32> = had.collect();
        let added = cut.runs().flat_map(|(shard, run)| {
            let first = had.get(&run.prefix(shard)).map_or(1, |files| files + 1);
            (first..=run.files).map(move |file| run.name(shard, file))
        });
        let names: Vec<String> = added.collect();
        let mut files = Archive(self.0).read(&cut.cluster, names.into_iter(), REQUESTS_MAX);
        while let Some((_, file)) = files.next().await {
            file?;
        }
        Ok(())
    }

    /// The [writes](crate::rows) of one shard file by file, after so many files. A stream that is not polled reads nothing.
    pub fn writes_after(
        self,
        cut: &'a Manifest,
        shard: clinch_types::ShardId,
        mut skipped: usize,
    ) -> impl Stream<Item = Writes> + 'a {
        let mut names = Vec::new();
        for run in cut.runs_of(shard) {
            names.extend((1..=run.files).skip(skipped).map(|file| run.name(shard, file)));
            skipped = skipped.saturating_sub(run.files as usize);
        }
        let files = self.read(&cut.cluster, names.into_iter(), AHEAD);
        files.map(|(_, file)| file.map(|(writes, _)| writes))
    }
}
