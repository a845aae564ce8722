//! Deletes the files that no cut names, after a backup has failed. They could keep a full target from ever taking another cut.
//!
//! Invariant: a file stays if any manifest may name it: also a damaged one, or one whose write has an unknown outcome.
//! Not here: the cheaper search of a backup that stores cuts (`keep`).

use std::collections::BTreeSet;
use std::time::Duration;

use clinch_types::WallMs;
use futures_util::{StreamExt as _, future};

use super::keep::SPARED;
use crate::files::archive::REQUESTS_MAX;
use crate::{Archive, Error, Manifest};

/// A target that does not answer delays the report of the failure by this time.
const ANSWER_MAX: Duration = Duration::from_secs(5);

/// Names of files that no cut is known to need.
#[derive(Default)]
pub(super) struct Leftovers(pub(super) BTreeSet<String>);

impl Leftovers {
    /// Finds those of the commands that have written nothing for [`SPARED`]. `None` if the target fails, or a manifest is damaged.
    pub(super) async fn of_others(archive: Archive<'_>, now: WallMs) -> Option<Self> {
        let files = answer(archive.list("shards")).await?;
        let running: BTreeSet<&str> = files
            .iter()
            .filter(|file| file.written >= now.before(SPARED))
            .map(|file| command_of(&file.name))
            .collect();
        let mut left = Self::default();
        for file in &files {
            let is_of_backup = number_of(&file.name).is_some() || file.name.contains("/.tmp");
            if is_of_backup && !running.contains(command_of(&file.name)) {
                left.0.insert(file.name.clone());
            }
        }
        let mut cuts = archive.manifests(answer(archive.numbers()).await?);
        while !left.0.is_empty()
            && let Some((_, cut)) = tokio::time::timeout(ANSWER_MAX, cuts.next()).await.ok()?
        {
            left.spare(&cut.ok()?);
        }
        Some(left)
    }

    /// Takes the files of a cut from the list.
    pub(super) fn spare(&mut self, cut: &Manifest) {
        for (shard, run) in cut.runs() {
            let prefix = run.prefix(shard);
            let of_run = self.0.range(format!("{prefix}-")..format!("{prefix}."));
            let named = of_run.filter(|name| number_of(name).is_some_and(|number| number <= run.files));
            for name in Vec::from_iter(named.cloned()) {
                self.0.remove(&name);
            }
        }
    }

    /// Takes the files of the runs with these prefixes from the list.
    pub(super) fn take_runs(&mut self, prefixes: &[String]) -> Self {
        let mut taken = BTreeSet::new();
        for prefix in prefixes {
            taken.extend(self.0.range(format!("{prefix}-")..format!("{prefix}.")).cloned());
        }
        self.0.retain(|name| !taken.contains(name));
        Self(taken)
    }

    /// Returns `false` at the first failure.
    pub(super) async fn delete(self, archive: Archive<'_>) -> bool {
        for batch in Vec::from_iter(self.0).chunks(REQUESTS_MAX) {
            let deletions = future::join_all(batch.iter().map(|name| answer(archive.delete(name))));
            if deletions.await.contains(&None) {
                return false;
            }
        }
        true
    }
}

async fn answer<T>(request: impl Future<Output = Result<T, Error>>) -> Option<T> {
    tokio::time::timeout(ANSWER_MAX, request).await.ok()?.ok()
}

/// The number of a file in its run.
fn number_of(name: &str) -> Option<u32> {
    name.strip_suffix(".bin")?.rsplit_once('-')?.1.parse().ok()
}

/// The random number with which the names of all files of one command begin.
fn command_of(name: &str) -> &str {
    name.rsplit_once('/')
        .and_then(|(_, file)| file.get(..16))
        .unwrap_or(name)
}
