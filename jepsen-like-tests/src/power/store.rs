//! Power cuts of the log and the state store without a node. A separate process writes to them like the groups of a
//! node, and prints the acknowledged entries.

use std::io::Write as _;
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::sync::mpsc::{Receiver, SyncSender};
use std::time::Duration;

use anyhow::{Context as _, bail, ensure};
use clinch_storage::raft::{Entry, IoFlushed, log_id};
use clinch_storage::{
    Engine, FileDisk, FileStore, GroupId, GroupLog, GroupMachine, GroupReader, Storage, StorageOptions,
    TypeConfig,
};
use futures_util::future::try_join_all;
use openraft::storage::{RaftLogReader as _, RaftLogStorage as _, RaftStateMachine as _};
use openraft::type_config::TypeConfigExt as _;
use rand::RngExt as _;
use rand::rngs::SmallRng;

use super::load::Load;
use super::recording::Recorder;
use super::{BUG_VARIABLE, PowerArgs, cut_power, ensure_whole};

/// Number of groups that share the log and the store.
const GROUPS: u32 = 2;

/// The last acknowledged index of each group.
type Acknowledged = [Option<u64>; GROUPS as usize];

/// An acknowledged entry of a group, with the length of the record at that time.
struct Acknowledgement {
    group: usize,
    index: u64,
    position: u64,
}

/// Records the writing process, and simulates power cuts. Returns the number of cuts that lost data.
pub(super) fn cut(
    folder: &Path,
    args: &PowerArgs,
    engine: Engine,
    load: Load,
    rng: &mut SmallRng,
) -> anyhow::Result<usize> {
    let (data, record) = (folder.join("data"), folder.join("record"));
    std::fs::create_dir(&data)?;
    let recorder = Recorder::build(folder)?;
    // The first two processes are killed early, so that the record also has recoveries.
    let killed = [rng.random_range(1..200), rng.random_range(500..3_000)];
    let first_upto = if args.migrate {
        load.entries / 2
    } else {
        load.entries
    };
    // With this bug a kill loses the unsynced log, so the next process might not start, and there would be nothing to cut.
    let may_kill = args.bug.as_deref() != Some("no-sync");
    let mut runs: Vec<_> = killed
        .into_iter()
        .filter(|_| may_kill)
        .chain([0])
        .map(|events_max| (engine, first_upto, events_max))
        .collect();
    runs.extend(args.migrate.then_some((Engine::Redb, load.entries, 0)));
    let (mut acknowledged, mut from) = (Vec::new(), 0);
    for (run_engine, upto, events_max) in runs {
        if run_engine != engine {
            from = std::fs::metadata(&record)?.len();
        }
        let mut command = Command::new(std::env::current_exe()?);
        command
            .args(["power-cuts", "--entries", &load.entries.to_string()])
            .args([
                "--engine",
                &run_engine.to_string(),
                "--write-upto",
                &upto.to_string(),
            ])
            .args(args.large.then_some("--large"))
            .arg("--write-to")
            .arg(&data)
            .envs(recorder.environment(&data, &record, events_max)?)
            .envs(args.bug.as_ref().map(|bug| (BUG_VARIABLE, bug)))
            .stderr(Stdio::inherit());
        let output = command.output().context("starting the recorded program")?;
        ensure!(
            output.status.success() || events_max > 0,
            "the recorded program failed: {}",
            output.status
        );
        for line in std::str::from_utf8(&output.stdout)?.lines() {
            acknowledged.push(acknowledgement(line)?);
        }
    }
    let record = std::fs::read(&record)?;
    ensure_whole(&record, &data)?;
    let images = tempfile::Builder::new().prefix("clinch-power-").tempdir()?;
    let (image, mut cuts) = (images.path().join("image"), 0);
    cut_power(&record, from, args.cuts, &image, rng, |position| {
        // After an interrupted migration, the operator may start with either setting.
        cuts += 1;
        let wanted = if args.migrate && cuts % 2 == 0 {
            Engine::Redb
        } else {
            engine
        };
        let mut last = Acknowledged::default();
        for said in acknowledged.iter().filter(|said| said.position <= position) {
            last[said.group] = last[said.group].max(Some(said.index));
        }
        check(&image, wanted, load, &last)
    })
}

fn acknowledgement(line: &str) -> anyhow::Result<Acknowledgement> {
    let numbers: Vec<u64> = line
        .split(' ')
        .map(str::parse)
        .collect::<Result<_, _>>()
        .with_context(|| format!("unexpected output of the recorded program: {line:?}"))?;
    let [group, index, position] = numbers[..] else {
        bail!("unexpected output of the recorded program: {line:?}")
    };
    Ok(Acknowledgement {
        group: group as usize,
        index,
        position,
    })
}

fn open(dir: &Path, engine: Engine, load: Load) -> anyhow::Result<Storage> {
    let disk = FileDisk::open(dir)?;
    // The remaining files may be in a folder in which sled is refused.
    let store = FileStore::open_with(
        &disk,
        Some(engine).filter(|engine| *engine != Engine::Sled),
        load.cache_bytes,
    )?;
    ensure!(
        store.set_aside().is_none(),
        "the state store was damaged and has been replaced"
    );
    // Small values, so that segments are purged and reused within seconds, and the log keeps no entries that are in a
    // checkpoint.
    let options = StorageOptions {
        segment_bytes: 4 << 20,
        cache_bytes: 1 << 20,
        retain_bytes: 0,
        retain_factor: 0,
        log_bytes_max: 64 << 20,
        ..StorageOptions::default()
    };
    Ok(Storage::open(options, Arc::new(disk), Arc::new(store))?)
}

/// Writes until each group has `upto` entries. Prints `GROUP INDEX POSITION` for each acknowledged entry: all file
/// operations that make the entry durable are before this position of the record.
///
/// # Errors
/// When the storage fails.
pub(super) fn write(dir: &Path, record: &Path, engine: Engine, load: Load, upto: u64) -> anyhow::Result<()> {
    let storage = open(dir, engine, load)?;
    // The writers wait for a checkpoint that lags, so that the number of checkpoints does not depend on the speed of the disk.
    let (applied, to_checkpoint) = std::sync::mpsc::sync_channel(load.entries_of_checkpoint as usize);
    std::thread::scope(|scope| {
        let checkpoints = scope.spawn(|| take_checkpoints(&storage, load, to_checkpoint));
        let groups = (0..GROUPS).map(|group| write_group(&storage, group, record, load, upto, &applied));
        let written = runtime().and_then(|runtime| runtime.block_on(try_join_all(groups)));
        drop(applied);
        checkpoints.join().expect("the checkpoints do not panic")?;
        written.map(drop)
    })
}

/// Gets a message for each applied entry.
fn take_checkpoints(storage: &Storage, load: Load, applied: Receiver<()>) -> anyhow::Result<()> {
    for (count, ()) in (1..).zip(applied) {
        if count % load.entries_of_checkpoint == 0 {
            storage.checkpoint_blocking()?;
        }
        // One page, so that checkpoints come in the middle of a copy.
        storage.shrink_blocking(Duration::ZERO)?;
    }
    storage.checkpoint_blocking()?;
    Ok(storage.shrink_blocking(Duration::MAX)?)
}

async fn write_group(
    storage: &Storage,
    group: u32,
    record: &Path,
    load: Load,
    upto: u64,
    applied: &SyncSender<()>,
) -> anyhow::Result<()> {
    let (mut log, mut machine, reader) = storage.group(GroupId(group))?;
    let last = log.get_log_state().await?.last_log_id;
    replay(&mut log, &mut machine, &reader).await?;
    for index in last.map_or(0, |id| id.index + 1)..upto {
        let (sender, synced) = TypeConfig::oneshot();
        let entry = load.entry(group, index);
        log.append([entry.clone()], IoFlushed::signal(sender)).await?;
        synced.await.context("the log has stopped")??;
        let position = std::fs::metadata(record)?.len();
        // A single write, so that a kill cannot truncate the line.
        std::io::stdout().write_all(format!("{group} {index} {position}\n").as_bytes())?;
        apply(&mut machine, vec![entry]).await?;
        applied.send(()).context("the checkpoints have stopped")?;
        if let Some(upto) = storage.purge_target(GroupId(group)) {
            log.purge(log_id(1, upto)).await?;
        }
    }
    Ok(())
}

async fn apply(machine: &mut GroupMachine, entries: Vec<Entry>) -> anyhow::Result<()> {
    let entries = futures_util::stream::iter(entries.into_iter().map(|entry| Ok((entry, None))));
    Ok(machine.apply(entries).await?)
}

/// Replays the log, like a node at its start.
async fn replay(log: &mut GroupLog, machine: &mut GroupMachine, reader: &GroupReader) -> anyhow::Result<()> {
    let mut next = reader.applied().map_or(0, |id| id.index + 1);
    loop {
        let entries = log.limited_get_log_entries(next, u64::MAX).await?;
        let Some(first) = entries.first() else {
            return Ok(());
        };
        ensure!(first.log_id.index == next, "the log begins after the state ends");
        next += entries.len() as u64;
        apply(machine, entries).await?;
    }
}

fn runtime() -> anyhow::Result<tokio::runtime::Runtime> {
    Ok(tokio::runtime::Builder::new_current_thread()
        .enable_time()
        .build()?)
}

/// Opens the files after a power cut, and compares them with the acknowledged entries.
///
/// # Errors
/// When acknowledged data are missing, or data exist that were never written.
fn check(dir: &Path, engine: Engine, load: Load, acknowledged: &Acknowledged) -> anyhow::Result<()> {
    let storage = open(dir, engine, load)?;
    let lost = storage.needs_rebuild();
    ensure!(
        lost.is_empty(),
        "the state of {lost:?} ends before its log begins"
    );
    runtime()?.block_on(async {
        for (group, acknowledged) in (0..).zip(acknowledged) {
            check_group(&storage, group, load, *acknowledged)
                .await
                .with_context(|| format!("group {group}"))?;
        }
        Ok(())
    })
}

async fn check_group(
    storage: &Storage,
    group: u32,
    load: Load,
    acknowledged: Option<u64>,
) -> anyhow::Result<()> {
    let (mut log, mut machine, reader) = storage.group(GroupId(group))?;
    let last = log.get_log_state().await?.last_log_id.map(|id| id.index);
    ensure!(
        last >= acknowledged,
        "entry {acknowledged:?} was acknowledged, the log ends at {last:?}"
    );
    replay(&mut log, &mut machine, &reader).await?;
    let mut writers = vec![None; load.keys as usize];
    for index in last.map_or(0..0, |last| 0..last + 1) {
        for (key, has_value) in load.changes(group, index) {
            writers[key as usize] = has_value.then_some(index);
        }
    }
    for (key, writer) in (0..load.keys).zip(writers) {
        let found = reader.get(&key.to_be_bytes())?;
        let expected = writer.map(|index| load.value(key, index));
        ensure!(
            found.as_deref() == expected.as_deref(),
            "key {key} does not have the value from entry {writer:?}"
        );
    }
    Ok(())
}
