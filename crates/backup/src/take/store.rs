//! Stores the files of a backup, and the manifest of each cut.
//!
//! Invariant: a manifest is written after all files that it needs, and only on top of the cut from which this command has continued.

use std::collections::VecDeque;
use std::time::Duration;

use bytes::Bytes;
use clinch_types::WallMs;
use futures_util::{StreamExt as _, stream};
use tokio::sync::{mpsc, oneshot};

use super::BackupOptions;
use super::keep::Keep;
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
    /// A cut with its files. The sender is dropped when it is stored.
    Cut(Box<Cut>, Vec<ShardFiles>, oneshot::Sender<()>),
}

/// The side of a backup that talks to the target.
pub(super) struct Store<'a> {
    gateway: &'a dyn Gateway,
    archive: Archive<'a>,
    report: Report<'a>,
    keep: Keep<'a>,
    /// The numbers of the cuts in the target, the oldest first.
    numbers: VecDeque<u64>,
    /// The time of the newest one.
    last: Option<WallMs>,
}

impl<'a> Store<'a> {
    pub(super) fn new(
        gateway: &'a dyn Gateway,
        archive: Archive<'a>,
        options: &'a BackupOptions<'a>,
        report: Report<'a>,
        numbers: Vec<u64>,
        last: Option<WallMs>,
    ) -> Self {
        Self {
            gateway,
            archive,
            report,
            keep: Keep::new(archive, options, report),
            numbers: numbers.into(),
            last,
        }
    }

    /// Deletes the cuts that `--keep` does not keep after this one. Returns `false` if this one turns out to be damaged.
    pub(super) async fn make_room(&mut self, last: &Manifest) -> Result<bool, Error> {
        self.keep.make_room(&mut self.numbers, last).await
    }

    /// Stores everything until the end of the queue.
    pub(super) async fn run(mut self, mut queue: mpsc::Receiver<Upload>) -> Result<(), Error> {
        let archive = self.archive;
        let written = move |upload: Upload| async move {
            if let Upload::File(name, bytes) = &upload
                && !archive.create(name, bytes.clone()).await?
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

    async fn store(&mut self, cut: Cut, shards: Vec<ShardFiles>, new_bytes: u64) -> Result<(), Error> {
        let before = self.numbers.back().copied();
        let manifest = Manifest {
            format: Manifest::FORMAT,
            number: before.map_or(1, |number| number.saturating_add(1)),
            // The clocks of two nodes may differ.
            at: self
                .last
                .map_or(cut.at, |last| cut.at.max(WallMs(last.0.saturating_add(1)))),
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
        if !self.archive.create(&name, file.into()).await? {
            return Err(Error::Refused(format!(
                "another command has written {} meanwhile: run only one `clinch backup` for each target",
                self.archive.path(&name)
            )));
        }
        self.numbers.push_back(manifest.number);
        self.last = Some(manifest.at);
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
        self.keep.after(&mut self.numbers, &manifest).await
    }
}
