//! Raises the layout of the cluster, and marks data directories with it.
//!
//! Invariant: the cluster state gets a layout only after each node has kept earlier releases away from its data directory.
//! Not here: refusing nodes of earlier releases (`clinch-membership`), the marks for regions and copies (`regions`).

use std::io;

use clinch_membership::{ClusterState, Command};
use clinch_raft::kinds;
use clinch_storage::Storage;
use clinch_types::WallMs;

use super::{CHANGE_MAX, Control, ControlError};

impl Control {
    /// Gives the cluster a layout from 6 on, unless it has that or a later one. Returns when the cluster has recorded it.
    pub(crate) async fn set_layout(&self, layout: u8, now: WallMs) -> Result<(), ControlError> {
        let what = format!("the cluster cannot get layout {layout}");
        let state = self.state();
        let state = state
            .ok_or_else(|| ControlError::Unavailable("this node is not part of a cluster yet".into()))?;
        if state.layout() >= layout {
            return Ok(());
        }
        let command = Command::set_layout(layout, now);
        let can = match layout {
            6 => kinds::CAN_LAYOUT_6,
            7 => kinds::CAN_LAYOUT_7,
            8 => kinds::CAN_LAYOUT_8,
            _ => kinds::CAN_LAYOUT_9,
        };
        let checked = state.apply(command.clone());
        let raised = checked.map_err(|why| ControlError::Rejected(format!("{what}: {why}")))?;
        // The first question has no effect. So if a node cannot answer, the others can still go back to an earlier release.
        for question in [kinds::STATUS, can] {
            self.ask_all(&state, question, &what).await?;
        }
        let marked = mark_layout(&self.inner.storage, &raised);
        marked.map_err(|error| ControlError::Unavailable(format!("the disk of this node fails: {error}")))?;
        self.propose(command, CHANGE_MAX).await
    }
}

/// Marks a data directory for what a cluster state has, before the node uses that state. A node that has lost its disk, or has an older
/// one from a backup, is not asked again. Without the mark, it would create actors of pinned namespaces in the first region.
pub(crate) fn mark_layout(storage: &Storage, state: &ClusterState) -> io::Result<()> {
    if state.layout() >= 6 {
        storage.mark_layout(state.layout())?;
    }
    if state.has_runners() {
        storage.mark_runners()?;
    }
    if !state.copies.to.is_empty() || !state.copies.lost.is_empty() {
        storage.mark_copies()
    } else if state.has_regions() {
        storage.mark_regions()
    } else {
        Ok(())
    }
}
