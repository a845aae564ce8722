//! The timings of the control group follow its members: votes and heartbeats between regions take longer.
//!
//! openraft reads its timings when a group is opened. So each node opens the control group again when the first node of
//! another region joins the cluster, and when its elections fail on slow disks. Calls to actors do not need the control group meanwhile.
//! Not here: the timings (`clinch-raft`).

use clinch_membership::ClusterState;
use clinch_raft::{GroupParts, Span, open_group, refound};
use clinch_storage::GroupId;
use tokio::sync::watch;

use super::Control;

/// Where the members of the control group are. Every node of the cluster is one.
pub(crate) fn span_of(state: Option<&ClusterState>) -> Span {
    match state {
        Some(state) if state.outside(state.region).next().is_some() => Span::Regions,
        _ => Span::Region,
    }
}

/// Opens the control group again when it needs other timings. With nodes in several regions, they stay long until the next start of this
/// node. `refused` gets the reason if the node cannot go on.
pub(crate) async fn follow_span(control: Control, parts: GroupParts, refused: watch::Sender<Option<String>>) {
    let (mut states, mut groups) = (control.watch(), control.inner.group.subscribe());
    while control.group().span != Span::Regions {
        let group = groups.borrow_and_update().clone();
        let span = tokio::select! {
            biased;
            _ = groups.changed() => continue,
            is_far = states.wait_for(|state| span_of(state.as_deref()) == Span::Regions) => {
                if is_far.is_err() {
                    return;
                }
                crate::info!("the cluster has nodes in several regions: the control group gets longer timings");
                Span::Regions
            }
            span = group.next_span() => span,
        };
        parts.dispatcher.doubts().over(GroupId::CONTROL).await;
        // Commands wait meanwhile.
        let _judging = control.inner.judging.lock().await;
        parts.dispatcher.close(GroupId::CONTROL).await;
        match open_group(&parts, GroupId::CONTROL, span).await {
            Ok(group) => drop(control.inner.group.send_replace(group)),
            Err(error) => {
                let reason = format!("the control group cannot be opened again: {error:#}");
                refused.send_replace(Some(reason));
                return;
            }
        }
    }
}

/// Opens the control group again with this node as its only member; see [`refound`].
pub(crate) async fn refound_control(
    control: &Control,
    parts: &GroupParts,
    highest: (u64, u64),
) -> anyhow::Result<()> {
    // This ends a command that waits for the lost majority.
    parts.dispatcher.close(GroupId::CONTROL).await;
    let _judging = control.inner.judging.lock().await;
    parts.dispatcher.close(GroupId::CONTROL).await;
    refound(parts, GroupId::CONTROL, highest, |_| Ok(None)).await?;
    let group = open_group(parts, GroupId::CONTROL, control.group().span).await?;
    control.inner.group.send_replace(group);
    Ok(())
}
