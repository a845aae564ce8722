//! Stores the files of a backup, and the manifest of each cut.
//!
//! Invariant: a manifest is written after all files that it needs, and only on top of the cut from which this command has continued.

use std::time::Duration;

use bytes::Bytes;
use clinch_types::WallMs;
use futures_util::{StreamExt as _, stream};
use tokio::sync::{Mutex, RwLock, mpsc, oneshot, watch};
use tokio::time::Instant;

use super::cut_time::CutTimes;
use super::leftovers::Leftovers;
use crate::files::manifest::ShardFiles;
use crate::gateway::Patience;
use crate::protocol::{Cut, Request};
use crate::{Archive, Error, Event, Gateway, Manifest, Report};

/// Files that are written at the same time.
const WRITES_MAX: usize = 4;
/// How long the command tries to tell the cluster of a cut.
const TELL_MAX: Duration = Duration::from_secs(2);

/// What waits for the target.
pub(super) enum Upload {
    /// A name and its content.
    File(String, Bytes),
    /// The prefixes of runs that no later cut will name.
    Ended(Vec<String>),
    /// A cut with its files. The sender is dropped when it is stored.
    Cut(Box<Cut>, Instant, Vec<ShardFiles>, oneshot::Sender<()>),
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
    /// The files of this command that no manifest names yet.
    pub(super) unnamed: &'a parking_lot::Mutex<Leftovers>,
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
    pub(super) async fn run(
        self,
        mut queue: mpsc::Receiver<Upload>,
        mut times: CutTimes<'_>,
    ) -> Result<(), Error> {
        let (store, archive) = (&self, self.archive);
        if let Some(warning) = self.with_room(|| archive.check_creation()).await? {
            (self.report)(Event::Note(format!("warning: {warning}")));
        }
        let written = move |upload: Upload| async move {
            if let Upload::File(name, bytes) = &upload {
                store.unnamed.lock().0.insert(name.clone());
                if !store.create(name, bytes.clone()).await? {
                    store.unnamed.lock().0.remove(name);
                    return Err(Error::Target(format!("{} exists already", archive.path(name))));
                }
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
                Upload::Ended(runs) => {
                    // `--keep` deletes only the files that a cut has named, as long as this command runs.
                    let left = self.unnamed.lock().take_runs(&runs);
                    Box::pin(left.delete(archive)).await;
                }
                Upload::Cut(mut cut, found, shards, _stored) => {
                    let last = self.newest.borrow().as_ref().map(|last| last.at);
                    cut.at = times.of(cut.at, found, last).await;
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
        self.unnamed.lock().spare(&manifest);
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
