//! Opens the data directory of a node.

use std::sync::Arc;

use anyhow::Context as _;
use clinch_storage::{Driver, FileDisk, FileStore, Storage, StorageOptions};
use tokio::sync::oneshot;

use crate::config::NodeConfig;
use crate::config::tuning::Tuning;
use crate::platform::PlatformStore;

/// Opens the given store, or the files in `data-dir`. Files are opened on a thread, because a migration may take minutes, and the node
/// must answer probes and signals meanwhile.
pub(super) async fn open_storage(
    config: &NodeConfig,
    tuning: &Tuning,
    given: Option<PlatformStore>,
) -> anyhow::Result<(Storage, Driver)> {
    if let Some(PlatformStore { disk, state, options }) = given {
        let driver = options.driver;
        let storage = Storage::open(options, disk, state).with_context(|| name(config))?;
        return Ok((storage, driver));
    }
    let (config, tuning, span) = (config.clone(), tuning.clone(), tracing::Span::current());
    let (opened, storage) = oneshot::channel();
    std::thread::Builder::new()
        .name("clinch-open".into())
        // An error means that the start was given up.
        .spawn(move || drop(opened.send(span.in_scope(|| open_files(&config, &tuning)))))?;
    let storage = storage
        .await
        .context("the thread that opens the data directory has panicked")?;
    Ok((storage?, Driver::Thread))
}

/// Opens the files in `data-dir`. Blocks.
pub(crate) fn open_files(config: &NodeConfig, tuning: &Tuning) -> anyhow::Result<Storage> {
    let open = || {
        let disk = FileDisk::open(&config.data_dir)?;
        let state = FileStore::open_with(
            &disk,
            tuning.storage.engine.wanted(),
            config.storage.cache_mib << 20,
        )?;
        let options = StorageOptions {
            retain_bytes: config.storage.retain_mib << 20,
            ..StorageOptions::default().with_log_of(tuning.storage.log_mib << 20)
        };
        Storage::open(options, Arc::new(disk), Arc::new(state))
    };
    open().with_context(|| name(config))
}

fn name(config: &NodeConfig) -> String {
    format!("data directory {}", config.data_dir.display())
}
