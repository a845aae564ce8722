//! Sets a damaged log aside, so that the node gets all its data from the others, as after the loss of its disk.
//!
//! Invariant: the note of the loss is durable before a file is renamed, and stays until the replicas are in doubt (`clinch-raft`).

use std::io;

use crate::disk::{Disk, FileDisk};
use crate::log::segment;
use crate::node_meta::NodeMeta;
use crate::{FileStore, OpenError, Storage, layout, metric_names, place};

/// Keys in the metadata of the node.
const IS_REPLICATED: &str = "is-replicated";
const LOST_LOG: &str = "lost-log";
const YES: &[u8] = &[1];

/// Refuses a directory whose whole log is gone, although peers count on its votes. The replicas of a copy ask them in any case.
pub(crate) fn check_present(disk: &dyn Disk, meta: &NodeMeta) -> Result<(), OpenError> {
    let is_noted = |key| meta.get(key).as_deref() == Some(YES);
    let files = disk.list(segment::DIR).map_err(OpenError::io("list the log"))?;
    let is_gone = files.iter().all(|name| segment::seq_of(name).is_none());
    if is_gone && is_noted(IS_REPLICATED) && !is_noted(LOST_LOG) && !place::is_copy(disk).unwrap_or(false) {
        return Err(OpenError::damaged(
            segment::DIR,
            0,
            "all its segments are missing",
        ));
    }
    Ok(())
}

impl Storage {
    /// Notes whether each group of this node keeps its majority without it. Blocks if that has changed.
    ///
    /// # Errors
    /// When the disk fails.
    pub fn note_replicated(&self, is_replicated: bool) -> io::Result<()> {
        if self.is_noted(IS_REPLICATED) == is_replicated {
            return Ok(());
        }
        self.node_meta_put(IS_REPLICATED, &[is_replicated.into()])
    }

    /// Renames the log and the state store of a directory that has failed to open with this error.
    ///
    /// # Errors
    /// The given one, unless it is damage of the log and other nodes have all data. The log of a copied directory is left to the operator.
    pub fn set_log_aside(disk: &FileDisk, error: OpenError) -> Result<(), OpenError> {
        if !matches!(&error, OpenError::Damaged { file, .. } if file.starts_with(segment::DIR)) {
            return Err(error);
        }
        let mut meta = NodeMeta::open(disk)?;
        // An earlier release would not read the note.
        let is_safe = meta.get(IS_REPLICATED).as_deref() == Some(YES) && layout::is_7(disk).unwrap_or(false);
        if !is_safe || place::is_copy(disk).unwrap_or(true) {
            return Err(error);
        }
        let mut names = (1u32..).map(|n| format!("{}.damaged-{n}", segment::DIR));
        let aside = names
            .find(|name| !disk.dir().join(name).exists())
            .expect("there are fewer than 2^32 damaged logs");
        tracing::error!(%error, aside, "the log is damaged: setting it aside with the state store, and rebuilding both from peers");
        metrics::counter!(metric_names::REPAIRS).increment(1);
        let mut rename = || {
            meta.put(disk, LOST_LOG, YES)?;
            crate::snapshot::remove_all(disk)?;
            FileStore::set_aside_in(disk)?;
            if disk.dir().join(segment::DIR).exists() {
                disk.rename(segment::DIR, &aside)?;
            }
            disk.sync_dir("")
        };
        rename().map_err(OpenError::io("set the damaged log aside"))
    }

    /// Whether the log was set aside, so that this node has forgotten its votes and entries.
    pub fn has_lost_log(&self) -> bool {
        self.is_noted(LOST_LOG)
    }

    /// Deletes the note of [`Self::has_lost_log`]. Blocks.
    ///
    /// # Errors
    /// When the disk fails.
    pub fn forget_lost_log(&self) -> io::Result<()> {
        self.node_meta_put(LOST_LOG, &[0])
    }

    fn is_noted(&self, key: &str) -> bool {
        self.node_meta_get(key).as_deref() == Some(YES)
    }
}
