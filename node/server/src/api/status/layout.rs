//! What a cluster without the newest layout waits for, and what that means for its operator.
//!
//! Not here: raising the layout (`control`).

use clinch_membership::ClusterState;
use clinch_types::{LAYOUT_NEWEST, LAYOUT_OLDEST, OFF_BEFORE_NEWEST};

use super::notes::Note;
use crate::api::NodeBackend;
use crate::api::model::{ClusterStatus, NextLayout};
use crate::control::{migrate, nodes_that, rise_time};

/// `None` if the cluster has the newest layout.
pub(super) fn next(node: &NodeBackend, state: &ClusterState) -> Option<NextLayout> {
    let (layout, at, off) = match state.layouts.current() {
        LAYOUT_NEWEST.. => return None,
        LAYOUT_OLDEST.. => (
            LAYOUT_NEWEST,
            rise_time(state, node.raise_layout_after_s),
            OFF_BEFORE_NEWEST,
        ),
        _ => (LAYOUT_OLDEST, None, &["all calls"][..]),
    };
    let missing = state
        .members()
        .filter(|member| member.reads.layout < layout || !node.lives(member));
    Some(NextLayout {
        layout,
        at,
        waits_for: missing.map(|member| member.id).collect(),
        off: off.iter().map(ToString::to_string).collect(),
    })
}

/// Why nothing is served, while the data are older than this release serves.
pub(super) fn unserved(node: &NodeBackend, state: &ClusterState) -> Option<String> {
    let next = next(node, state).filter(|_| !state.layouts.is_served())?;
    Some(migrate::explanation(&next.waits_for))
}

/// The note about a cluster without the newest layout.
pub fn of_layout(cluster: &ClusterStatus) -> Option<Note> {
    let (now, next) = (cluster.layout?, cluster.next_layout.as_ref()?);
    if now < LAYOUT_OLDEST {
        let text = migrate::explanation(&next.waits_for);
        let (found, advice) = text.split_once(": ")?;
        return Some(Note::new(found.to_owned(), advice).critical());
    }
    let time = next
        .at
        .and_then(|at| clinch_actor::stored::date_text((at.0 / 1000) as f64));
    let mut when = time.map_or_else(
        || "when all nodes have run this release for `cluster.raise-layout-after-s`".to_owned(),
        |time| format!("at {time}"),
    );
    if !next.waits_for.is_empty() {
        let waits = [
            "is down or runs an earlier release",
            "are down or run an earlier release",
        ];
        when += &format!(
            ", but not while {}",
            nodes_that(&next.waits_for, waits[0], waits[1])
        );
    }
    let off = match &next.off[..] {
        [] => "no feature is off".to_owned(),
        off => format!("these are off: {}", off.join("; ")),
    };
    let layout = next.layout;
    Some(
        Note::new(
            format!("the cluster has data layout {now}, and gets layout {layout} by itself {when}"),
            format!("until then a downgrade works, and {off}. `clinch set layout {layout}` ends the wait"),
        )
        .notice(),
    )
}
