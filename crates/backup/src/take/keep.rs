//! Deletes old cuts, and the files that no cut needs.
//!
//! Invariant: a manifest is deleted before its files, and the newest one never. A run that has left the manifests never returns. The
//! last cut that can be restored is not deleted.

use std::collections::{BTreeSet, VecDeque};
use std::time::Duration;

use tokio::time::Instant;

use super::BackupOptions;
use crate::{Archive, Error, Event, Manifest, Report};

/// A file that no cut has named is spared for this time before the oldest cut: another command may still need it.
const SPARED: Duration = Duration::from_secs(24 * 3600);
/// How often all files are listed, to find such files.
const SWEEP_EVERY: Duration = Duration::from_secs(3600);

/// The cut that takes the place of a deleted one.
#[derive(PartialEq)]
enum Intact {
    Next,
    /// The cuts before it need no further check.
    Newest,
}

/// What `--keep` does.
pub(super) struct Keep<'a> {
    archive: Archive<'a>,
    options: &'a BackupOptions<'a>,
    report: Report<'a>,
    swept: Option<Instant>,
    /// Whether the user knows that the last cut with a region stays.
    has_said: bool,
}

impl<'a> Keep<'a> {
    pub(super) fn new(archive: Archive<'a>, options: &'a BackupOptions<'a>, report: Report<'a>) -> Self {
        Self {
            archive,
            options,
            report,
            swept: None,
            has_said: false,
        }
    }

    /// Deletes what was too old at the last cut. A full target could not take the next one. Returns `false` if the last cut turns out
    /// to be damaged.
    pub(super) async fn make_room(
        &mut self,
        numbers: &mut VecDeque<u64>,
        last: &Manifest,
    ) -> Result<bool, Error> {
        let deleted = self.delete_old(numbers, last).await;
        self.swept = None;
        if let Err(error @ Error::Damaged { .. }) = deleted {
            (self.report)(Event::Note(format!("all shards are read again: {error}")));
            return Ok(false);
        }
        deleted.map(|()| true)
    }

    /// Deletes what is too old after a new cut.
    pub(super) async fn after(&mut self, numbers: &mut VecDeque<u64>, new: &Manifest) -> Result<(), Error> {
        self.delete_old(numbers, new).await.map_err(|error| match error {
            Error::Damaged { file, problem } => {
                let problem = format!(
                    "{problem}. Cut {} needs it, so an old cut is not deleted. Run the command again: it then reads all shards",
                    new.number
                );
                Error::Damaged { file, problem }
            }
            other => other,
        })
    }

    /// Deletes the cuts that are too old, and takes their numbers from the list. [`Error::Damaged`] names a file of the newest cut.
    async fn delete_old(&mut self, numbers: &mut VecDeque<u64>, newest: &Manifest) -> Result<(), Error> {
        let Some(keep) = self.options.keep else {
            return Ok(());
        };
        let oldest_kept = newest.at.min(self.options.clock.wall()).before(keep);
        let (mut oldest, mut deleted) = (self.oldest(numbers, newest).await?, 0);
        let mut checked = Ok(Intact::Next);
        while oldest.number != newest.number && oldest.at < oldest_kept {
            numbers.pop_front();
            let next = self.oldest(numbers, newest).await?;
            let is_spared = self.has_last_of_region(&oldest, &next);
            if !is_spared && checked == Ok(Intact::Next) {
                checked = self.replacement(&oldest, &next, newest).await;
            }
            if is_spared || checked.is_err() {
                numbers.push_front(oldest.number);
                break;
            }
            self.archive.delete(&Manifest::file(oldest.number)).await?;
            let needed = prefixes(&next);
            for (shard, run) in oldest.runs() {
                if !needed.contains(&run.prefix(shard)) {
                    for file in 1..=run.files {
                        self.archive.delete(&run.name(shard, file)).await?;
                    }
                }
            }
            (oldest, deleted) = (next, deleted + 1);
        }
        if deleted > 0 {
            (self.report)(Event::Deleted(deleted));
        }
        checked?;
        if self.swept.is_none_or(|at| at.elapsed() >= SWEEP_EVERY) {
            self.swept = Some(Instant::now());
            self.sweep(&oldest, newest).await?;
        }
        Ok(())
    }

    /// A later cut that can be restored if the oldest one can.
    async fn replacement(
        &self,
        oldest: &Manifest,
        next: &Manifest,
        newest: &Manifest,
    ) -> Result<Intact, Error> {
        match self.archive.check_added(oldest, next).await {
            Err(Error::Damaged { .. }) => self
                .archive
                .check_added(oldest, newest)
                .await
                .map(|()| Intact::Newest),
            other => other.map(|()| Intact::Next),
        }
    }

    /// Whether a cut has a region that the next one lacks, and that this command leaves out. It may be all that is left of the region.
    fn has_last_of_region(&mut self, cut: &Manifest, next: &Manifest) -> bool {
        let has = |cut: &Manifest, name: &str| {
            let mut regions = cut.regions.iter();
            regions.any(|region| region.name == name && !region.is_left_out)
        };
        let mut left_out = self.options.without.iter();
        let Some(name) = left_out.find(|name| has(cut, name) && !has(next, name)) else {
            return false;
        };
        if !std::mem::replace(&mut self.has_said, true) {
            (self.report)(Event::Note(format!(
                "cut {} and all later ones stay, because it is the last with region {name}: give another target, or give the region up \
                 and run the command without `--without-region`",
                cut.number
            )));
        }
        true
    }

    /// The oldest cut of the list. Damaged ones are taken from the list, and stay in the target.
    async fn oldest(&self, numbers: &mut VecDeque<u64>, newest: &Manifest) -> Result<Manifest, Error> {
        while let Some(&number) = numbers.front().filter(|number| **number != newest.number) {
            match self.archive.manifest(number).await {
                Err(error @ Error::Damaged { .. }) => {
                    (self.report)(Event::Note(format!("an old cut is not deleted: {error}")));
                }
                other => return other,
            }
            numbers.pop_front();
        }
        Ok(newest.clone())
    }

    /// Deletes what interrupted commands have left. The files of later cuts are not much older than the oldest cut.
    async fn sweep(&self, oldest: &Manifest, newest: &Manifest) -> Result<(), Error> {
        let needed = &prefixes(oldest) | &prefixes(newest);
        let own = format!("/{:016x}", self.options.random);
        let before = oldest.at.min(self.options.clock.wall()).before(SPARED);
        for file in self.archive.list("shards").await? {
            let run = file
                .name
                .strip_suffix(".bin")
                .and_then(|name| name.rsplit_once('-'));
            let is_left = match run {
                Some((prefix, _)) => !needed.contains(prefix) && !prefix.contains(&own),
                None => file.name.contains("/.tmp"),
            };
            if is_left && file.written < before {
                self.archive.delete(&file.name).await?;
            }
        }
        Ok(())
    }
}

fn prefixes(cut: &Manifest) -> BTreeSet<String> {
    cut.runs().map(|(shard, run)| run.prefix(shard)).collect()
}
