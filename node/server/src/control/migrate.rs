//! A cluster whose data are older than [`LAYOUT_OLDEST`]. Such data are valid as they are, but a member may still run a release that would
//! misread what this one writes.
//!
//! Invariant: until the layout is raised, this node has no routes and takes over no shard, so it runs and sends no call. Its Raft groups
//! run as usual, because the removal of a dead member needs them.
//! Not here: the raise itself (`layout`), the data directory (`clinch-storage`), holding routes and shards back (`replicas`).

use clinch_membership::{ClusterState, Command, Fact};
use clinch_types::{LAYOUT_OLDEST, NodeId};

use super::nodes_that;

/// Whether a command has to wait for the raise. Those that get rid of a missing member or region do not, and all releases read their results.
pub(super) fn must_wait(state: &ClusterState, command: &Command) -> bool {
    let changes_nodes = matches!(
        command,
        Command::Join { .. }
            | Command::SetNodeState { .. }
            | Command::ReplaceDisk { .. }
            | Command::PlaceInitial
            | Command::SetDesired { .. }
            | Command::SetActual { .. }
            | Command::SetLeader { .. }
            | Command::TakeOver { .. }
            | Command::SetCopy { region: None, .. }
            | Command::Record(Fact::Layout(..) | Fact::Barred(_))
    );
    !changes_nodes && !state.layouts.is_served()
}

/// Why nothing is served, and the remedy. `missing` are the members that are down, or run an earlier release.
pub(crate) fn explanation(missing: &[NodeId]) -> String {
    let advice = match missing {
        [] => "start all nodes with this release".to_owned(),
        [one, ..] => format!(
            "{}. Start all nodes with this release, or remove each that is lost, as with `clinch nodes remove {one} --dead`",
            nodes_that(
                missing,
                "is down or runs an earlier release",
                "are down or run an earlier release"
            )
        ),
    };
    format!(
        "the data are of an earlier release, and nothing is served before all nodes have agreed to layout {LAYOUT_OLDEST}: {advice}"
    )
}
