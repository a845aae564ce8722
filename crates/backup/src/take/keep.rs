//! Deletes old cuts, and the files that no cut needs, while new cuts are stored.
//!
//! Invariant: a manifest is deleted before its files, and the newest one never. A run that has left the manifests never returns. The
//! last cut that can be restored is not deleted.
//! Not here: which cuts are old (`retention`).

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use clinch_types::WallMs;
use futures_util::{StreamExt as _, future};
use tokio::sync::watch;
use tokio::time::Instant;

use super::BackupOptions;
use super::retention::{self, Summary};
use crate::files::archive::REQUESTS_MAX;
use crate::{Archive, Error, Event, Manifest, Report};

/// A file that no cut has named is spared for this time before the oldest cut: another command may still need it.
pub(super) const SPARED: Duration = Duration::from_secs(24 * 3600);
/// How often all files are listed, to find such files.
const SWEEP_EVERY: Duration = Duration::from_secs(3600);
/// After a failure, `--follow` deletes nothing for a time that doubles from the first of these to the second.
const BACKOFF_MIN: Duration = Duration::from_secs(1);
const BACKOFF_MAX: Duration = Duration::from_secs(600);

/// What `--keep` and `--thin` do.
pub(super) struct Keep<'a> {
    archive: Archive<'a>,
    options: &'a BackupOptions<'a>,
    report: Report<'a>,
    /// The cuts in the target, without the damaged ones. `None` until the manifest was read.
    cuts: BTreeMap<u64, Option<Summary>>,
    swept: Option<Instant>,
    /// Whether the user knows that the last cut with a region stays.
    has_said: bool,
}

/// One pass over the old cuts.
struct Pass<'a> {
    newest: &'a Manifest,
    /// Whether the newest cut can be restored if any of the remaining ones can.
    is_newest_checked: bool,
    deleted_cuts: usize,
    /// The deletions that have failed.
    failures: Vec<Error>,
}

impl Pass<'_> {
    /// A few locked files do not keep all others. A target that refuses many is not asked for the rest.
    fn gives_up(&self) -> bool {
        self.failures.len() >= REQUESTS_MAX
    }
}

impl<'a> Keep<'a> {
    pub(super) fn new(
        archive: Archive<'a>,
        options: &'a BackupOptions<'a>,
        report: Report<'a>,
        numbers: &[u64],
    ) -> Self {
        let cuts = numbers.iter().map(|number| (*number, None)).collect();
        Self {
            archive,
            options,
            report,
            cuts,
            swept: None,
            has_said: false,
        }
    }

    /// Deletes what was too old at the last cut: a full target could not take the next one. Returns a damaged file of the last cut, if
    /// it finds one. Other failures are left to the pass after the next cut.
    pub(super) async fn make_room(&mut self, last: &Manifest) -> Option<Error> {
        let deleted = self.delete_old(last).await;
        self.swept = None;
        deleted
            .err()
            .filter(|error| matches!(error, Error::Damaged { .. }))
    }

    /// Deletes what is too old after each new cut, until no more come.
    pub(super) async fn follow(mut self, mut stored: watch::Receiver<Option<Manifest>>) -> Result<(), Error> {
        let mut backoff = BACKOFF_MIN;
        while stored.changed().await.is_ok() {
            let Some(new) = stored.borrow_and_update().clone() else {
                continue;
            };
            let number = new.number;
            match self.delete_old(&new).await {
                Ok(()) => backoff = BACKOFF_MIN,
                Err(Error::Damaged { file, problem }) => {
                    let problem = format!(
                        "{problem}. Cut {number} needs it, so an old cut is not deleted. Run the command again: it then reads all shards"
                    );
                    return Err(Error::Damaged { file, problem });
                }
                Err(error) => {
                    let problem = format!("cut {number} is stored, but old files remain: {error}");
                    if !self.options.follows {
                        return Err(Error::Target(problem));
                    }
                    (self.report)(Event::Note(format!("warning: {problem}")));
                    tokio::time::sleep(backoff).await;
                    backoff = BACKOFF_MAX.min(backoff * 2);
                }
            }
        }
        Ok(())
    }

    /// Makes one pass. [`Error::Damaged`] names a file of the newest cut.
    async fn delete_old(&mut self, newest: &Manifest) -> Result<(), Error> {
        let Some(age_min) = retention::age_min(self.options) else {
            return Ok(());
        };
        // Several cuts may have been stored during the pass before.
        let known = self.cuts.last_key_value().map_or(0, |(number, _)| *number);
        self.cuts
            .extend((known..newest.number).skip(1).map(|number| (number, None)));
        self.cuts.insert(newest.number, Some(Summary::of(newest)));
        let mut pass = Pass {
            newest,
            is_newest_checked: false,
            deleted_cuts: 0,
            failures: Vec::new(),
        };
        let deleted = self.delete_chosen(age_min, &mut pass).await;
        if pass.deleted_cuts > 0 {
            (self.report)(Event::Deleted(pass.deleted_cuts));
        }
        deleted?;
        if !pass.gives_up() && self.swept.is_none_or(|at| at.elapsed() >= SWEEP_EVERY) {
            self.swept = Some(Instant::now());
            self.sweep(&mut pass).await?;
        }
        pass.failures.into_iter().next().map_or(Ok(()), Err)
    }

    async fn delete_chosen(&mut self, age_min: Duration, pass: &mut Pass<'_>) -> Result<(), Error> {
        let now = pass.newest.at.min(self.options.clock.wall());
        'choice: loop {
            self.read_until(now.before(age_min)).await?;
            let known: Vec<&Summary> = self.cuts.values().map_while(Option::as_ref).collect();
            let choice = retention::choose(self.options, now, &known);
            if let Some((cut, name)) = choice.last_of_region
                && !std::mem::replace(&mut self.has_said, true)
            {
                (self.report)(Event::Note(format!(
                    "`--keep` spares cut {cut} and all later ones, because it is the last with region {name}: give another target, or \
                     give the region up and run the command without `--without-region`"
                )));
            }
            for group in choice.groups {
                for batch in group.chunks(REQUESTS_MAX) {
                    if !pass.gives_up() && !self.delete_cuts(batch, pass).await? {
                        continue 'choice;
                    }
                }
            }
            return Ok(());
        }
    }

    /// Reads the manifests that are not known yet, up to the first one at or after a time.
    async fn read_until(&mut self, time: WallMs) -> Result<(), Error> {
        let mut from = 0;
        loop {
            let cuts = self.cuts.range(from..);
            let unknown: Vec<u64> = cuts
                .take_while(|(_, cut)| cut.as_ref().is_none_or(|cut| cut.at < time))
                .filter_map(|(number, cut)| cut.is_none().then_some(*number))
                .take(REQUESTS_MAX)
                .collect();
            let Some(first) = unknown.first() else {
                return Ok(());
            };
            from = *first;
            self.read(unknown).await?;
        }
    }

    /// Reads manifests. Damaged ones are taken from the list, and stay in the target.
    async fn read(&mut self, numbers: Vec<u64>) -> Result<BTreeMap<u64, Manifest>, Error> {
        let (mut manifests, mut read) = (self.archive.manifests(numbers), BTreeMap::new());
        while let Some((number, cut)) = manifests.next().await {
            match cut {
                Ok(cut) => {
                    self.cuts.insert(number, Some(Summary::of(&cut)));
                    read.insert(number, cut);
                }
                Err(error @ Error::Damaged { .. }) => {
                    (self.report)(Event::Note(format!("an old cut is not deleted: {error}")));
                    self.cuts.remove(&number);
                }
                Err(error) => return Err(error),
            }
        }
        Ok(read)
    }

    /// Deletes neighbouring cuts. Returns `false`, and deletes nothing, if a manifest on which the choice rests is damaged by now.
    async fn delete_cuts(&mut self, numbers: &[u64], pass: &mut Pass<'_>) -> Result<bool, Error> {
        let before = self.cuts.range(..numbers[0]).next_back();
        let wanted: Vec<u64> = before
            .into_iter()
            .chain(self.cuts.range(numbers[0]..).take(numbers.len() + 1))
            .map(|(number, _)| *number)
            .collect();
        let mut cuts = self.read(wanted.clone()).await?;
        if cuts.len() < wanted.len() {
            return Ok(false);
        }
        // A file that the first and a later cut share is in all cuts between them. So the later one can be restored if one of these can.
        let (first, next) = (&cuts[&numbers[0]], &cuts[&wanted[wanted.len() - 1]]);
        if !pass.is_newest_checked {
            match self.archive.check_added(first, next).await {
                Err(Error::Damaged { .. }) => {
                    self.archive.check_added(first, pass.newest).await?;
                    pass.is_newest_checked = true;
                }
                other => other?,
            }
        }
        let names = numbers.iter().copied().map(Manifest::file).collect();
        let mut deleted = Vec::new();
        for index in self.delete_files(names, pass).await {
            self.cuts.remove(&numbers[index]);
            deleted.extend(cuts.remove(&numbers[index]));
        }
        pass.deleted_cuts += deleted.len();
        self.delete_files(unneeded(&deleted, &cuts), pass).await;
        Ok(true)
    }

    /// Returns the indexes of the files that are gone.
    async fn delete_files(&self, names: Vec<String>, pass: &mut Pass<'_>) -> Vec<usize> {
        let (mut gone, mut indexes) = (Vec::new(), 0..);
        for batch in names.chunks(REQUESTS_MAX) {
            let deletions = future::join_all(batch.iter().map(|name| self.archive.delete(name)));
            let had = gone.len();
            for (outcome, index) in deletions.await.into_iter().zip(&mut indexes) {
                match outcome {
                    Ok(()) => gone.push(index),
                    Err(error) => pass.failures.push(error),
                }
            }
            if gone.len() == had {
                break;
            }
        }
        gone
    }

    /// Deletes what interrupted commands have left. The files of later cuts are not much older than the oldest cut.
    async fn sweep(&mut self, pass: &mut Pass<'_>) -> Result<(), Error> {
        let first = self.cuts.keys().take(1).copied().collect();
        let Some((_, oldest)) = self.read(first).await?.pop_first() else {
            return Ok(());
        };
        let needed = &prefixes(&oldest) | &prefixes(pass.newest);
        let own = format!("/{:016x}", self.options.random);
        let before = oldest.at.min(self.options.clock.wall()).before(SPARED);
        let mut left = Vec::new();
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
                left.push(file.name);
            }
        }
        self.delete_files(left, pass).await;
        Ok(())
    }
}

fn prefixes(cut: &Manifest) -> BTreeSet<String> {
    cut.runs().map(|(shard, run)| run.prefix(shard)).collect()
}

/// The files of deleted cuts that their remaining neighbours do not need. An earlier cut needs only the beginning of a run.
fn unneeded(deleted: &[Manifest], remaining: &BTreeMap<u64, Manifest>) -> Vec<String> {
    let mut counted: BTreeMap<String, u32> = BTreeMap::new();
    for (shard, run) in remaining.values().flat_map(Manifest::runs) {
        let files = counted.entry(run.prefix(shard)).or_default();
        *files = run.files.max(*files);
    }
    let mut names = Vec::new();
    for (shard, run) in deleted.iter().flat_map(Manifest::runs) {
        let files = counted.entry(run.prefix(shard)).or_default();
        while *files < run.files {
            *files += 1;
            names.push(run.name(shard, *files));
        }
    }
    names
}
