//! The backups that a cluster takes itself. The leader of the control group runs what `clinch backup --follow` does.
//!
//! Two leaders may overlap for a moment. That is safe, because a target takes each cut only once.

use std::path::{Path, PathBuf};
use std::time::Duration;

use bytes::Bytes;
use clinch_backup::target::{self, Target};
use clinch_backup::{BackupOptions, Error, Event, Gateway, Thin, USUAL_RATES};
use clinch_membership::{AccessCommand, BackupSetting, ClusterState, Command};
use clinch_types::{code, text};
use futures_util::future::BoxFuture;
use tokio::sync::Notify;

use super::CHANGE_MAX;
use crate::api::NodeBackend;
use crate::config::tuning::BackupTuning;

/// The default age at which cuts are deleted.
pub(super) const KEEP_S: u64 = 7 * 24 * 3600;
/// After a day, hourly cuts are kept.
const THIN: Thin = Thin {
    after: Duration::from_hours(24),
    period: Duration::from_hours(1),
};
/// Time between two checks of the leader and the setting.
const CHECK: Duration = Duration::from_secs(1);
/// How often the other nodes look for old cuts of their own.
const PRUNE_EVERY: Duration = Duration::from_secs(30);
/// Pause after a failure.
const RETRY: Duration = Duration::from_secs(10);

/// See the module.
pub(crate) struct AutomaticBackups {
    tuning: BackupTuning,
    data_dir: PathBuf,
}

/// Opens a target for nodes. Nothing is read or written yet.
pub fn open(name: &str, keys: Option<&Path>) -> Result<Box<dyn Target>, String> {
    let target = target::open_with(name, keys)?;
    if name.contains(char::is_control) || !(name.starts_with('/') || name.contains("://")) {
        return Err(format!(
            "the target {name:?} is no absolute path: write it as the nodes see it, as in /mnt/backups/shop"
        ));
    }
    Ok(target)
}

impl AutomaticBackups {
    pub(crate) fn new(tuning: &BackupTuning, data_dir: &Path) -> Self {
        Self {
            tuning: tuning.clone(),
            data_dir: data_dir.to_owned(),
        }
    }

    /// The setting of the cluster, or else that of this node's file.
    pub(super) fn setting(&self, state: &ClusterState) -> Option<BackupSetting> {
        let target = text::setting(&self.tuning.target);
        let of_file = || {
            (!target.is_empty()).then(|| BackupSetting {
                target: target.to_owned(),
                every_s: None,
                keep_s: KEEP_S,
            })
        };
        state.backup_setting.clone().unwrap_or_else(of_file)
    }

    /// Opens a target with the keys of this node.
    pub(super) fn open(&self, name: &str) -> Result<Box<dyn Target>, String> {
        open(name, self.tuning.keys.as_deref())
    }

    /// What this node has to do now.
    fn task(&self, node: &NodeBackend) -> Option<BackupSetting> {
        let state = node.control.state()?;
        let is_due = node.control.leader() == Some(node.node)
            && state.is_placed()
            && state.restore_progress().is_none();
        self.setting(&state).filter(|_| is_due)
    }

    /// Never returns.
    pub(crate) async fn run(&self, node: &NodeBackend) {
        loop {
            let task = self.task(node);
            let changed = async {
                while self.task(node) == task {
                    tokio::time::sleep(CHECK).await;
                }
            };
            let Some(setting) = &task else {
                if tokio::time::timeout(PRUNE_EVERY, changed).await.is_err()
                    && let Err(error) = Box::pin(self.prune(node)).await
                {
                    crate::debug!(%error, "old cuts in the folder of this node are not deleted");
                }
                continue;
            };
            let attempt = async {
                if let Err(error) = Box::pin(self.follow(node, setting)).await {
                    let mut failure = format!("node {}: {}", node.node, text::visible(&error.to_string()));
                    if failure.contains("Read-only file system") {
                        failure += ". The unit may write only to the folder of `clinch init --backup`, or to its `ReadWritePaths`";
                    }
                    crate::error!(failure, "the backup has failed, and is tried again in {RETRY:?}");
                    record(node, setting, Some(failure)).await;
                }
                tokio::time::sleep(RETRY).await;
            };
            tokio::select! {
                biased;
                () = changed => {}
                () = attempt => {}
            }
        }
    }

    /// Deletes the old cuts that this node has stored on its own disk while it was the leader.
    async fn prune(&self, node: &NodeBackend) -> Result<(), Error> {
        if let Some(state) = node.control.state()
            && let Some((setting, latest)) = self.setting(&state).zip(state.last_backup)
            && super::shared_disk::is_shared(&setting.target, &self.data_dir).await
        {
            let target = self.open(&setting.target).map_err(Error::Target)?;
            clinch_backup::prune_unused(&*target, &options(node, &setting), (state.cluster, latest)).await?;
        }
        Ok(())
    }

    async fn follow(&self, node: &NodeBackend, setting: &BackupSetting) -> Result<(), Error> {
        let target = self.open(&setting.target).map_err(Error::Target)?;
        let target =
            super::shared_disk::limited(target, &setting.target, &self.data_dir, &node.health.disk).await;
        crate::info!(%target, "this node takes the backups");
        let options = options(node, setting);
        let (gateway, stored) = (Own(node), Notify::new());
        let report = |event: Event<'_>| match event {
            Event::Stored { .. } => stored.notify_one(),
            Event::Note(note) => crate::warn!(note, "backup"),
            _ => {}
        };
        let clearing = async {
            loop {
                stored.notified().await;
                record(node, setting, None).await;
            }
        };
        tokio::select! {
            biased;
            ended = clinch_backup::back_up(&gateway, &*target, &options, &report) => ended,
            never = clearing => never,
        }
    }
}

fn options<'a>(node: &'a NodeBackend, setting: &BackupSetting) -> BackupOptions<'a> {
    BackupOptions {
        follows: true,
        every: setting.every_s.map(Duration::from_secs),
        keep: Some(Duration::from_secs(setting.keep_s)),
        thin: vec![THIN],
        is_full: false,
        without: Vec::new(),
        bytes_per_second: USUAL_RATES,
        patience: RETRY,
        random: node.rng.u128() as u64,
        clock: &*node.clock,
        checks_time: false,
    }
}

/// Tells the cluster of a failure, or of its end. The next attempt or cut repeats this if it gets lost.
async fn record(node: &NodeBackend, setting: &BackupSetting, failure: Option<String>) {
    if node
        .control
        .state()
        .is_some_and(|state| state.backup_failure != failure)
    {
        let command = AccessCommand::NoteBackupFailure(setting.target.clone(), failure);
        drop(node.control.propose(Command::Access(command), CHANGE_MAX).await);
    }
}

/// This node, in place of a gateway.
struct Own<'a>(&'a NodeBackend);

impl Gateway for Own<'_> {
    fn post(&self, path: &'static str, message: Bytes) -> BoxFuture<'_, Result<Bytes, Error>> {
        Box::pin(async move {
            super::answer(self.0, path.to_owned(), message)
                .await
                .map_err(|error| match &*error.code {
                    code::SERVICE_UNAVAILABLE => Error::Unavailable(error.message),
                    _ => Error::Refused(error.message),
                })
        })
    }
}
