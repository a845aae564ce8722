//! Reads all shards in rounds, and asks for a cut when their walks have ended.
//!
//! Invariant: no read runs while a cut is found. So each walk has ended before the cut, and no position is beyond it.
//! Not here: the target (`store`).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicU32, AtomicU64, Ordering};
use std::time::Duration;

use clinch_types::{ClusterId, ShardId, limit};
use futures_util::{StreamExt as _, stream};
use parking_lot::Mutex;
use tokio::sync::{mpsc, oneshot};
use tokio::time::Instant;

use super::pace::Pace;
use super::store::Upload;
use super::stream::Stream;
use super::{BackupOptions, FILE_KIB, QUEUE_MAX};
use crate::files::manifest::ShardFiles;
use crate::gateway::{AGAIN, Patience, ask};
use crate::protocol::{Cut, Fed, Plan, Request, Unpatched};
use crate::{Error, Event, Gateway, Report};

/// Each log is read this often. Nodes keep it for ten times as long.
const ROUND: Duration = Duration::from_secs(1);
/// Shards that are walked at the same time, and shards that are read at the same time.
const WALKS_MAX: usize = 2;
const READS_MAX: usize = 8;
/// Bytes of writes that all shards together keep in memory before they are put into files.
const OPEN_BYTES: usize = 64 << 20;
/// A single backup gives up when the log of one shard is gone so often.
const LOSSES_MAX: u32 = 4;
/// The usual time between two cuts, with one region and with several.
const EVERY: Duration = Duration::from_secs(10);
const EVERY_WITH_REGIONS: Duration = Duration::from_secs(60);

/// What a backup has of one shard.
#[derive(Default)]
struct Shard {
    /// The stream for the next cut.
    whole: Option<Stream>,
    /// A stream that replaces it when its walk has ended.
    walking: Option<Stream>,
    /// How often the log was gone.
    losses: u32,
}

type Shards = BTreeMap<ShardId, Shard>;

/// The side of a backup that talks to the cluster.
pub(super) struct Reader<'a> {
    gateway: &'a dyn Gateway,
    options: &'a BackupOptions<'a>,
    report: Report<'a>,
    uploads: mpsc::Sender<Upload>,
    cluster: ClusterId,
    runs: AtomicU32,
    /// The bytes of writes since the last cut.
    bytes: AtomicU64,
    pace: Mutex<Pace>,
}

impl<'a> Reader<'a> {
    pub(super) fn new(
        gateway: &'a dyn Gateway,
        options: &'a BackupOptions<'a>,
        report: Report<'a>,
        uploads: mpsc::Sender<Upload>,
        cluster: ClusterId,
    ) -> Self {
        Self {
            gateway,
            options,
            report,
            uploads,
            cluster,
            runs: AtomicU32::new(0),
            bytes: AtomicU64::new(0),
            pace: Mutex::new(Pace::new(options.bytes_per_second.clone(), Instant::now())),
        }
    }

    /// Reads until the last cut is in the queue. `earlier` are the shards that continue from an earlier cut.
    pub(super) async fn run(self, mut plan: Plan, earlier: Vec<ShardFiles>) -> Result<(), Error> {
        let mut shards = Shards::new();
        for files in earlier {
            let (id, stream) = (files.shard, Stream::after(files, self.new_run()));
            // A command that follows goes on with its cuts while it replaces an outdated stream.
            let is_replaced = stream.is_long() || !self.options.follows && self.is_outdated(&stream);
            shards.entry(id).or_default().whole = (!is_replaced).then_some(stream);
        }
        let limit = (!self.options.follows).then_some(self.options.patience);
        let mut patience = Patience::new(limit, self.report);
        let mut due = Instant::now();
        let mut storing: Option<oneshot::Receiver<()>> = None;
        let mut runs = BTreeSet::new();
        loop {
            let began = Instant::now();
            self.follow(&plan, &mut shards);
            runs = self.end_runs(&runs, &shards).await?;
            let mut outcome = self.round(&mut shards).await;
            storing.take_if(|stored| stored.try_recv() != Err(oneshot::error::TryRecvError::Empty));
            let is_ready = shards.values().all(|shard| shard.whole.is_some());
            let is_due = is_ready && storing.is_none() && due <= Instant::now();
            if outcome.is_ok() && is_due {
                let asked = Instant::now();
                outcome = self.cut(&mut shards).await.map(|stored| {
                    let usual = if plan.has_regions {
                        EVERY_WITH_REGIONS
                    } else {
                        EVERY
                    };
                    (storing, due) = (Some(stored), asked + self.options.every.unwrap_or(usual));
                });
                if outcome.is_ok() && !self.options.follows {
                    return Ok(());
                }
            }
            if let Err(error) = outcome {
                patience.wait(error).await?;
                plan = self.plan().await?.unwrap_or(plan);
                continue;
            }
            if is_due || due > Instant::now() || !is_ready {
                patience.reset();
            }
            if shards.values().all(|shard| shard.walking.is_none()) {
                tokio::time::sleep_until(due.clamp(began + AGAIN / 5, began + ROUND)).await;
            } else if !self.has_room() {
                tokio::time::sleep(AGAIN / 5).await;
            }
        }
    }

    /// The shards that the cluster has now. `None` if it cannot say.
    async fn plan(&self) -> Result<Option<Plan>, Error> {
        let (without, is_first) = (self.options.without.clone(), false);
        match ask(self.gateway, &Request::Plan { without, is_first }, &[]).await {
            Ok((plan, _)) => Ok(Some(plan)),
            Err(Error::Unavailable(_)) => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Adds and drops shards as the plan says, and prepares the walks that are needed.
    fn follow(&self, plan: &Plan, shards: &mut Shards) {
        shards.retain(|id, _| plan.shards.contains(id));
        for id in &plan.shards {
            let shard = shards.entry(*id).or_default();
            let is_replaced =
                |stream: &Stream| self.options.follows && (stream.is_long() || self.is_outdated(stream));
            if shard.walking.is_none() && shard.whole.as_ref().is_none_or(is_replaced) {
                shard.walking = Some(Stream::new(*id, self.new_run(), self.options.clock.wall()));
            }
        }
    }

    fn is_outdated(&self, stream: &Stream) -> bool {
        stream.is_outdated(self.options.keep, self.options.clock.wall())
    }

    /// Reports those of the earlier runs that have ended. Returns the present ones.
    async fn end_runs(&self, earlier: &BTreeSet<String>, shards: &Shards) -> Result<BTreeSet<String>, Error> {
        let mut runs = BTreeSet::new();
        for shard in shards.values() {
            runs.extend(
                shard
                    .whole
                    .iter()
                    .chain(&shard.walking)
                    .filter_map(Stream::prefix),
            );
        }
        let ended = Vec::from_iter(earlier.difference(&runs).cloned());
        if !ended.is_empty() {
            self.upload(Upload::Ended(ended)).await?;
        }
        Ok(runs)
    }

    /// The id of a new run. All ids of one command begin alike.
    fn new_run(&self) -> String {
        let run = self.runs.fetch_add(1, Ordering::Relaxed);
        format!("{:016x}{run:x}", self.options.random)
    }

    fn has_room(&self) -> bool {
        self.uploads.capacity() > QUEUE_MAX / 2
    }

    /// Reads each log to its end, and walks some shards, each for about [`ROUND`] at most.
    async fn round(&self, shards: &mut Shards) -> Result<(), Error> {
        let open_max = OPEN_BYTES / shards.len().max(1);
        // A cut waits for the shards without a whole stream, so they are first. Then comes the walk that has waited longest.
        let mut all: Vec<&mut Shard> = shards.values_mut().collect();
        all.sort_by_key(|shard| {
            let began = shard.walking.as_ref().map(Stream::began);
            (began.is_none(), shard.whole.is_some(), began)
        });
        let mut reads = Vec::new();
        for (place, shard) in all.into_iter().enumerate() {
            reads.push(self.read_shard(shard, place < WALKS_MAX, open_max));
        }
        let outcomes: Vec<_> = stream::iter(reads).buffer_unordered(READS_MAX).collect().await;
        let whole = shards.values().filter(|shard| shard.whole.is_some()).count();
        if whole < shards.len() {
            let (shards, bytes) = (shards.len(), self.bytes.load(Ordering::Relaxed));
            (self.report)(Event::Reading { whole, shards, bytes });
        }
        worst(outcomes)
    }

    async fn read_shard(&self, shard: &mut Shard, may_walk: bool, open_max: usize) -> Result<(), Error> {
        if let Some(stream) = &mut shard.whole
            && !self.read(stream, false, None, open_max).await?
        {
            shard.whole = None;
        }
        let is_wanted = |stream: &&mut Stream| may_walk || stream.index().is_some();
        let Some(stream) = shard.walking.as_mut().filter(is_wanted) else {
            return Ok(());
        };
        match Box::pin(self.unpatch(stream)).await {
            Ok(true) => {}
            Ok(false) => return Ok(()),
            // An owner that hands its shard over takes no step, and the cuts need none.
            Err(Error::Unavailable(_)) if shard.whole.is_some() => {
                tokio::time::sleep(AGAIN).await;
                return Ok(());
            }
            Err(error) => return Err(error),
        }
        if !self.read(stream, may_walk, None, usize::MAX).await? {
            (shard.walking, shard.losses) = (None, shard.losses + 1);
            if shard.losses >= LOSSES_MAX && !self.options.follows {
                return Err(Error::Refused(format!(
                    "the backup cannot keep up with the writes of a shard: its log was gone {LOSSES_MAX} times. Raise `storage.log-mib` on \
                     the nodes, or run the command nearer to the cluster and the target"
                )));
            }
        } else if stream.is_whole() {
            // An open file of the usual size for each shard would take too much memory.
            self.close(stream).await?;
            shard.whole = shard.walking.take();
        }
        Ok(())
    }

    /// Lets the owner store the shard without patches, for a round at most. Returns whether the walk may go on.
    async fn unpatch(&self, stream: &mut Stream) -> Result<bool, Error> {
        let until = Instant::now() + ROUND;
        while let Some(request) = stream.unpatch(self.cluster) {
            if Instant::now() >= until {
                return Ok(false);
            }
            let step = match ask::<Option<Unpatched>>(self.gateway, &request, &[]).await {
                Ok((step, _)) => step,
                // The last release does not know the request. The walk meets any other refusal, too.
                Err(Error::Refused(_)) => None,
                Err(error) => return Err(error),
            };
            let bytes = step.as_ref().map_or(0, |step| step.bytes as usize);
            stream.add_unpatched(step);
            self.rest(bytes).await;
        }
        Ok(true)
    }

    /// Reads on in a stream: up to an entry, or else for a round at most. Returns `false` if the stream cannot go on.
    async fn read(
        &self,
        stream: &mut Stream,
        may_walk: bool,
        upto: Option<u64>,
        open_max: usize,
    ) -> Result<bool, Error> {
        let until = Instant::now() + ROUND;
        while upto.is_none() || stream.index() < upto {
            let is_walking = may_walk && self.has_room();
            let wanted = self.pace.lock().record_bytes(stream.round_trips, Instant::now());
            let read = stream.request(self.cluster, if is_walking { wanted } else { 0 }, upto);
            let (shard, asked) = (read.shard, Instant::now());
            let (Some(fed), rows): (Option<Fed>, _) = ask(self.gateway, &Request::Read(read), &[]).await?
            else {
                (self.report)(Event::Note(format!(
                    "shard {shard} is read again: its log no longer has the writes that the backup lacks"
                )));
                return Ok(false);
            };
            let (is_behind, record_bytes, took) = (fed.is_behind, fed.record_bytes as usize, asked.elapsed());
            if let Some(index) = stream.index().filter(|index| *index < fed.position.index) {
                let written = rows.len().saturating_sub(record_bytes);
                self.pace
                    .lock()
                    .note_writes(fed.position.index - index, written, Instant::now());
            }
            stream.add(fed, &rows, took);
            self.bytes.fetch_add(rows.len() as u64, Ordering::Relaxed);
            if stream.open_bytes() >= open_max.min(limit!("backup.file_kib", FILE_KIB) << 10) {
                self.close(stream).await?;
            }
            if is_walking && !is_behind {
                self.rest(record_bytes).await;
            }
            let has_more = is_behind || is_walking && !stream.is_whole();
            if upto.is_none() && (!has_more || Instant::now() >= until) {
                break;
            }
        }
        Ok(true)
    }

    /// Rests after an answer with so many bytes of records.
    async fn rest(&self, bytes: usize) {
        let until = self.pace.lock().count(bytes, Instant::now());
        if self.pace.lock().has_become_slow() {
            let text = "the shards are read slowly, so that fewer calls are delayed. `--bandwidth-mib` sets a higher rate";
            (self.report)(Event::Note(text.to_owned()));
        }
        tokio::time::sleep_until(until).await;
    }

    /// Puts the open writes of a stream into a file.
    async fn close(&self, stream: &mut Stream) -> Result<(), Error> {
        let file = stream.close(self.cluster);
        match file.map_err(|error| Error::Target(format!("a file cannot be compressed: {error}")))? {
            Some((name, bytes)) => self.upload(Upload::File(name, bytes.into())).await,
            None => Ok(()),
        }
    }

    async fn upload(&self, upload: Upload) -> Result<(), Error> {
        let sent = self.uploads.send(upload).await;
        sent.map_err(|_| Error::Target("the target takes no more files".to_owned()))
    }

    /// Finds a cut, and reads all logs up to it. The receiver ends when the cut is stored.
    async fn cut(&self, shards: &mut Shards) -> Result<oneshot::Receiver<()>, Error> {
        let without = self.options.without.clone();
        let (cut, _): (Cut, _) = ask(self.gateway, &Request::Cut { without }, &[]).await?;
        let found = Instant::now();
        let changed =
            || Error::Unavailable("the cluster has got other shards, which are read first".to_owned());
        if cut.cluster != self.cluster || !cut.shards.iter().map(|at| &at.shard).eq(shards.keys()) {
            return Err(changed());
        }
        let open_max = OPEN_BYTES / shards.len().max(1);
        let mut reads = Vec::new();
        for (shard, at) in shards.values_mut().zip(&cut.shards) {
            reads.push(async move {
                let stream = shard.whole.as_mut().ok_or_else(changed)?;
                if stream.index() > Some(at.index)
                    || !self.read(stream, false, Some(at.index), open_max).await?
                {
                    shard.whole = None;
                    return Err(Error::Unavailable(format!("shard {} is read again", at.shard)));
                }
                self.close(stream).await?;
                stream.files(at.last_record.clone()).ok_or_else(changed)
            });
        }
        // Each read runs to its end: one that is dropped could lose a file.
        let files: Vec<_> = stream::iter(reads).buffered(READS_MAX).collect().await;
        worst(files.iter().map(|files| files.clone().map(drop)))?;
        self.bytes.store(0, Ordering::Relaxed);
        let (stored, is_stored) = oneshot::channel();
        let files = files.into_iter().flatten().collect();
        self.upload(Upload::Cut(Box::new(cut), found, files, stored))
            .await?;
        Ok(is_stored)
    }
}

/// The error that ends the backup, if there is one. Otherwise the first error.
fn worst(outcomes: impl IntoIterator<Item = Result<(), Error>>) -> Result<(), Error> {
    let errors = outcomes.into_iter().filter_map(Result::err);
    let worst = errors.min_by_key(|error| matches!(error, Error::Unavailable(_)));
    worst.map_or(Ok(()), Err)
}
