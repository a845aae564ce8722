//! Stores the files of a backup, and the manifest of each cut.
//!
//! Invariant: a manifest is written after all files that it needs, and only on top of the cut from which this command has continued.

use std::time::Duration;

use bytes::Bytes;
use clinch_types::{Clock, WallMs};
use futures_util::{StreamExt as _, stream};
use tokio::sync::{Mutex, RwLock, mpsc, oneshot, watch};

use crate::files::manifest::ShardFiles;
use crate::gateway::Patience;
use crate::protocol::{Cut, Request};
use crate::{Archive, Error, Event, Gateway, Manifest, Report, time};

/// Files that are written at the same time.
const WRITES_MAX: usize = 4;
/// How long the command tries to tell the cluster of a cut.
const TELL_MAX: Duration = Duration::from_secs(2);
/// By how much the time of a cut may contradict the clock of the command.
const SKEW_MAX: Duration = Duration::from_mins(15);

/// What waits for the target.
pub(super) enum Upload {
    /// A name and its content.
    File(String, Bytes),
    /// A cut with its files. The sender is dropped when it is stored.
    Cut(Box<Cut>, Vec<ShardFiles>, oneshot::Sender<()>),
}

/// The side of a backup that talks to the target.
pub(super) struct Store<'a> {
    pub(super) gateway: &'a dyn Gateway,
    pub(super) archive: Archive<'a>,
    pub(super) report: Report<'a>,
    /// The newest cut in the target.
    pub(super) newest: watch::Sender<Option<Manifest>>,
    /// Locked while the cuts are deleted that were too old at the start of the command.
    pub(super) making_room: &'a RwLock<()>,
    /// Locked while a manifest is written and reported.
    pub(super) storing: &'a Mutex<()>,
    /// The clock with which the time of each cut is compared.
    pub(super) clock: Option<&'a dyn Clock>,
}

impl Store<'_> {
    /// Repeats a write that fails during the first deletions, when they have ended: the target may have been full.
    async fn with_room<T, F>(&self, write: impl Fn() -> F) -> Result<T, Error>
    where
        F: Future<Output = Result<T, Error>>,
    {
        let is_early = self.making_room.try_read().is_err();
        match write().await {
            Err(error @ Error::Target(_)) if is_early => {
                (self.report)(Event::Note(format!(
                    "waiting until old cuts are deleted: {error}"
                )));
                drop(self.making_room.read().await);
                write().await
            }
            other => other,
        }
    }

    async fn create(&self, name: &str, bytes: Bytes) -> Result<bool, Error> {
        self.with_room(|| self.archive.create(name, bytes.clone())).await
    }

    /// Stores everything until the end of the queue.
    pub(super) async fn run(self, mut queue: mpsc::Receiver<Upload>) -> Result<(), Error> {
        let (store, archive) = (&self, self.archive);
        if let Some(warning) = self.with_room(|| archive.check_creation()).await? {
            (self.report)(Event::Note(format!("warning: {warning}")));
        }
        let written = move |upload: Upload| async move {
            if let Upload::File(name, bytes) = &upload
                && !store.create(name, bytes.clone()).await?
            {
                return Err(Error::Target(format!("{} exists already", archive.path(name))));
            }
            Ok(upload)
        };
        let mut uploads = stream::poll_fn(|cx| queue.poll_recv(cx))
            .map(written)
            .buffered(WRITES_MAX);
        let mut new_bytes = 0;
        while let Some(upload) = uploads.next().await {
            match upload? {
                Upload::File(_, bytes) => new_bytes += bytes.len() as u64,
                Upload::Cut(cut, shards, _stored) => {
                    self.store(*cut, shards, std::mem::take(&mut new_bytes)).await?
                }
            }
        }
        Ok(())
    }

    async fn store(&self, cut: Cut, shards: Vec<ShardFiles>, new_bytes: u64) -> Result<(), Error> {
        let _storing = self.storing.lock().await;
        let (before, last) = self
            .newest
            .borrow()
            .as_ref()
            .map(|cut| (cut.number, cut.at))
            .unzip();
        if let Some(clock) = self.clock {
            check_time(cut.at, clock.wall(), last)?;
        }
        let manifest = Manifest {
            format: Manifest::FORMAT,
            number: before.map_or(1, |number| number.saturating_add(1)),
            // The clocks of two nodes may differ.
            at: last.map_or(cut.at, |last| cut.at.max(WallMs(last.0.saturating_add(1)))),
            cluster: cut.cluster.to_string(),
            name: cut.name,
            regions: cut.regions,
            state: cut.state,
            shards,
        };
        if let Some(before) = before {
            // Another command may have deleted it with its files, and the cut with the next number, too.
            self.archive.manifest(before).await?;
        }
        let name = Manifest::file(manifest.number);
        let file = manifest
            .encode()
            .map_err(|error| Error::Target(error.to_string()))?;
        if !self.create(&name, file.into()).await? {
            return Err(Error::Refused(format!(
                "another command has written {} meanwhile: run only one `clinch backup` for each target",
                self.archive.path(&name)
            )));
        }
        let (mut patience, stored) = (
            Patience::new(Some(TELL_MAX), self.report),
            Request::Stored(cut.cluster, cut.at),
        );
        if let Err(error) = patience.ask::<()>(self.gateway, &stored, &[]).await {
            (self.report)(Event::Note(format!(
                "the cluster has not recorded the time of this cut: {error}"
            )));
        }
        (self.report)(Event::Stored {
            cut: &manifest,
            new_bytes,
            pause: Duration::from_micros(cut.pause_us),
        });
        self.newest.send_replace(Some(manifest));
        Ok(())
    }
}

/// The times of cuts only grow, so one in the future would falsify all later ones. A cut may be long before `now`, because its files take
/// time, but not long before the last one.
fn check_time(cut: WallMs, now: WallMs, last: Option<WallMs>) -> Result<(), Error> {
    let is_behind = last.is_some_and(|last| cut.after(SKEW_MAX) < last.min(now));
    if cut <= now.after(SKEW_MAX) && !is_behind {
        return Ok(());
    }
    Err(Error::Refused(format!(
        "the cut is not stored: its time in the cluster is {}, but this machine has {}. They may differ by {} minutes: correct the wrong clock",
        time::show(cut),
        time::show(now),
        SKEW_MAX.as_secs() / 60
    )))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn time_of_a_cut_is_refused_if_it_would_falsify_the_backup() {
        let at = |minutes: u64| WallMs(minutes * 60_000);
        let passes = |cut, now, last: Option<u64>| check_time(at(cut), at(now), last.map(at)).is_ok();
        assert!(passes(115, 100, None) && !passes(116, 100, None));
        assert!(passes(75, 100, Some(90)) && !passes(74, 100, Some(90)));
        assert!(passes(100, 900, Some(90)), "the upload was slow");
        assert!(passes(100, 100, Some(900)), "only the last cut is wrong");
    }
}
