//! Takes a backup: reads the shards, asks for cuts, and stores them.
//!
//! Reading (`reader`) and storing (`store`) run side by side, with a bounded queue between them. Nodes keep their logs only for a
//! moment, so a slow target delays the walks, and not the reading of the logs. Old cuts are deleted beside both (`keep`).

mod cut_time;
mod keep;
#[cfg(test)]
mod keep_tests;
mod leftovers;
mod pace;
mod reader;
mod retention;
mod store;
mod stream;

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::time::Duration;

use clinch_types::{Clock, ClusterId, WallMs};
use futures_util::{StreamExt as _, TryStreamExt as _};
use tokio::sync::{Mutex, RwLock, mpsc, watch};

use self::cut_time::CutTimes;
use self::keep::Keep;
use self::leftovers::Leftovers;
use self::reader::Reader;
pub use self::retention::Thin;
use self::store::Store;
use crate::files::archive::REQUESTS_MAX;
use crate::files::manifest::ShardFiles;
use crate::gateway::{Patience, ask};
use crate::protocol::{Plan, Request};
use crate::target::Target;
use crate::{Archive, Error, Event, Gateway, Manifest, Report};

/// KiB of writes with which a file is full.
const FILE_KIB: usize = 2048;
/// Files that may wait for the target.
const QUEUE_MAX: usize = 16;
/// How long the first cut waits for the deletion of old ones. In a folder that is usually enough to make room, and to find damage.
const DELETION_WAIT_MAX: Duration = Duration::from_millis(500);

/// The bytes a second at which shards are read, unless the user chooses.
pub const USUAL_RATES: RangeInclusive<u64> = 1 << 20..=32 << 20;

/// How a backup is taken.
#[derive(Clone)]
pub struct BackupOptions<'a> {
    /// Whether further cuts follow the first one, without end.
    pub follows: bool,
    /// The time between them. `None` for 10 s, and a minute with several regions.
    pub every: Option<Duration>,
    /// The age at which cuts are deleted.
    pub keep: Option<Duration>,
    /// The rules by which younger cuts are deleted.
    pub thin: Vec<Thin>,
    /// Whether all shards are walked again, so that the cut needs no earlier file.
    pub is_full: bool,
    /// The regions to leave out.
    pub without: Vec<String>,
    /// The fewest and the most bytes that the walks read in a second. They slow down for the calls of a busy cluster.
    pub bytes_per_second: RangeInclusive<u64>,
    /// How long a single backup waits for a cluster that cannot answer.
    pub patience: Duration,
    /// A random number for the names of files.
    pub random: u64,
    /// The clock of the command. A cut is deleted only if it is old by this clock, too.
    pub clock: &'a dyn Clock,
    /// Whether that is not the clock of a node, so that the time of each cut is compared with it.
    pub checks_time: bool,
}

/// Adds a cut of a cluster to the backup in a target, or one cut after the other.
///
/// # Errors
/// When the cluster or the target fails. The cuts that are kept are unchanged. A failure to delete is an error only after the cut is
/// stored, and only a note if further cuts follow.
pub async fn back_up(
    gateway: &dyn Gateway,
    target: &dyn Target,
    options: &BackupOptions<'_>,
    report: Report<'_>,
) -> Result<(), Error> {
    let mut options = options.clone();
    loop {
        let (archive, unnamed) = (Archive::new(target), parking_lot::Mutex::default());
        let Err(stop) = take(gateway, archive, &options, report, &unnamed).await else {
            return Ok(());
        };
        if unnamed.into_inner().delete(archive).await
            && matches!(stop, Stop::Failed(Error::Target(_)))
            && retention::age_min(&options).is_some()
            && let Some(left) = Leftovers::of_others(archive, options.clock.wall()).await
        {
            left.delete(archive).await;
        }
        match stop {
            Stop::Failed(error) => return Err(error),
            Stop::DamagedBase(error) => {
                report(Event::Note(format!("all shards are read again: {error}")));
                (options.is_full, options.random) = (true, options.random.wrapping_add(1));
            }
        }
    }
}

/// Deletes the old cuts in a target that has got none for a while, because the cluster has stored its cut of `latest` elsewhere.
///
/// # Errors
/// When the target fails.
pub async fn prune_unused(
    target: &dyn Target,
    options: &BackupOptions<'_>,
    (cluster, latest): (ClusterId, WallMs),
) -> Result<(), Error> {
    let archive = Archive::new(target);
    let numbers = archive.numbers().await?;
    let Some(number) = numbers.last() else {
        return Ok(());
    };
    let last = archive.manifest(*number).await?;
    if last.at >= latest || last.cluster != cluster.to_string() {
        return Ok(());
    }
    let last = Manifest { at: latest, ..last };
    Keep::new(archive, options, &|_| {}, &numbers)
        .make_room(&last)
        .await
        .map_or(Ok(()), Err)
}

/// Why [`take`] has ended early.
enum Stop {
    Failed(Error),
    /// It has continued from a cut with this damaged file. A full backup continues from none.
    DamagedBase(Error),
}

impl From<Error> for Stop {
    fn from(error: Error) -> Self {
        Self::Failed(error)
    }
}

async fn take(
    gateway: &dyn Gateway,
    archive: Archive<'_>,
    options: &BackupOptions<'_>,
    report: Report<'_>,
    unnamed: &parking_lot::Mutex<Leftovers>,
) -> Result<(), Stop> {
    let request = Request::Plan {
        without: options.without.clone(),
        is_first: true,
    };
    let plan: Plan = match options.follows {
        true => {
            Patience::new(Some(options.patience), report)
                .ask(gateway, &request, &[])
                .await?
        }
        false => ask(gateway, &request, &[]).await?.0,
    };
    let numbers = archive.numbers().await?;
    let last = match numbers.last() {
        Some(number) => Some(last_cut(archive, *number, &plan).await?),
        None => None,
    };
    let (uploads, queue) = mpsc::channel(QUEUE_MAX);
    let reader = Reader::new(gateway, options, report, uploads, plan.cluster);
    let (newest, stored) = watch::channel(last.clone());
    let (making_room, storing) = (&RwLock::new(()), &Mutex::new(()));
    let store = Store {
        gateway,
        archive,
        report,
        newest,
        making_room,
        storing,
        unnamed,
    };
    let times = CutTimes {
        gateway,
        archive,
        options,
        report,
        before: None,
    };
    let room = making_room.write().await;
    let deleting = async {
        let mut keep = Keep::new(archive, options, report, &numbers);
        let damage = match &last {
            Some(last) => keep.make_room(last).await.filter(|_| !options.is_full),
            None => None,
        };
        drop(room);
        if let Some(damage) = damage {
            // A manifest that is on its way would take the number of the next cut.
            drop(storing.lock().await);
            return Err(Stop::DamagedBase(damage));
        }
        Ok(keep.follow(stored).await?)
    };
    let taking = async {
        drop(tokio::time::timeout(DELETION_WAIT_MAX, making_room.read()).await);
        let earlier = match &last {
            Some(last) if !options.is_full => complete_shards(archive, last, report).await?,
            _ => Vec::new(),
        };
        Ok(tokio::try_join!(
            reader.run(plan, earlier),
            store.run(queue, times)
        )?)
    };
    futures_util::future::try_join(Box::pin(deleting), Box::pin(taking))
        .await
        .map(drop)
}

/// The newest cut, if the backup may be continued from it.
async fn last_cut(archive: Archive<'_>, number: u64, plan: &Plan) -> Result<Manifest, Error> {
    let last = archive.manifest(number).await.map_err(|error| match error {
        Error::Damaged { file, problem } => {
            let problem =
                format!("{problem}. Delete it to continue from the cut before, or give another target");
            Error::Damaged { file, problem }
        }
        other => other,
    })?;
    if last.cluster == plan.cluster.to_string() {
        return Ok(last);
    }
    Err(Error::Refused(format!(
        "{} belongs to another cluster: {:?} with the id {}, and this one has the id {}. Give each cluster a target of its own, also \
         after a restore or `clinch shards recover`",
        archive.path(&Manifest::file(number)),
        last.name,
        last.cluster,
        plan.cluster
    )))
}

/// The shards of a cut whose files are all there, with the lengths that they had.
async fn complete_shards(
    archive: Archive<'_>,
    cut: &Manifest,
    report: Report<'_>,
) -> Result<Vec<ShardFiles>, Error> {
    let folders: Vec<String> = cut
        .shards
        .iter()
        .map(|files| format!("shards/{}", files.shard))
        .collect();
    let list = move |folder: String| async move { archive.list(&folder).await };
    let lists = futures_util::stream::iter(folders)
        .map(list)
        .buffered(REQUESTS_MAX);
    let listed = lists.try_concat().await?.into_iter();
    let lengths: BTreeMap<String, u64> = listed.map(|file| (file.name, file.bytes)).collect();
    let is_complete = |files: &&ShardFiles| {
        let found: Option<u64> = files.names().map(|name| lengths.get(&name)).sum();
        let is_complete = found == Some(files.runs.iter().map(|run| run.bytes).sum());
        if !is_complete {
            report(Event::Note(format!(
                "shard {} is read again: one of its files is missing or has another length. `clinch backup verify` names the file",
                files.shard
            )));
        }
        is_complete
    };
    Ok(cut.shards.iter().filter(is_complete).cloned().collect())
}
