//! Two processes with the id and the data of one node, as after a virtual machine was cloned. Each would count as the same voter.
//!
//! A process that reaches its twin does not start. Otherwise it looks like a node that has moved, and the earlier process ends as soon
//! as it hears of that.
//! Not here: why they never vote at the same time (`clinch-raft`, `fence`).

use std::time::Duration;

use clinch_raft::{GroupParts, RaftDispatcher, has_twin, stored_state};
use clinch_storage::SUPERSEDED;
use clinch_types::NodeId;
use tokio::sync::watch;

use super::{Barred, Control};
use crate::config::NodeConfig;
use crate::health::Start;

/// How long a node with a new address waits for an answer from its former one.
const MOVED_WAIT: Duration = Duration::from_secs(2);

/// The time in which the cluster admits a twin, and this node learns of that.
const ADMISSION_WAIT: Duration = Duration::from_secs(5);

const REMEDY: &str = "One data directory is a copy of the other, and only one of them may run. To add a node, give it a new id and an empty \
                      data directory";

/// Asks the address that the cluster knows of this node, before any replica is open.
///
/// # Errors
/// When this node runs there already.
pub(crate) async fn refuse_twin(config: &NodeConfig, parts: &GroupParts) -> anyhow::Result<()> {
    let state = stored_state(&parts.storage).ok().flatten();
    let Some(known) = state.as_ref().and_then(|state| state.nodes.get(&config.node)) else {
        return Ok(());
    };
    let patience = if known.address != config.advertised() {
        MOVED_WAIT
    } else if config.advertise.is_some() {
        // A clone may still advertise the address of its original. A restart takes this time anyway.
        config.raft.lease()
    } else {
        return Ok(());
    };
    if has_twin(&parts.dispatcher, &parts.transport, &known.address, patience).await {
        return Err(Barred::Refused.because(format!(
            "node {} already runs at {}. {REMEDY}",
            known.id, known.address
        )));
    }
    Ok(())
}

/// Ends this node when the cluster has admitted its twin. `reported` is its start as other nodes know it: they send the cluster state only
/// to the twin.
pub(crate) async fn end_if_twin_is_admitted(
    control: Control,
    own: Start,
    mut reported: watch::Receiver<Option<Start>>,
) {
    let (node, mut states) = (control.inner.node, control.watch());
    let mut is_admitted = false;
    let twin = loop {
        let recorded = states
            .borrow_and_update()
            .as_ref()
            .and_then(|state| state.nodes.get(&node).map(Start::of));
        // Until then, the states may name starts that a restored disk has forgotten.
        is_admitted |= recorded.as_ref() == Some(&own);
        // Twins may have the same number. Only the order of the states says which of them is the later one.
        let later = reported
            .borrow_and_update()
            .clone()
            .filter(|start| start.incarnation > own.incarnation);
        let is_twin = |start: &Start| {
            start.storage_id == own.storage_id
                && start.incarnation >= own.incarnation
                && start.address != own.address
        };
        if is_admitted && let Some(twin) = recorded.into_iter().chain(later).find(is_twin) {
            break twin;
        }
        let changed = tokio::select! {
            biased;
            changed = states.changed() => changed,
            changed = reported.changed() => changed,
        };
        if changed.is_err() {
            return;
        }
    };
    let reason = format!(
        "node {node} has been started again at {}. {REMEDY}. To use this one, stop the other, and delete the file `{SUPERSEDED}` here",
        twin.address
    );
    control.bar(Barred::Refused);
    // An orderly stop would go on voting, and a restart would displace the twin in turn.
    if let Err(error) = control.inner.storage.supersede(&reason) {
        crate::error!(%error, "the data directory cannot be marked as superseded");
    }
}

/// Ends this node when another one counts only a later process of it. Unless that one is admitted, a restart takes over again.
pub(crate) async fn end_if_fenced(raft: RaftDispatcher, me: NodeId, refused: watch::Sender<Option<String>>) {
    let node = raft.fence().refused_by().await;
    tokio::time::sleep(ADMISSION_WAIT).await;
    refused.send_replace(Some(format!(
        "node {node} knows of a later start of this node. Stop any clone of it, and start node {me} again, it then asks the others \
         before it goes on"
    )));
}
