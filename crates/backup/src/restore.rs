//! Restores a cut: checks its files, lets the cluster place its shards, and sends each its writes.
//!
//! Invariant: the cluster changes only after all files of the cut were read. Each shard records how many bytes of its writes it has, so a
//! repeated command continues there.
//! Not here: what a restored cluster does (crate `clinch`).

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use clinch_types::limit;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};

use crate::files::manifest::ShardFiles;
use crate::gateway::Patience;
use crate::protocol::{Fill, Filled, Request, Saved, Waiting};
use crate::target::Target;
use crate::{Archive, Error, Event, Gateway, Manifest, Report, rows};

/// KiB of writes in one request. Proxies often refuse more than a MiB.
const PART_KIB: usize = 1000;
/// Shards that are filled at the same time.
const SHARDS_MAX: usize = 4;
/// About so many bytes of each are read ahead, in at most so many files.
const AHEAD_BYTES: u64 = 4 << 20;
const AHEAD_MAX: u64 = 16;

/// How a cut is restored.
#[derive(Debug, Clone, Copy)]
pub struct RestoreOptions<'a> {
    /// The encoded cluster state, if it is not to be that of the cut.
    pub state: Option<&'a [u8]>,
    /// Whether the cluster gets the tokens of the backup.
    pub with_tokens: bool,
    /// How long the command waits for a cluster that cannot answer.
    pub patience: Duration,
}

/// Fills a cluster that waits for a restore. Afterwards the cluster serves calls, and is quiet. Returns what waits in it.
///
/// # Errors
/// When a file is damaged, or the cluster refuses the cut or fails. The error is [`Error::Unavailable`] only if nothing was changed.
pub async fn restore(
    gateway: &dyn Gateway,
    target: &dyn Target,
    cut: &Manifest,
    options: RestoreOptions<'_>,
    report: Report<'_>,
) -> Result<Waiting, Error> {
    let restore = Restore {
        gateway,
        archive: Archive::new(target),
        cut,
        id: cut.saved().id,
        options,
        report,
        bytes: AtomicU64::new(0),
    };
    restore.begin(true).await?;
    restore.archive.check(cut, report).await?;
    restore.fill().await.map_err(|error| match error {
        Error::Unavailable(why) => Error::Refused(format!(
            "the restore is incomplete: {why}. The same command continues it"
        )),
        other => other,
    })
}

struct Restore<'a> {
    gateway: &'a dyn Gateway,
    archive: Archive<'a>,
    cut: &'a Manifest,
    id: u128,
    options: RestoreOptions<'a>,
    report: Report<'a>,
    /// The bytes of the files that are restored.
    bytes: AtomicU64,
}

impl Restore<'_> {
    async fn ask<T: bincode::Decode<()>>(&self, request: Request, rows: &[u8]) -> Result<T, Error> {
        let mut patience = Patience::new(Some(self.options.patience), self.report);
        patience.ask(self.gateway, &request, rows).await
    }

    /// The id is that of the cut with any state, so that a repeated command continues.
    fn saved(&self) -> Saved {
        let state = self.options.state.unwrap_or(self.cut.state()).to_vec();
        Saved {
            state,
            ..self.cut.saved()
        }
    }

    async fn begin(&self, is_dry_run: bool) -> Result<(), Error> {
        let cut = self.saved();
        self.ask(Request::BeginRestore { cut, is_dry_run }, &[]).await
    }

    async fn fill(&self) -> Result<Waiting, Error> {
        self.begin(false).await?;
        let shards: Vec<_> = self
            .cut
            .shards
            .iter()
            .map(|files| self.fill_shard(files))
            .collect();
        let mut filled = stream::iter(shards).buffer_unordered(SHARDS_MAX);
        let mut waiting = Waiting::default();
        while let Some(of_shard) = filled.try_next().await? {
            waiting += of_shard;
        }
        let (cut, with_tokens) = (self.saved(), self.options.with_tokens);
        self.ask::<()>(Request::FinishRestore { cut, with_tokens }, &[])
            .await?;
        Ok(waiting)
    }

    async fn fill_shard(&self, files: &ShardFiles) -> Result<Waiting, Error> {
        let part = |offset, last_record| {
            let (cut, shard) = (self.id, files.shard);
            Request::Fill(Fill {
                cut,
                shard,
                offset,
                last_record,
            })
        };
        let mut filled: Filled = self.ask(part(0, None), &[]).await?;
        let names: Vec<String> = files.names().collect();
        let bytes: u64 = files.runs.iter().map(|run| run.bytes).sum();
        let ahead = (AHEAD_BYTES * names.len() as u64 / bytes.max(1)).clamp(2, AHEAD_MAX) as usize;
        let mut read = self.archive.read(&self.cut.cluster, names.into_iter(), ahead);
        let mut offset = 0;
        while let Some((name, file)) = read.next().await {
            let (writes, bytes) = file?;
            let mut rest = &writes[..];
            while !rest.is_empty() {
                let len = rows::first_within(rest, limit!("restore.part_kib", PART_KIB) << 10);
                let (first, later) =
                    rest.split_at(len.map_err(|error| Error::Target(format!("{name}: {error}")))?);
                let end = offset + first.len() as u64;
                if matches!(filled, Filled::Upto(upto) if upto < end) {
                    filled = self.ask(part(offset, None), first).await?;
                }
                (offset, rest) = (end, later);
            }
            let done = self.bytes.fetch_add(bytes, Ordering::Relaxed) + bytes;
            (self.report)(Event::Restoring(done, self.cut.bytes()));
        }
        match self
            .ask(part(offset, Some(files.last_record.clone())), &[])
            .await?
        {
            Filled::Whole(waiting) => Ok(waiting),
            Filled::Upto(upto) => Err(Error::Refused(format!(
                "shard {} has {upto} of its {offset} bytes, and takes no more",
                files.shard
            ))),
        }
    }
}
