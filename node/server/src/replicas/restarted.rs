//! Finds out that a node of this region has started again after a planned stop, so that it gets shards again.
//!
//! The cluster state says so too, but not in a region that is cut off from the control group.

use std::sync::Arc;

use bytes::Bytes;
use clinch_raft::kinds;
use clinch_transport::Class;
use clinch_types::codec;

use super::{BALANCE, LocalReplicas};

/// Runs until the node stops.
pub(super) async fn run(replicas: Arc<LocalReplicas>) {
    let (transport, leaving) = (&replicas.parts.transport, replicas.dispatcher.leaving());
    loop {
        tokio::time::sleep(BALANCE).await;
        let Some(state) = replicas
            .control
            .state()
            .filter(|_| replicas.router.maps().1.are_several())
        else {
            continue;
        };
        for node in state.nodes.values() {
            if leaving.has(node)
                && node.region == replicas.config.region
                && transport.is_up(node.id)
                && let Ok(answer) = transport
                    .call(node.id, Class::Control, kinds::STATUS, Bytes::new(), BALANCE)
                    .await
                && let Ok(start) = codec::decode(&answer)
            {
                leaving.note_start(node.id, start);
            }
        }
    }
}
