//! Raises the layout of the cluster, and marks data directories with it.
//!
//! Invariant: the cluster state gets a layout only after each member has kept earlier releases away from its data directory.
//! Not here: what waits in a cluster with older data (`migrate`), refusing nodes of earlier releases (`clinch-membership`).

use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use clinch_membership::{ClusterState, Command, Fact};
use clinch_raft::kinds;
use clinch_storage::Storage;
use clinch_types::{Clock, LAYOUT_NEWEST, LAYOUT_OLDEST, WallMs, fp, limit};

use super::{CHANGE_MAX, Control, ControlError};

/// How often a node tries to raise older data. Nothing is served meanwhile.
const SOON: Duration = Duration::from_millis(100);
/// How often it looks whether the newest layout is due.
const LOOK: Duration = Duration::from_secs(1);

/// When the cluster gets the newest layout: so many seconds after the last member could first read it. `None` while one cannot.
pub(crate) fn rise_time(state: &ClusterState, after_s: u64) -> Option<WallMs> {
    let after_s = after_s as usize;
    let after = Duration::from_secs(limit!("layout.wait_s", after_s) as u64);
    let last = state.members().try_fold(WallMs(0), |last, node| {
        (node.reads.layout >= LAYOUT_NEWEST).then(|| last.max(node.reads.since))
    });
    Some(last?.after(after))
}

impl Control {
    /// Runs until the cluster has the newest layout. Each node raises older data at once. The rest is left to the control leader.
    pub(crate) async fn raise_layout(self, after_s: u64, clock: Arc<dyn Clock>) {
        let (mut states, mut said) = (self.watch(), None);
        while let Ok(Some(state)) = states.wait_for(Option::is_some).await.map(|state| state.clone()) {
            let (layout, pause, is_due) = match state.layouts.current() {
                LAYOUT_NEWEST.. => return,
                LAYOUT_OLDEST.. => {
                    let is_due = rise_time(&state, after_s).is_some_and(|at| at <= clock.wall());
                    (LAYOUT_NEWEST, LOOK, is_due && self.group().raft.is_leader())
                }
                _ => {
                    // Until this node has reported its start, its record is that of the earlier release.
                    let own = state.nodes.get(&self.inner.node);
                    (
                        LAYOUT_OLDEST,
                        SOON,
                        own.is_some_and(|own| own.reads.layout >= LAYOUT_OLDEST),
                    )
                }
            };
            if is_due {
                match self.set_layout(layout, clock.wall()).await {
                    Ok(()) => crate::info!(layout, "the data layout of the cluster is raised"),
                    Err(error) if said.replace(error.to_string()) != said => {
                        crate::warn!(%error, "the data layout cannot be raised yet; retrying");
                    }
                    Err(_) => {}
                }
            }
            tokio::time::sleep(pause).await;
        }
    }

    /// Gives the cluster a layout, unless it has that or a later one. Returns when the cluster has recorded it.
    pub(crate) async fn set_layout(&self, layout: u8, now: WallMs) -> Result<(), ControlError> {
        let layout = layout.max(LAYOUT_OLDEST);
        let what = format!("the cluster cannot get layout {layout}");
        let state = self.state();
        let state = state
            .ok_or_else(|| ControlError::Unavailable("this node is not part of a cluster yet".into()))?;
        if state.layouts.current() >= layout {
            return Ok(());
        }
        let command = Command::Record(Fact::Layout(layout, now));
        let checked = state.apply(command.clone());
        let raised = checked.map_err(|why| ControlError::Rejected(format!("{what}: {why}")))?;
        if layout == LAYOUT_OLDEST {
            self.ask_all(&state, (kinds::CAN_LAYOUT_9, Bytes::new()), &what)
                .await?;
        } else {
            // The first question has no effect. So if a node has just gone back to the earlier release, the others can still follow.
            for marks in [false, true] {
                let body = Bytes::from(vec![layout, marks.into()]);
                self.ask_all(&state, (kinds::CAN_LAYOUT, body), &what).await?;
            }
        }
        let marked = mark_layout(&self.inner.storage, &raised);
        marked.map_err(|error| ControlError::Unavailable(format!("the disk of this node fails: {error}")))?;
        fp!("layout.marked");
        self.propose(command, CHANGE_MAX).await
    }
}

/// Marks a data directory for what a cluster state has, before the node uses that state. A node that has lost its disk, or has an older
/// one from a backup, is not asked again. Without the mark, it would create actors of pinned namespaces in the first region.
pub(crate) fn mark_layout(storage: &Storage, state: &ClusterState) -> io::Result<()> {
    storage.mark_layout(state.layouts.current())?;
    if state.has_regions() || !state.copies.to.is_empty() || !state.copies.lost.is_empty() {
        storage.mark_regions()?;
    }
    Ok(())
}
