//! Opens the data directory of a node.

use std::io::Write as _;
use std::sync::Arc;

use anyhow::Context as _;
use clinch_storage::{Driver, FileDisk, FileStore, Storage, StorageOptions, Volume};
use clinch_types::{WallMs, codec};
use tokio::sync::oneshot;

use super::identity::RECOVERING;
use crate::config::NodeConfig;
use crate::config::tuning::Tuning;
use crate::memory::Budget;
use crate::platform::PlatformStore;
use crate::platform::file_owner::Folder;

/// The default reserve is not lowered below this on a disk that is nearly full.
const RESERVE_MIN: u64 = 64 << 20;

/// Opens the given store, or the files in `data-dir`. Files are opened on a thread, because a migration may take minutes, and the node
/// must answer probes and signals meanwhile.
pub(super) async fn open_storage(
    config: &NodeConfig,
    tuning: &Tuning,
    given: Option<PlatformStore>,
) -> anyhow::Result<(Storage, Driver)> {
    if let Some(PlatformStore { disk, state, options }) = given {
        let driver = options.driver;
        let options = StorageOptions {
            verify_later: true,
            ..options
        };
        let storage = Storage::open(options, disk, state).with_context(|| name(config))?;
        storage.watch_simulated_disk(tuning.storage.reserve_mib << 20);
        return Ok((storage, driver));
    }
    let (config, tuning, span) = (config.clone(), tuning.clone(), tracing::Span::current());
    let (opened, storage) = oneshot::channel();
    std::thread::Builder::new()
        .name("clinch-open".into())
        // An error means that the start was given up.
        .spawn(move || drop(opened.send(span.in_scope(|| open_to_serve(&config, &tuning)))))?;
    let storage = storage
        .await
        .context("the thread that opens the data directory has panicked")?;
    Ok((storage?, Driver::Thread))
}

/// When the last run has changed `data-dir`, by the clock of that run. Writes of the log create files in it all the time.
pub(super) fn last_written(config: &NodeConfig) -> Option<WallMs> {
    let changed = std::fs::metadata(&config.data_dir).ok()?.modified().ok()?;
    Some(WallMs(0).after(changed.duration_since(std::time::UNIX_EPOCH).ok()?))
}

/// As [`open_files`], for a node that starts: also watches the disk.
fn open_to_serve(config: &NodeConfig, tuning: &Tuning) -> anyhow::Result<Storage> {
    // For the threads of the storage in a program without the commands, which do this for the whole process.
    Folder::Data.create_files_for_owner(&config.data_dir);
    check_free_space(config)?;
    let storage = open_for(config, tuning, Purpose::Serve)?;
    storage
        .watch_disk(&config.data_dir, reserve_bytes(config, tuning))
        .with_context(|| name(config))?;
    Ok(storage)
}

/// Each start writes. Without any space it would fail with an error about some file.
fn check_free_space(config: &NodeConfig) -> anyhow::Result<()> {
    // root may use space that the file system does not count as free.
    let can_write = || {
        tempfile::tempfile_in(&config.data_dir)
            .and_then(|mut file| file.write_all(b"\n"))
            .is_ok()
    };
    anyhow::ensure!(
        !Volume::has_no_space(&config.data_dir) || can_write(),
        "{}: No space left on device. Delete other files on that disk or enlarge it, and start the node again",
        name(config)
    );
    Ok(())
}

/// The disk reserve. The default takes at most a quarter of the free space, so that a node which starts with little can use most of it.
fn reserve_bytes(config: &NodeConfig, tuning: &Tuning) -> u64 {
    let mib = tuning.storage.reserve_mib;
    match Volume::of(&config.data_dir) {
        Ok(volume) if mib == Tuning::default().storage.reserve_mib => {
            (volume.free / 4).clamp(RESERVE_MIN, mib << 20)
        }
        _ => mib << 20,
    }
}

/// The limit of the log: at most a quarter of a small disk.
fn log_bytes(config: &NodeConfig, tuning: &Tuning) -> u64 {
    let size = Volume::of(&config.data_dir)
        .ok()
        .map(|volume| volume.size)
        .filter(|size| *size > 0);
    (tuning.storage.log_mib << 20).min(size.map_or(u64::MAX, |size| (size / 4).max(16 << 20)))
}

/// Opens the files in `data-dir`. Blocks.
/// With `may_lose_log`, a damaged log loses what no peer can replace, and the node does not start again before it is recovered.
pub(crate) fn open_files(
    config: &NodeConfig,
    tuning: &Tuning,
    may_lose_log: bool,
) -> anyhow::Result<Storage> {
    open_for(config, tuning, Purpose::Command { may_lose_log })
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Purpose {
    Serve,
    Command { may_lose_log: bool },
}

fn open_for(config: &NodeConfig, tuning: &Tuning, purpose: Purpose) -> anyhow::Result<Storage> {
    let may_lose_log = purpose == Purpose::Command { may_lose_log: true };
    Folder::Data
        .check_access(&config.data_dir)
        .with_context(|| name(config))?;
    Folder::Data.give_back(&config.data_dir);
    let open = || {
        let disk = FileDisk::open(&config.data_dir)?;
        Volume::release_reserve(disk.dir());
        #[cfg(feature = "sql")]
        clinch_actor::use_scratch_folder(disk.dir());
        let budget = Budget::of(tuning);
        let engine = tuning.storage.engine.wanted();
        let state = match config.storage.cache_mib {
            0 => FileStore::open_sized(&disk, engine, budget.store_cache(), budget.large_values())?,
            mib => FileStore::open_with(&disk, engine, mib << 20)?,
        };
        let usual = StorageOptions::default().with_log_of(log_bytes(config, tuning));
        let options = StorageOptions {
            retain_bytes: config.storage.retain_mib << 20,
            verify: tuning.storage.verify,
            verify_later: purpose == Purpose::Serve,
            lose_log_with: may_lose_log.then_some((RECOVERING, codec::encode(&true)?)),
            waiting_bytes_max: usual.waiting_bytes_max.min(budget.waiting_writes()),
            ..usual
        };
        let is_unreadable = !options.verify && state.set_aside().is_some();
        let storage = Storage::open(options, Arc::new(disk), Arc::new(state))?;
        anyhow::ensure!(
            !is_unreadable || storage.has_peers() || storage.needs_rebuild().is_empty(),
            "the state store is too damaged to open, even with `storage.verify = false`, so nothing can be salvaged from it: restore \
             a backup. It was moved to `state.damaged-N`, and the next start goes on without it"
        );
        anyhow::Ok(storage)
    };
    let storage = open();
    // Where root cannot create files for another user.
    Folder::Data.give_back(&config.data_dir);
    storage.with_context(|| name(config))
}

fn name(config: &NodeConfig) -> String {
    format!("data directory {}", config.data_dir.display())
}
